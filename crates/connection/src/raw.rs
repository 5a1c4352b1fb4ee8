//! A raw socket for tests that send input no regular client would send.

use std::io;

use ostler_types::Xid;
pub use ostler_wire::{ConnectRequest, ConnectResponse, ReplyHeader};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, ToSocketAddrs};

use crate::exchange::ProtocolError;
use crate::frames::FrameBuffer;

/// A connection that sends arbitrary bytes and reads frames.
///
/// ```
/// # ostler_doctest::serve(async |servers| {
/// use ostler_connection::raw::RawConnection;
///
/// let mut connection = RawConnection::connect(servers).await?;
/// // The server closes the connection after a frame of negative length.
/// connection.send(&(-1_i32).to_be_bytes()).await?;
/// assert!(matches!(connection.read_frame().await, Ok(None) | Err(_)));
/// # Ok(()) });
/// ```
#[derive(Debug)]
pub struct RawConnection {
    stream: TcpStream,
    input: FrameBuffer,
}

/// An error while reading a frame.
///
/// ```
/// # ostler_doctest::serve(async |servers| {
/// use ostler_connection::raw::{RawConnection, ReadError};
///
/// let mut connection = RawConnection::connect(servers).await?;
/// // The reply is text, so its first four bytes are misread as a frame length.
/// connection.send(b"ruok").await?;
/// let error = connection.read_frame().await.unwrap_err();
/// assert!(matches!(error, ReadError::Io(_)));
/// # Ok(()) });
/// ```
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The socket failed, or ended inside a frame.
    #[error("cannot read: {0}")]
    Io(#[from] io::Error),
    /// The received bytes are not a frame, or not the expected one.
    #[error("{0}")]
    Protocol(#[from] ProtocolError),
}

impl RawConnection {
    /// Connects without sending anything.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_connection::raw::RawConnection;
    ///
    /// let mut connection = RawConnection::connect(servers).await?;
    /// assert_eq!(connection.stream().peer_addr()?.to_string(), servers);
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// If the address does not resolve or the connection is refused.
    pub async fn connect(address: impl ToSocketAddrs) -> io::Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(RawConnection { stream, input: FrameBuffer::new(usize::MAX) })
    }

    /// The socket, for instance to shut down one direction or to set options.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_connection::raw::RawConnection;
    /// use tokio::io::AsyncWriteExt;
    ///
    /// let mut connection = RawConnection::connect(servers).await?;
    /// // Nothing more will be sent.
    /// connection.stream().shutdown().await?;
    /// assert!(connection.read_frame().await?.is_none());
    /// # Ok(()) });
    /// ```
    pub fn stream(&mut self) -> &mut TcpStream {
        &mut self.stream
    }

    /// Sends `bytes` as they are.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_connection::raw::RawConnection;
    /// use tokio::io::AsyncReadExt;
    ///
    /// let mut connection = RawConnection::connect(servers).await?;
    /// connection.send(b"srvr").await?;
    /// let mut answer = String::new();
    /// connection.stream().read_to_string(&mut answer).await?;
    /// assert!(answer.contains("Mode: standalone"));
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// If the socket fails.
    pub async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes).await
    }

    /// Sends a frame with any xid, opcode and body.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// # use ostler_connection::raw::RawConnection;
    /// # let mut connection = RawConnection::connect(servers).await?;
    /// # let request = ostler_connection::raw::ConnectRequest {
    /// #     protocol_version: 0,
    /// #     last_zxid_seen: ostler_types::Zxid::ZERO,
    /// #     timeout_ms: 10_000,
    /// #     session: ostler_types::SessionId::NONE,
    /// #     password: Some(&[0; 16]),
    /// #     read_only: None,
    /// # };
    /// # connection.send_connect(&request).await?;
    /// # connection.read_frame().await?;
    /// use ostler_types::Xid;
    ///
    /// // No operation has this number.
    /// connection.send_request(Xid(1), 12_345, b"").await?;
    /// let reply = connection.read_reply().await?;
    /// assert!(reply.is_none_or(|(header, _)| header.err != 0));
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// If the socket fails.
    pub async fn send_request(&mut self, xid: Xid, op: i32, body: &[u8]) -> io::Result<()> {
        let len = i32::try_from(8 + body.len()).map_err(|_| io::ErrorKind::InvalidInput)?;
        let mut bytes = Vec::with_capacity(12 + body.len());
        for int in [len, xid.0, op] {
            bytes.extend_from_slice(&int.to_be_bytes());
        }
        bytes.extend_from_slice(body);
        self.send(&bytes).await
    }

    /// Sends a handshake.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_connection::raw::{ConnectRequest, ConnectResponse, RawConnection};
    /// use ostler_types::{SessionId, Zxid};
    ///
    /// let mut connection = RawConnection::connect(servers).await?;
    /// let request = ConnectRequest {
    ///     protocol_version: 0,
    ///     last_zxid_seen: Zxid::ZERO,
    ///     timeout_ms: 10_000,
    ///     session: SessionId::NONE,
    ///     password: Some(&[0; 16]),
    ///     read_only: None,
    /// };
    /// connection.send_connect(&request).await?;
    /// let answer = connection.read_frame().await?.expect("an answer");
    /// assert!(!ConnectResponse::decode(answer)?.is_expired());
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// If the socket fails.
    pub async fn send_connect(&mut self, request: &ConnectRequest<'_>) -> io::Result<()> {
        let mut bytes = Vec::new();
        request.encode(&mut bytes);
        self.send(&bytes).await
    }

    /// The payload of the next frame, or `None` once the server has closed the connection.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// use ostler_connection::raw::RawConnection;
    ///
    /// let mut connection = RawConnection::connect(servers).await?;
    /// connection.send(b"no handshake").await?;
    /// assert!(!matches!(connection.read_frame().await, Ok(Some(_))));
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`ReadError`]; `UnexpectedEof` if the connection closed in the middle of a frame. This method is cancel safe.
    pub async fn read_frame(&mut self) -> Result<Option<&[u8]>, ReadError> {
        loop {
            if let Some(range) = self.input.next_frame()? {
                return Ok(Some(&self.input.bytes[range]));
            }
            self.input.compact();
            if self.stream.read_buf(&mut self.input.bytes).await? == 0 {
                return if self.input.is_empty() {
                    Ok(None)
                } else {
                    Err(io::Error::from(io::ErrorKind::UnexpectedEof).into())
                };
            }
        }
    }

    /// The next frame as header and body of a reply or event, or `None` once the server has closed.
    ///
    /// ```
    /// # ostler_doctest::serve(async |servers| {
    /// # use ostler_connection::raw::RawConnection;
    /// # let mut connection = RawConnection::connect(servers).await?;
    /// # let request = ostler_connection::raw::ConnectRequest {
    /// #     protocol_version: 0,
    /// #     last_zxid_seen: ostler_types::Zxid::ZERO,
    /// #     timeout_ms: 10_000,
    /// #     session: ostler_types::SessionId::NONE,
    /// #     password: Some(&[0; 16]),
    /// #     read_only: None,
    /// # };
    /// # connection.send_connect(&request).await?;
    /// # connection.read_frame().await?;
    /// use ostler_types::Xid;
    /// use ostler_wire::OpCode;
    ///
    /// connection.send_request(Xid::PING, OpCode::Ping as i32, b"").await?;
    /// let (header, body) = connection.read_reply().await?.expect("an answer");
    /// assert_eq!((header.xid, header.err, body.len()), (Xid::PING, 0, 0));
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// As [`read_frame`](Self::read_frame).
    pub async fn read_reply(&mut self) -> Result<Option<(ReplyHeader, &[u8])>, ReadError> {
        match self.read_frame().await? {
            Some(payload) => Ok(Some(ReplyHeader::decode(payload).map_err(ProtocolError::from)?)),
            None => Ok(None),
        }
    }
}
