//! Reads one connection of an inbound link: reports its messages, and acknowledges them to the sender.

use std::cell::RefCell;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ostler_types::ServerId;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::event::{Credit, PeerEvent};
use crate::frame::{FrameReader, MAX_FRAME_BYTES, ReadError, write_frame};
use crate::link_frame::{ACKNOWLEDGED, BUSY};
use crate::proof::Mac;
use crate::reassembly::Reassembly;

/// Minimum interval between two reports of an incomplete message, and between two [`BUSY`] replies.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(50);

/// The state that successive connections from one process share.
pub(crate) struct Inbox {
    /// Messages stay here while they wait for credit, because the reader may be aborted then.
    reassembly: RefCell<Reassembly>,
    credit: Arc<Semaphore>,
    capacity: usize,
}

impl Inbox {
    /// Reading pauses while `capacity` bytes are unprocessed.
    pub fn new(capacity: usize) -> Inbox {
        Inbox { reassembly: RefCell::default(), credit: Arc::new(Semaphore::new(capacity)), capacity }
    }
}

/// A connection whose handshake is complete.
pub(crate) struct LinkReader<S> {
    pub stream: S,
    pub frames: FrameReader,
    /// The MAC for replies.
    pub mac: Option<Mac>,
    pub server_id: ServerId,
    pub node_id: u64,
}

impl<S: AsyncRead + AsyncWrite + Unpin> LinkReader<S> {
    /// Emits events until the connection ends.
    pub async fn run(&mut self, inbox: &Inbox, emit: impl Fn(PeerEvent)) -> Result<Infallible, ReadError> {
        let (server_id, node_id) = (self.server_id, self.node_id);
        self.frames.limit_to(MAX_FRAME_BYTES);
        self.frames.accept_kinds();
        let mut reported: Option<Instant> = None;
        loop {
            let requests = self.parse(&mut inbox.reassembly.borrow_mut());
            let bytes = inbox.reassembly.borrow().message_bytes();
            if bytes > 0 {
                let credit = self.wait_for_credit(inbox, bytes).await;
                let frames = inbox.reassembly.borrow_mut().take_messages();
                emit(PeerEvent::Frames { server_id, node_id, frames, credit });
            }
            for _ in 0..requests? {
                self.reply(ACKNOWLEDGED).await;
            }
            let is_incomplete = self.frames.has_bytes() || inbox.reassembly.borrow().has_fragments();
            if is_incomplete && reported.is_none_or(|at| at.elapsed() >= PROGRESS_INTERVAL) {
                reported = Some(Instant::now());
                let credit = self.wait_for_credit(inbox, 0).await;
                emit(PeerEvent::Frames { server_id, node_id, frames: Vec::new(), credit });
                self.reply(BUSY).await;
            }
            self.frames.fill(&mut self.stream).await?;
        }
    }

    /// Handles the complete frames, and returns the number of requests for an acknowledgement.
    fn parse(&mut self, reassembly: &mut Reassembly) -> Result<usize, ReadError> {
        let mut requests = 0;
        while let Some((kind, payload)) = self.frames.next_with_kind()? {
            requests += usize::from(reassembly.push(kind, payload)?);
        }
        Ok(requests)
    }

    async fn wait_for_credit(&mut self, inbox: &Inbox, bytes: usize) -> Credit {
        loop {
            let permit = Arc::clone(&inbox.credit).acquire_many_owned(bytes.min(inbox.capacity) as u32);
            match timeout(PROGRESS_INTERVAL, permit).await {
                Ok(permit) => return Credit(permit.expect("the semaphore is never closed")),
                Err(_) => self.reply(BUSY).await,
            }
        }
    }

    async fn reply(&mut self, payload: &[u8]) {
        // A sender that has exited may have left frames to read. The read after them reports the end.
        let _ = write_frame(&mut self.stream, &mut self.mac, payload).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use tokio::io::AsyncWriteExt;

    use super::*;
    use crate::frame::frame_header;

    fn reader<S>(stream: S) -> LinkReader<S> {
        LinkReader { stream, frames: FrameReader::new(1), mac: None, server_id: 2.into(), node_id: 7 }
    }

    #[tokio::test]
    async fn a_message_waits_for_credit_and_survives_its_connection() {
        let ((mut theirs, ours), (sender, events)) = (tokio::io::duplex(48), channel());
        let (inbox, emit) = (Inbox::new(100), |event| sender.send(event).unwrap());
        let mut first = reader(ours);
        let sends = async {
            for number in 0..3 {
                write_frame(&mut theirs, &mut None, &[number; 40]).await.unwrap();
            }
            FrameReader::new(1).read(&mut theirs).await.unwrap()
        };
        tokio::select! {
            end = first.run(&inbox, emit) => panic!("{end:?}"),
            reply = sends => assert_eq!(reply, BUSY),
        }
        assert_eq!(events.try_iter().count(), 2);
        reader(tokio::io::empty()).run(&inbox, emit).await.unwrap_err();
        assert!(
            matches!(events.try_recv(), Ok(PeerEvent::Frames { frames, .. }) if frames == [&[2; 40][..]])
        );
    }

    #[tokio::test]
    async fn an_incomplete_message_is_reported_at_a_limited_rate() {
        let ((mut theirs, ours), (sender, events)) = (tokio::io::duplex(1), channel());
        let (inbox, began) = (Inbox::new(100), Instant::now());
        let mut link = reader(tokio::io::join(ours, Vec::new()));
        let start = [&frame_header(&[0; 1_000])[..], &[0; 500]].concat();
        tokio::select! {
            end = link.run(&inbox, |event| sender.send(event).unwrap()) => panic!("{end:?}"),
            sent = theirs.write_all(&start) => sent.unwrap(),
        }
        let count = events
            .try_iter()
            .filter(|event| matches!(event, PeerEvent::Frames { frames, .. } if frames.is_empty()))
            .count();
        assert!((1..=1 + began.elapsed().div_duration_f64(PROGRESS_INTERVAL) as usize).contains(&count));
        assert!(!link.stream.writer().is_empty());
    }
}
