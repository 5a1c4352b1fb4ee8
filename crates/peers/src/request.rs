//! A request to another server and its response, on a separate connection.
//!
//! ```text
//! request   0  version  u8   1
//!           1  bytes of the request
//! response  0  kind     u8   1: a part, 2: the end, others: an error
//!           1  bytes of the response, in a part
//! ```
//! Both are sent as frames. Responses are split into parts so that heartbeats can be sent in between.

use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, Bytes};
use ostler_types::ServerId;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::dialer::{AddressSource, connect_to};
use crate::frame::{FrameReader, write_frame};
use crate::hello::Purpose;
use crate::links::LinkedPeer;
use crate::proof::Mac;
use crate::shared::Shared;

/// Timeout from a request to the end of its response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of a request, in bytes.
pub const MAX_QUESTION_BYTES: usize = 64 << 10;
/// Maximum size of a response, in bytes.
pub const MAX_ANSWER_BYTES: usize = 16 << 20;
const PART_BYTES: usize = 256 << 10;
/// First protocol version that supports requests.
const REQUEST_VERSION: u16 = 4;

/// Frame types of a response.
mod kind {
    pub(crate) const PART: u8 = 1;
    pub(crate) const END: u8 = 2;
    pub(crate) const NOT_UNDERSTOOD: u8 = 3;
    pub const NOT_READY: u8 = 4;
    pub(crate) const TOO_LONG: u8 = 5;
    pub const FAILED: u8 = 6;
}

/// A failed request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// There is no link to the server.
    #[error("server {0} is not connected")]
    NotConnected(ServerId),
    /// The server's release does not support requests.
    #[error(
        "server {0} runs an older release, which does not support requests between servers; remedy: upgrade it"
    )]
    Older(ServerId),
    /// The request is longer than [`MAX_QUESTION_BYTES`].
    #[error("the request has more than {MAX_QUESTION_BYTES} bytes")]
    LongQuestion,
    /// The request timed out.
    #[error("request to server {0} timed out")]
    Late(ServerId),
    /// The connection or the handler failed.
    #[error("request to server {server_id} failed: {cause}")]
    Failed {
        /// The server that received the request.
        server_id: ServerId,
        /// Description of the failure.
        cause: String,
    },
    /// This server is shutting down.
    #[error("this server is shutting down")]
    Stopped,
}

/// A pending response. Await it on any runtime, or block with [`wait`](Self::wait). Dropping it cancels the request.
#[derive(Debug)]
pub struct Asked(oneshot::Receiver<Result<Vec<u8>, AskError>>);

impl Asked {
    /// Blocks until the response arrives. Must not be called from an async task.
    ///
    /// # Errors
    /// See [`AskError`].
    pub fn wait(self) -> Result<Vec<u8>, AskError> {
        self.0.blocking_recv().unwrap_or(Err(AskError::Stopped))
    }
}

impl Future for Asked {
    type Output = Result<Vec<u8>, AskError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(context).map(|answer| answer.unwrap_or(Err(AskError::Stopped)))
    }
}

/// An outgoing request with the channel for its response.
pub struct Request {
    server_id: ServerId,
    text: Vec<u8>,
    within: Duration,
    answer: oneshot::Sender<Result<Vec<u8>, AskError>>,
}

impl Request {
    pub fn new(server_id: ServerId, text: &[u8], within: Duration) -> (Request, Asked) {
        let (answer, asked) = oneshot::channel();
        let text = [&[1], text].concat();
        (Request { server_id, text, within: within.min(REQUEST_TIMEOUT), answer }, Asked(asked))
    }
}

/// Sends a request and delivers the response to the caller.
pub async fn ask(shared: Rc<Shared>, request: Request) {
    let Request { server_id, text, within, mut answer } = request;
    let result = tokio::select! {
        result = timeout(within, exchange(&shared, server_id, &text)) => result,
        () = answer.closed() => return,
    };
    // The caller may have cancelled.
    let _ = answer.send(result.unwrap_or(Err(AskError::Late(server_id))));
}

async fn exchange(shared: &Rc<Shared>, server_id: ServerId, request: &[u8]) -> Result<Vec<u8>, AskError> {
    if request.len() > 1 + MAX_QUESTION_BYTES {
        return Err(AskError::LongQuestion);
    }
    let _permit = shared.asking.acquire().await.expect("the semaphore is never closed");
    let linked = shared.links.linked.lock().get(&server_id).copied();
    let LinkedPeer { address, version, .. } = linked.ok_or(AskError::NotConnected(server_id))?;
    if version < REQUEST_VERSION {
        return Err(AskError::Older(server_id));
    }
    let failed = |cause: &dyn std::fmt::Display| AskError::Failed { server_id, cause: cause.to_string() };
    let connection =
        connect_to(shared, server_id, address, AddressSource::Unverified, Purpose::Question).await;
    let mut connection = connection.map_err(|error| failed(&error))?;
    let [mut mac, theirs] = connection.confirm().await.map_err(|error| failed(&error))?;
    let (mut stream, mut frames) = (connection.stream, connection.frames);
    frames.expect(theirs);
    frames.limit_to(1 + PART_BYTES);
    write_frame(&mut stream, &mut mac, request).await.map_err(|error| failed(&error))?;
    let mut answer = Vec::new();
    loop {
        let part = frames.read(&mut stream).await.map_err(|error| failed(&error))?;
        let cause = match (part[0], &part[1..]) {
            (kind::PART, bytes) if answer.len() + bytes.len() <= MAX_ANSWER_BYTES => {
                answer.extend_from_slice(bytes);
                continue;
            }
            (kind::END, _) => return Ok(answer),
            (kind::PART | kind::TOO_LONG, _) => "its response exceeds 16 MiB",
            (kind::NOT_UNDERSTOOD, _) => "its release does not support the request",
            (kind::NOT_READY, _) => "it is still starting",
            _ => "it failed to handle the request; check its log",
        };
        return Err(failed(&cause));
    }
}

/// Serves one request on an accepted connection.
pub async fn answer<S>(shared: &Shared, stream: &mut S, frames: &mut FrameReader, mut mac: Option<Mac>)
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    frames.limit_to(1 + MAX_QUESTION_BYTES);
    let answered = async {
        // The peer may cancel before sending the request.
        let Ok(request) = frames.read(stream).await else { return Ok(()) };
        match run_handler(shared, request).await {
            Ok(answer) => {
                for part in answer.chunks(PART_BYTES) {
                    write_frame(stream, &mut mac, &[&[kind::PART], part].concat()).await?;
                }
                write_frame(stream, &mut mac, &[kind::END]).await?;
            }
            Err(kind) => write_frame(stream, &mut mac, &[kind]).await?,
        }
        stream.shutdown().await
    };
    // The requesting server reports failures.
    let _: Result<io::Result<()>, _> = timeout(REQUEST_TIMEOUT, answered).await;
}

/// Runs the handler. Returns the response, or the frame type of the error.
async fn run_handler(shared: &Shared, mut request: Bytes) -> Result<Vec<u8>, u8> {
    if request.get_u8() != 1 {
        return Err(kind::NOT_UNDERSTOOD);
    }
    let answering = shared.answering.borrow().clone().ok_or(kind::NOT_READY)?;
    let permit = Arc::clone(&shared.answers).acquire_owned().await.expect("the semaphore is never closed");
    let found = spawn_blocking(move || {
        // Hold the permit until the handler returns, even if the request is cancelled.
        let _permit = permit;
        answering(request)
    });
    let answer = found.await.map_err(|_| kind::FAILED)?;
    if answer.len() > MAX_ANSWER_BYTES { Err(kind::TOO_LONG) } else { Ok(answer) }
}
