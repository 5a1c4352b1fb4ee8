//! One question to another server and its answer, on a connection of their own.
//!
//! ```text
//! question  0  version  u8   1
//!           1  bytes of the question
//! answer    0  kind     u8   1 a part, 2 the end, others: there is no answer
//!           1  bytes of the answer, in a part
//! ```
//! Each is the payload of a frame. Answers go in parts so that heartbeats find their way between them.

use std::io;
use std::net::SocketAddr;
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

use crate::dialer::{Place, reach};
use crate::frame::FrameReader;
use crate::hello::Purpose;
use crate::proof::Mark;
use crate::shared::Shared;
use crate::transfer::write_frame;

/// Questions asked at a time, and as many answered; further ones wait.
pub const QUESTIONS: usize = 8;
/// The longest time from a question to the end of its answer.
const PATIENCE: Duration = Duration::from_secs(5);
/// The longest question, in bytes.
pub const MAX_QUESTION_BYTES: usize = 64 << 10;
/// The longest answer, in bytes.
pub const MAX_ANSWER_BYTES: usize = 16 << 20;
const PART_BYTES: usize = 256 << 10;
/// Since this version of the peer protocol servers answer questions.
const ANSWERS: u16 = 4;

/// What finds the answers. It has a thread for as long as it takes, and some questions come at the same time.
pub type Answering = dyn Fn(Bytes) -> Vec<u8> + Send + Sync;

/// Kinds of frames of an answer.
mod kind {
    pub(crate) const PART: u8 = 1;
    pub(crate) const END: u8 = 2;
    pub(crate) const NOT_UNDERSTOOD: u8 = 3;
    pub const NOT_READY: u8 = 4;
    pub(crate) const TOO_LONG: u8 = 5;
    pub const FAILED: u8 = 6;
}

/// Why there is no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// There is no link to it.
    #[error("server {0} is not connected")]
    NotConnected(ServerId),
    /// Its release does not know questions.
    #[error("server {0} runs an older release, which answers no questions; remedy: upgrade it")]
    Older(ServerId),
    /// The question is longer than [`MAX_QUESTION_BYTES`].
    #[error("the question has more than {MAX_QUESTION_BYTES} bytes")]
    LongQuestion,
    /// The time is over.
    #[error("server {0} has not answered in time")]
    Late(ServerId),
    /// It has been reached, and something went wrong.
    #[error("server {server_id} has not answered: {cause}")]
    Failed {
        /// The server that was asked.
        server_id: ServerId,
        /// What went wrong.
        cause: String,
    },
    /// This server stops.
    #[error("this server stops")]
    Stopped,
}

/// An answer on its way. A task awaits it, on any runtime; a thread [waits](Self::wait). Dropped, it is not asked for any more.
#[derive(Debug)]
pub struct Asked(oneshot::Receiver<Result<Vec<u8>, AskError>>);

impl Asked {
    /// Waits for the answer. Not for tasks, whose thread has others to run.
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

/// A question that somebody waits for.
pub struct Question {
    server_id: ServerId,
    text: Vec<u8>,
    within: Duration,
    answer: oneshot::Sender<Result<Vec<u8>, AskError>>,
}

impl Question {
    pub fn new(server_id: ServerId, text: &[u8], within: Duration) -> (Question, Asked) {
        let (answer, asked) = oneshot::channel();
        let text = [&[1], text].concat();
        (Question { server_id, text, within: within.min(PATIENCE), answer }, Asked(asked))
    }
}

/// A server that can be asked: there is a link to it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Linked {
    pub address: SocketAddr,
    /// Of the protocol.
    pub version: u16,
    /// The disk and the process that answered at that address.
    pub node_id: u64,
    pub incarnation: u64,
}

/// Asks, and hands the answer to the thread or task that waits.
pub async fn ask(shared: Rc<Shared>, question: Question) {
    let Question { server_id, text, within, mut answer } = question;
    let result = tokio::select! {
        result = timeout(within, exchange(&shared, server_id, &text)) => result,
        () = answer.closed() => return,
    };
    // Nobody may wait any more.
    let _ = answer.send(result.unwrap_or(Err(AskError::Late(server_id))));
}

async fn exchange(shared: &Rc<Shared>, server_id: ServerId, question: &[u8]) -> Result<Vec<u8>, AskError> {
    if question.len() > 1 + MAX_QUESTION_BYTES {
        return Err(AskError::LongQuestion);
    }
    let _place = shared.asking.acquire().await.expect("nobody closes it");
    let linked = shared.links.linked.lock().get(&server_id).copied();
    let Linked { address, version, .. } = linked.ok_or(AskError::NotConnected(server_id))?;
    if version < ANSWERS {
        return Err(AskError::Older(server_id));
    }
    let failed = |cause: &dyn std::fmt::Display| AskError::Failed { server_id, cause: cause.to_string() };
    let reached = reach(shared, server_id, address, Place::MayBeThere, Purpose::Question).await;
    let mut reached = reached.map_err(|error| failed(&error))?;
    let [mut mark, theirs] = reached.confirm().await.map_err(|error| failed(&error))?;
    let (mut stream, mut frames) = (reached.stream, reached.frames);
    frames.expect(theirs);
    frames.limit_to(1 + PART_BYTES);
    write_frame(&mut stream, &mut mark, question).await.map_err(|error| failed(&error))?;
    let mut answer = Vec::new();
    loop {
        let part = frames.read(&mut stream).await.map_err(|error| failed(&error))?;
        let cause = match (part[0], &part[1..]) {
            (kind::PART, bytes) if answer.len() + bytes.len() <= MAX_ANSWER_BYTES => {
                answer.extend_from_slice(bytes);
                continue;
            }
            (kind::END, _) => return Ok(answer),
            (kind::PART | kind::TOO_LONG, _) => "its answer is longer than 16 MiB",
            (kind::NOT_UNDERSTOOD, _) => "its release does not understand the question",
            (kind::NOT_READY, _) => "it is just starting",
            _ => "it could not find an answer; its log may say why",
        };
        return Err(failed(&cause));
    }
}

/// Answers the server at the other end, in frames with this mark.
pub async fn answer<S>(shared: &Shared, stream: &mut S, frames: &mut FrameReader, mut mark: Option<Mark>)
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    frames.limit_to(1 + MAX_QUESTION_BYTES);
    let answered = async {
        // If none comes, it has changed its mind.
        let Ok(question) = frames.read(stream).await else { return Ok(()) };
        match find(shared, question).await {
            Ok(answer) => {
                for part in answer.chunks(PART_BYTES) {
                    write_frame(stream, &mut mark, &[&[kind::PART], part].concat()).await?;
                }
                write_frame(stream, &mut mark, &[kind::END]).await?;
            }
            Err(kind) => write_frame(stream, &mut mark, &[kind]).await?,
        }
        stream.shutdown().await
    };
    // The one that asks knows how it ended.
    let _: Result<io::Result<()>, _> = timeout(PATIENCE, answered).await;
}

/// The answer, or what to say instead.
async fn find(shared: &Shared, mut question: Bytes) -> Result<Vec<u8>, u8> {
    if question.get_u8() != 1 {
        return Err(kind::NOT_UNDERSTOOD);
    }
    let answering = shared.answering.borrow().clone().ok_or(kind::NOT_READY)?;
    let place = Arc::clone(&shared.answers).acquire_owned().await.expect("nobody closes it");
    let found = spawn_blocking(move || {
        // Taken until it is found, even if nobody waits for it any more.
        let _place = place;
        answering(question)
    });
    let answer = found.await.map_err(|_| kind::FAILED)?;
    if answer.len() > MAX_ANSWER_BYTES { Err(kind::TOO_LONG) } else { Ok(answer) }
}
