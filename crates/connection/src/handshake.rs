//! Opens a connection with a session.

use std::fmt;
use std::io;
use std::time::Duration;

use ostler_types::{SessionId, Zxid};
use ostler_wire::frame::{self, Scan};
use ostler_wire::{ConnectRequest, ConnectResponse};
use tokio::net::{ToSocketAddrs, lookup_host};

use crate::client::ConnectOptions;
use crate::error::ConnectError;
use crate::frames::FrameBuffer;
use crate::net::connect_to_any;
use crate::stream::{self, Stream};

/// A session, with everything needed to resume it on another connection.
///
/// ```
/// # ostler_doctest::connection(async |client, _events| {
/// let session = client.session();
/// assert_eq!(session.read_only, Some(false));
/// // The password stays out of logs.
/// assert!(!format!("{session:?}").contains("password"));
/// # Ok(()) });
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct Session {
    /// The session id, which is also the ephemeral owner of its znodes.
    pub id: SessionId,
    /// The secret that proves ownership.
    pub password: Vec<u8>,
    /// The timeout the server granted.
    pub timeout: Duration,
    /// Whether the server was in read-only mode; `None` from servers before 3.4.
    pub read_only: Option<bool>,
}

// Written by hand, to keep the password out of logs.
impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session")
            .field("id", &self.id)
            .field("timeout", &self.timeout)
            .field("read_only", &self.read_only)
            .finish_non_exhaustive()
    }
}

/// A connection on which a session was opened or resumed.
pub(crate) struct Established {
    pub(crate) stream: Box<dyn Stream>,
    /// Bytes received after the handshake response.
    pub(crate) input: FrameBuffer,
    pub(crate) session: Session,
}

/// Connects and performs the handshake, within the connect timeout.
pub(crate) async fn connect(
    address: impl ToSocketAddrs,
    options: &ConnectOptions,
) -> Result<Established, ConnectError> {
    let attempt = async {
        let addresses = lookup_host(address).await?.collect();
        let stream = connect_to_any(addresses).await?;
        perform_handshake(Box::new(stream), options).await
    };
    with_connect_timeout(attempt, options).await
}

/// Performs the handshake on an established stream.
pub(crate) async fn over(
    stream: Box<dyn Stream>,
    options: &ConnectOptions,
) -> Result<Established, ConnectError> {
    with_connect_timeout(perform_handshake(stream, options), options).await
}

async fn with_connect_timeout(
    attempt: impl Future<Output = Result<Established, ConnectError>>,
    options: &ConnectOptions,
) -> Result<Established, ConnectError> {
    let limit = options.connect_timeout;
    tokio::time::timeout(limit, attempt).await.unwrap_or(Err(ConnectError::TimedOut(limit)))
}

async fn perform_handshake(
    stream: Box<dyn Stream>,
    options: &ConnectOptions,
) -> Result<Established, ConnectError> {
    let resume = options.resume.as_ref();
    let request = ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: options.last_zxid_seen.unwrap_or(Zxid::ZERO),
        timeout_ms: i32::try_from(options.session_timeout.as_millis()).unwrap_or(i32::MAX),
        session: resume.map_or(SessionId::NONE, |session| session.id),
        password: Some(resume.map_or(&ostler_wire::connect::OSTLER_CLIENT, |session| &session.password)),
        read_only: options.read_only,
    };
    let mut bytes = Vec::new();
    request.encode(&mut bytes);
    let mut input = FrameBuffer::new(options.max_frame_bytes);
    // Stop reading at a complete frame or an invalid length.
    let max_bytes = options.max_frame_bytes.min(crate::frames::MAX_HANDSHAKE_BYTES);
    let is_whole = |received: &[u8]| !matches!(frame::scan(received, max_bytes), Scan::NeedMore(_));
    match stream::exchange(&*stream, &bytes, &mut input.bytes, is_whole).await {
        Ok(true) => {}
        Ok(false) if input.is_empty() => return Err(ConnectError::Refused),
        Ok(false) => return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
        // A server that closes with our bytes still unread resets the connection.
        Err(error) if error.kind() == io::ErrorKind::ConnectionReset => return Err(ConnectError::Refused),
        Err(error) => return Err(error.into()),
    }
    let payload = input.next_handshake()?.expect("the frame is complete");
    let response = ConnectResponse::decode(&input.bytes[payload])
        .map_err(|error| ConnectError::Protocol(error.into()))?;
    if response.is_expired() {
        return Err(ConnectError::SessionExpired);
    }
    let session = Session {
        id: response.session,
        password: response.password.unwrap_or_default().to_vec(),
        timeout: Duration::from_millis(response.timeout_ms.unsigned_abs().into()),
        read_only: response.read_only,
    };
    Ok(Established { stream, input, session })
}
