//! Reads and writes the handshake messages that open every connection.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use ostler_node::Standing;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use crate::frame::{FrameReader, ReadError, frame_header};
use crate::hello::{BadGreeting, Greeting, Hello, MAGIC, Refusal};
use crate::proof::{MAX_CONFIRM_BYTES, NoKey, Shown};

/// Timeout for each handshake message.
const PATIENCE: Duration = Duration::from_secs(2);

/// A failed handshake.
#[derive(Debug, thiserror::Error)]
pub(crate) enum GreetError {
    /// The peer closed or reset the connection.
    #[error("the peer closed the connection during the handshake")]
    Closed,
    #[error("the handshake timed out after two seconds: the peer is stalled or is not an Ostler server")]
    Silent,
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
    TakesNoTls,
    #[error("the TLS handshake timed out after five seconds")]
    SlowHandshake,
    #[error("{0}")]
    Tls(String),
    #[error(transparent)]
    Bad(#[from] BadGreeting),
    #[error("the handshake message is corrupt: {0}")]
    Damaged(ReadError),
    #[error("the peer sent an unexpected handshake message")]
    OutOfTurn,
    #[error("authentication failed: the handshake of a server of this ensemble was replayed or modified")]
    NotConfirmed,
    #[error(transparent)]
    NoKey(#[from] NoKey),
    #[error("the peer chose version {chosen} of the peer protocol, expected {expected}")]
    Version { chosen: u16, expected: u16 },
    #[error(transparent)]
    Io(io::Error),
}

impl From<io::Error> for GreetError {
    fn from(error: io::Error) -> GreetError {
        match error.kind() {
            io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe | io::ErrorKind::UnexpectedEof => {
                GreetError::Closed
            }
            _ => GreetError::Io(error),
        }
    }
}

/// A received handshake message with its raw bytes.
#[derive(Debug)]
pub(crate) struct Said<T> {
    pub(crate) greeting: T,
    pub payload: Bytes,
    /// The appended proofs; `None` if the sender's release has none.
    pub shown: Option<Shown>,
}

/// The accepting server's reply to a Hello.
#[derive(Debug)]
pub enum Answer {
    Yes { hello: Hello, version: u16, standing: Standing },
    No(Refusal),
}

/// Sends a Hello, an answer or a refusal.
pub async fn say(stream: &mut (impl AsyncWrite + Unpin), payload: &[u8]) -> Result<(), GreetError> {
    write(stream, &[&MAGIC[..], &frame_header(payload), payload].concat()).await
}

/// Sends the third message of a connection.
pub(crate) async fn confirm(
    stream: &mut (impl AsyncWrite + Unpin),
    message: &[u8],
) -> Result<(), GreetError> {
    write(stream, &[&frame_header(message), message].concat()).await
}

async fn write(stream: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> Result<(), GreetError> {
    let written = async {
        stream.write_all(bytes).await?;
        // TLS may buffer the last bytes.
        stream.flush().await
    };
    timeout(PATIENCE, written).await.map_err(|_| GreetError::Silent)??;
    Ok(())
}

/// Waits for the Hello of a server that has connected.
pub(crate) async fn hear_hello<S: AsyncRead + Unpin>(
    stream: &mut S,
    frames: &mut FrameReader,
) -> Result<Said<Hello>, GreetError> {
    let Said { greeting, payload, shown } = hear(stream, frames).await?;
    match greeting {
        Greeting::Hello(greeting) => Ok(Said { greeting, payload, shown }),
        Greeting::Answer { .. } | Greeting::Refusal(_) => Err(GreetError::OutOfTurn),
    }
}

/// Waits for the answer to our Hello.
pub(crate) async fn hear_answer<S: AsyncRead + Unpin>(
    stream: &mut S,
    frames: &mut FrameReader,
) -> Result<Said<Answer>, GreetError> {
    let Said { greeting, payload, shown } = hear(stream, frames).await?;
    let greeting = match greeting {
        Greeting::Answer { hello, version, standing } => Answer::Yes { hello, version, standing },
        Greeting::Refusal(refusal) => Answer::No(refusal),
        Greeting::Hello(_) => return Err(GreetError::OutOfTurn),
    };
    Ok(Said { greeting, payload, shown })
}

async fn hear<S: AsyncRead + Unpin>(
    stream: &mut S,
    frames: &mut FrameReader,
) -> Result<Said<Greeting>, GreetError> {
    let heard = async {
        while !frames.skip(MAGIC).map_err(|_| GreetError::NotOstler)? {
            frames.fill(stream).await.map_err(read_error)?;
        }
        let payload = frames.read(stream).await.map_err(read_error)?;
        let (greeting, known) = Greeting::decode_known(&payload)?;
        let shown = Shown::decode(&payload, known)?;
        Ok(Said { greeting, payload, shown })
    };
    timeout(PATIENCE, heard).await.map_err(|_| GreetError::Silent)?
}

/// Waits for the third message of a connection.
pub(crate) async fn hear_confirmation<S: AsyncRead + Unpin>(
    stream: &mut S,
    frames: &mut FrameReader,
) -> Result<Bytes, GreetError> {
    frames.limit_to(MAX_CONFIRM_BYTES);
    timeout(PATIENCE, frames.read(stream)).await.map_err(|_| GreetError::Silent)?.map_err(read_error)
}

fn read_error(error: ReadError) -> GreetError {
    match error {
        ReadError::Closed | ReadError::Cut => GreetError::Closed,
        ReadError::Io(error) => error.into(),
        error @ ReadError::Bad(_) => GreetError::Damaged(error),
    }
}
