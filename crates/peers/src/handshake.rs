//! Reads and writes the handshake messages that open every connection.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use ostler_node::PeerStatus;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use crate::frame::{FrameReader, ReadError, frame_header};
use crate::hello::{BadGreeting, Greeting, Hello, MAGIC, Refusal};
use crate::proof::{KeyError, MAX_CONFIRM_BYTES, Proofs};

/// Timeout for each handshake message.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// A failed handshake.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    /// The peer closed or reset the connection.
    #[error("the peer closed the connection during the handshake")]
    Closed,
    #[error("the handshake timed out after two seconds: the peer is stalled or is not an Ostler server")]
    Timeout,
    #[error("the peer does not use Ostler's peer protocol; is this the quorum port of an Ostler server?")]
    NotOstler,
    #[error(
        "the peer uses TLS, which is not enabled on this quorum port; remedy: set portUnification=true and \
         ssl.quorum.* here \
         before sslQuorum=true there"
    )]
    UnexpectedTls,
    #[error(
        "the peer aborted the TLS handshake: it is shutting down or accepts only plaintext. Remedy, if \
         this lasts: set portUnification=true \
         and ssl.quorum.* there before sslQuorum=true here"
    )]
    TlsRejected,
    #[error("the TLS handshake timed out after five seconds")]
    TlsTimeout,
    #[error("{0}")]
    Tls(String),
    #[error(transparent)]
    Bad(#[from] BadGreeting),
    #[error("the handshake message is corrupt: {0}")]
    Corrupt(ReadError),
    #[error("the peer sent an unexpected handshake message")]
    UnexpectedMessage,
    #[error("authentication failed: the handshake of a server of this ensemble was replayed or modified")]
    NotConfirmed,
    #[error(transparent)]
    KeyError(#[from] KeyError),
    #[error("the peer chose version {chosen} of the peer protocol, expected {expected}")]
    Version { chosen: u16, expected: u16 },
    #[error(transparent)]
    Io(io::Error),
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> HandshakeError {
        match error.kind() {
            io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe | io::ErrorKind::UnexpectedEof => {
                HandshakeError::Closed
            }
            _ => HandshakeError::Io(error),
        }
    }
}

/// A received handshake message with its raw bytes.
#[derive(Debug)]
pub(crate) struct HandshakeMessage<T> {
    pub(crate) greeting: T,
    pub payload: Bytes,
    /// The appended proofs; `None` if the sender's release has none.
    pub shown: Option<Proofs>,
}

/// The accepting server's reply to a Hello.
#[derive(Debug)]
pub enum Answer {
    Yes { hello: Hello, version: u16, standing: PeerStatus },
    No(Refusal),
}

/// Sends a Hello, an answer or a refusal.
pub async fn send_greeting(
    stream: &mut (impl AsyncWrite + Unpin),
    payload: &[u8],
) -> Result<(), HandshakeError> {
    write(stream, &[&MAGIC[..], &frame_header(payload), payload].concat()).await
}

/// Sends the third message of a connection.
pub(crate) async fn confirm(
    stream: &mut (impl AsyncWrite + Unpin),
    message: &[u8],
) -> Result<(), HandshakeError> {
    write(stream, &[&frame_header(message), message].concat()).await
}

async fn write(stream: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> Result<(), HandshakeError> {
    let written = async {
        stream.write_all(bytes).await?;
        // TLS may buffer the last bytes.
        stream.flush().await
    };
    timeout(HANDSHAKE_TIMEOUT, written).await.map_err(|_| HandshakeError::Timeout)??;
    Ok(())
}

/// Waits for the Hello of a server that has connected.
pub(crate) async fn read_hello<S: AsyncRead + Unpin>(
    stream: &mut S,
    frames: &mut FrameReader,
) -> Result<HandshakeMessage<Hello>, HandshakeError> {
    let HandshakeMessage { greeting, payload, shown } = read_message(stream, frames).await?;
    match greeting {
        Greeting::Hello(greeting) => Ok(HandshakeMessage { greeting, payload, shown }),
        Greeting::Answer { .. } | Greeting::Refusal(_) => Err(HandshakeError::UnexpectedMessage),
    }
}

/// Waits for the answer to our Hello.
pub(crate) async fn read_answer<S: AsyncRead + Unpin>(
    stream: &mut S,
    frames: &mut FrameReader,
) -> Result<HandshakeMessage<Answer>, HandshakeError> {
    let HandshakeMessage { greeting, payload, shown } = read_message(stream, frames).await?;
    let greeting = match greeting {
        Greeting::Answer { hello, version, standing } => Answer::Yes { hello, version, standing },
        Greeting::Refusal(refusal) => Answer::No(refusal),
        Greeting::Hello(_) => return Err(HandshakeError::UnexpectedMessage),
    };
    Ok(HandshakeMessage { greeting, payload, shown })
}

async fn read_message<S: AsyncRead + Unpin>(
    stream: &mut S,
    frames: &mut FrameReader,
) -> Result<HandshakeMessage<Greeting>, HandshakeError> {
    let received = async {
        while !frames.skip(MAGIC).map_err(|_| HandshakeError::NotOstler)? {
            frames.fill(stream).await.map_err(read_error)?;
        }
        let payload = frames.read(stream).await.map_err(read_error)?;
        let (greeting, known) = Greeting::decode_known(&payload)?;
        let shown = Proofs::decode(&payload, known)?;
        Ok(HandshakeMessage { greeting, payload, shown })
    };
    timeout(HANDSHAKE_TIMEOUT, received).await.map_err(|_| HandshakeError::Timeout)?
}

/// Waits for the third message of a connection.
pub(crate) async fn read_confirmation<S: AsyncRead + Unpin>(
    stream: &mut S,
    frames: &mut FrameReader,
) -> Result<Bytes, HandshakeError> {
    frames.limit_to(MAX_CONFIRM_BYTES);
    timeout(HANDSHAKE_TIMEOUT, frames.read(stream))
        .await
        .map_err(|_| HandshakeError::Timeout)?
        .map_err(read_error)
}

fn read_error(error: ReadError) -> HandshakeError {
    match error {
        ReadError::Closed | ReadError::Cut => HandshakeError::Closed,
        ReadError::Io(error) => error.into(),
        error @ (ReadError::Bad(_) | ReadError::Link(_)) => HandshakeError::Corrupt(error),
    }
}
