//! Requests to another server and their responses, on a connection that is separate from the link.
//!
//! ```text
//! request   0  version  u8   1
//!           1  bytes of the request
//! response  0  kind     u8   1: a part, 2: the end, others: an error
//!           1  bytes of the response, in a part
//! ```
//! Both are sent as frames. Responses are split into parts so that heartbeats can be sent in between. A connection
//! carries one request at a time, and is kept for the next one as long as the link to that server lasts.

use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, Bytes};
use ostler_types::ServerId;
use tokio::io::AsyncWriteExt;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::dialer::{AddressSource, connect_to, use_next_offer};
use crate::frame::ReadError;
use crate::hello::{Myself, Purpose};
use crate::links::LinkedPeer;
use crate::offers::Route;
use crate::request_connection::RequestConnection;
use crate::shared::Shared;

/// Timeout from a request to the end of its response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of a request, in bytes.
pub const MAX_QUESTION_BYTES: usize = 64 << 10;
/// Maximum size of a response, in bytes.
pub const MAX_ANSWER_BYTES: usize = 16 << 20;
const PART_BYTES: usize = 256 << 10;
/// Time after which an unused connection is closed. Servers copy each other's journals every two seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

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
    let LinkedPeer { address, route, .. } = linked.ok_or(AskError::NotConnected(server_id))?;
    let failed = |cause: &dyn std::fmt::Display| AskError::Failed { server_id, cause: cause.to_string() };
    let kept = shared.kept_connections.borrow_mut().remove(&server_id);
    let started = match kept {
        // The peer may have closed the connection in the meantime.
        Some(kept) => start(kept, request).await.ok(),
        None => None,
    };
    let (mut connection, mut part) = match started {
        Some(started) => started,
        None => {
            let dialed = match route {
                Route::Dialed => {
                    connect_to(
                        shared,
                        server_id,
                        (address, None),
                        AddressSource::Unverified,
                        Purpose::Question,
                    )
                    .await
                }
                Route::Offered => use_next_offer(shared, server_id, Purpose::Question).await,
            };
            let mut dialed = dialed.map_err(|error| failed(&error))?;
            let [mac, theirs] = dialed.confirm().await.map_err(|error| failed(&error))?;
            dialed.frames.expect(theirs);
            dialed.frames.limit_to(1 + PART_BYTES);
            let connection = RequestConnection { stream: dialed.stream, frames: dialed.frames, mac };
            start(connection, request).await.map_err(|error| failed(&error))?
        }
    };
    let mut answer = Vec::new();
    while part[0] == kind::PART && answer.len() + part[1..].len() <= MAX_ANSWER_BYTES {
        answer.extend_from_slice(&part[1..]);
        part = connection.read().await.map_err(|error| failed(&error))?;
    }
    let cause = match part[0] {
        kind::END => {
            if shared.links.linked.lock().contains_key(&server_id) {
                shared.kept_connections.borrow_mut().insert(server_id, connection);
            }
            return Ok(answer);
        }
        kind::PART | kind::TOO_LONG => "its response exceeds 16 MiB",
        kind::NOT_UNDERSTOOD => "its release does not support the request",
        kind::NOT_READY => "it is still starting",
        _ => "it failed to handle the request; check its log",
    };
    Err(failed(&cause))
}

/// Sends a request, and waits for the first frame of the response.
async fn start(
    mut connection: RequestConnection,
    request: &[u8],
) -> Result<(RequestConnection, Bytes), ReadError> {
    connection.write(request).await?;
    let first = connection.read().await?;
    Ok((connection, first))
}

/// Serves the requests of an accepted connection.
pub(crate) async fn serve(shared: &Shared, mut connection: RequestConnection, from: &Myself) {
    // Whatever revokes a server's access closes its link, so only the first request may do without one.
    let is_proven = connection.frames.is_marked();
    let current_link = || shared.connected.borrow().number_of(from, is_proven);
    let link = current_link();
    connection.frames.limit_to(1 + MAX_QUESTION_BYTES);
    let mut next = next_request(&mut connection, REQUEST_TIMEOUT).await;
    while let Some(request) = next.take() {
        // The requesting server reports failures.
        let Ok(Ok(())) = timeout(REQUEST_TIMEOUT, respond(shared, &mut connection, request)).await else {
            return;
        };
        if link.is_some() {
            next = next_request(&mut connection, IDLE_TIMEOUT).await.filter(|_| current_link() == link);
        }
    }
    // The connection is closed whether or not the peer learns of it.
    let _ = timeout(REQUEST_TIMEOUT, connection.stream.shutdown()).await;
}

async fn next_request(connection: &mut RequestConnection, within: Duration) -> Option<Bytes> {
    timeout(within, connection.read()).await.ok()?.ok()
}

async fn respond(shared: &Shared, connection: &mut RequestConnection, request: Bytes) -> io::Result<()> {
    match run_handler(shared, request).await {
        Ok(answer) => {
            for part in answer.chunks(PART_BYTES) {
                connection.write(&[&[kind::PART], part].concat()).await?;
            }
            connection.write(&[kind::END]).await
        }
        Err(kind) => connection.write(&[kind]).await,
    }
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
