//! The sending ends of all links, shared between the sending threads and the peers' thread.
//!
//! A sending thread writes to the socket itself, because waking another thread costs more than the write. It never
//! blocks: long frames, bytes that the socket does not accept immediately, and all later frames are left to the link's
//! task. Each link has one [`LinkWriter`], and only its holder writes, so frames stay in order and no lock is held during a
//! system call.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Buf, Bytes};
use ostler_types::ServerId;
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncWriteExt};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout_at};

use crate::frame::{FrameReader, MAX_FRAME_BYTES, ReadError, header_of_kind};
use crate::link_frame::{ACKNOWLEDGED, BUSY};
use crate::offers::Route;
use crate::proof::Mac;
use crate::reply_checks::ReplyChecks;
use crate::send_queue::{Batch, SendQueue};
use crate::socket::Writer;

/// Frames up to this size are coalesced into one write; longer ones are written without copying.
const GATHER_BYTES: usize = 32 << 10;
/// Maximum number of bytes that a sending thread writes itself. Copying and authenticating more is slower than waking
/// the link's task.
const AT_ONCE_BYTES: usize = 64 << 10;

/// Policy for a frame that cannot be queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// Drop the frame and keep the link.
    MayDrop,
    /// Close the link, so that [`PeerEvent::Down`](crate::PeerEvent::Down) reports the loss.
    OrBreak,
}

/// Result of sending frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sent {
    /// The frames will arrive unless the link breaks.
    Queued,
    /// There is no link, or it is closing. An `Up` or `Down` event reports a change.
    NoLink,
    /// The send queue is full. With [`Delivery::OrBreak`] the link is now closed.
    Full,
}

/// The outbound links, by node id.
pub(crate) struct Links {
    by_node: Mutex<HashMap<u64, Arc<Link>>>,
    /// Number of links opened so far.
    opened: AtomicU64,
    queue_bytes: usize,
    /// The peer of each outbound link.
    pub linked: Mutex<BTreeMap<ServerId, LinkedPeer>>,
    /// See [`Peers::one_way`](crate::Peers::one_way).
    pub one_way: Mutex<BTreeSet<ServerId>>,
    /// Number of snapshots sent to other servers.
    pub snapshots_sent: Arc<AtomicU64>,
}

/// The peer of an outbound link.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LinkedPeer {
    pub address: SocketAddr,
    pub route: Route,
    /// The node and the process that answered at this address.
    pub node_id: u64,
    pub incarnation: u64,
}

/// State shared by the sending threads and the link's task.
struct Link {
    /// Sequence number of this link.
    number: u64,
    outbox: Mutex<Outbox>,
    /// Notified when the task has work.
    work: Notify,
    /// Notified when a [`Delivery::OrBreak`] frame did not fit into the queue.
    overflow: Notify,
    /// Notified when the checks start, and when a reply postpones the next one.
    deadline_changed: Notify,
    is_stalled: watch::Sender<bool>,
}

struct Outbox {
    queue: SendQueue,
    checks: ReplyChecks,
    /// Number of connections that the link has had.
    connections: u64,
    /// `None` while a thread or the task is writing.
    writer: Option<LinkWriter>,
    /// Set when no more frames are accepted.
    is_closed: bool,
    /// Reason for closing the link without flushing the queue.
    broken: Option<LinkEnd>,
}

/// Exclusive write access to a link, with its buffer.
struct LinkWriter {
    socket: Writer,
    mac: Option<Mac>,
    /// Unwritten frames with their headers and MACs.
    bytes: Vec<u8>,
    /// [`Outbox::connections`] when this writer was created.
    connection: u64,
}

/// The task's end of a link. While it exists frames can be sent.
pub(crate) struct LinkQueue {
    node_id: u64,
    /// As in [`PeerEvent::Up`](crate::PeerEvent::Up).
    pub number: u64,
    link: Arc<Link>,
    links: Arc<Links>,
}

/// Why a link ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LinkEnd {
    #[error("closed by the peer")]
    Closed,
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("the peer sent an invalid acknowledgement")]
    UnexpectedData,
    #[error("the send queue overflowed because the peer reads too slowly")]
    Overflow,
    #[error("the connection stalled, and the link cannot continue on a new one")]
    NotResumed,
    #[error("the server answers at another address")]
    Moved,
    #[error("this server is shutting down")]
    Stopped,
}

impl Links {
    pub fn new(queue_bytes: usize) -> Links {
        Links {
            by_node: Mutex::default(),
            opened: AtomicU64::new(0),
            queue_bytes,
            linked: Mutex::default(),
            one_way: Mutex::default(),
            snapshots_sent: Arc::default(),
        }
    }

    /// Opens a link to a node that has none. Frames wait until it [runs](LinkQueue::run).
    pub fn open(self: &Arc<Links>, node_id: u64) -> LinkQueue {
        let number = self.opened.fetch_add(1, Ordering::Relaxed) + 1;
        let queue = SendQueue::new(number, self.queue_bytes);
        let outbox = Mutex::new(Outbox {
            queue,
            checks: ReplyChecks::default(),
            connections: 0,
            writer: None,
            is_closed: false,
            broken: None,
        });
        let link = Arc::new(Link {
            number,
            outbox,
            work: Notify::new(),
            overflow: Notify::new(),
            deadline_changed: Notify::new(),
            is_stalled: watch::Sender::new(false),
        });
        let before = self.by_node.lock().insert(node_id, Arc::clone(&link));
        if let Some(before) = before {
            before.close();
        }
        LinkQueue { node_id, number, link, links: Arc::clone(self) }
    }

    /// See [`Peers::send`](crate::Peers::send) and [`Peers::send_on`](crate::Peers::send_on).
    pub fn send(&self, node_id: u64, link: Option<u64>, frames: Vec<Bytes>, delivery: Delivery) -> Sent {
        let fits = |frame: &Bytes| (1..=MAX_FRAME_BYTES).contains(&frame.len());
        assert!(frames.iter().all(fits), "a frame has 1 to {MAX_FRAME_BYTES} bytes");
        let open = self.by_node.lock().get(&node_id).cloned();
        match open.filter(|open| link.is_none_or(|number| number == open.number)) {
            Some(open) => open.send(frames, delivery),
            None => Sent::NoLink,
        }
    }

    pub fn set_one_way(&self, server_id: ServerId, is_one_way: bool) {
        if is_one_way {
            self.one_way.lock().insert(server_id);
        } else {
            self.one_way.lock().remove(&server_id);
        }
    }

    /// Bytes that wait to be written to a node.
    #[cfg(test)]
    pub fn queued(&self, node_id: u64) -> usize {
        self.by_node.lock().get(&node_id).map_or(0, |link| link.outbox.lock().queue.queued())
    }

    /// Stops accepting frames. Queued frames are still written.
    pub fn close(&self) {
        let all = std::mem::take(&mut *self.by_node.lock());
        all.into_values().for_each(|link| link.close());
    }
}

impl Link {
    fn send(&self, frames: Vec<Bytes>, delivery: Delivery) -> Sent {
        let mut outbox = self.outbox.lock();
        if outbox.is_closed {
            return Sent::NoLink;
        }
        let sent = if outbox.queue.push(frames) { Sent::Queued } else { Sent::Full };
        let now = Instant::now();
        if outbox.checks.start(now) {
            self.deadline_changed.notify_one();
        } else if outbox.checks.is_due_for_sender(now) {
            self.check(&mut outbox, now);
        }
        if (sent, delivery) == (Sent::Full, Delivery::OrBreak) {
            // Whatever came after the missing frame would be out of order.
            outbox.is_closed = true;
            outbox.broken = Some(LinkEnd::Overflow);
            drop(outbox);
            self.overflow.notify_one();
        } else if let Some((writer, batch)) = outbox.writer_for_sender() {
            drop(outbox);
            self.write_at_once(writer, &batch);
        } else {
            self.wake_task(outbox);
        }
        sent
    }

    /// Wakes the task if it has work. If the writer is in use, its holder checks the queue when it returns it.
    fn wake_task(&self, outbox: MutexGuard<'_, Outbox>) {
        let has_work = outbox.has_work() || outbox.broken.is_some();
        drop(outbox);
        if has_work {
            self.work.notify_one();
        }
    }

    /// Writes these frames, as far as the socket takes them.
    fn write_at_once(&self, mut writer: LinkWriter, batch: &Batch) {
        batch.iter().for_each(|(kind, payload)| writer.add(*kind, payload));
        let written = writer.socket.write_at_once(&writer.bytes);
        let mut outbox = self.outbox.lock();
        if writer.connection != outbox.connections {
            // The connection was replaced meanwhile, and the new one repeats these frames.
            return;
        }
        match written {
            Ok(written) => drop(writer.bytes.drain(..written)),
            Err(error) => {
                outbox.is_closed = true;
                outbox.broken = Some(error.into());
            }
        }
        outbox.return_writer(writer);
        self.wake_task(outbox);
    }

    /// Stops accepting frames. Queued frames are still written.
    fn close(&self) {
        let mut outbox = self.outbox.lock();
        outbox.is_closed = true;
        self.wake_task(outbox);
    }

    /// Writes the bytes that senders left to the link's task, until the link closes.
    async fn write_rest(&self) -> LinkEnd {
        loop {
            let next = {
                let mut outbox = self.outbox.lock();
                if let Some(end) = outbox.broken.take() {
                    return end;
                }
                outbox.writer_for_task()
            };
            let Some((mut writer, batch)) = next else {
                self.work.notified().await;
                continue;
            };
            let is_end = writer.bytes.is_empty() && batch.is_empty();
            let written =
                if is_end { writer.socket.stream().shutdown().await } else { writer.write(batch).await };
            match written {
                Ok(()) if is_end => return LinkEnd::Stopped,
                Ok(()) => self.outbox.lock().return_writer(writer),
                Err(error) => return error.into(),
            }
        }
    }

    /// Handles the receiver's replies until the connection ends.
    async fn read_replies(&self, mut stream: impl AsyncRead + Unpin, mac: Option<Mac>) -> LinkEnd {
        let mut replies = FrameReader::new(ACKNOWLEDGED.len());
        replies.expect(mac);
        loop {
            let reply = replies.read(&mut stream).await;
            let mut outbox = self.outbox.lock();
            match reply.as_deref() {
                Ok(BUSY) => {}
                Ok(ACKNOWLEDGED) if outbox.queue.acknowledge() => {}
                _ if outbox.is_closed => return outbox.broken.take().unwrap_or(LinkEnd::Stopped),
                _ => return reply.map_or_else(LinkEnd::from, |_| LinkEnd::UnexpectedData),
            }
            self.record_reply(&mut outbox);
            self.wake_task(outbox);
        }
    }

    fn record_reply(&self, outbox: &mut Outbox) {
        if outbox.checks.replied() {
            self.is_stalled.send_replace(false);
            self.deadline_changed.notify_one();
        }
    }

    /// Requests an acknowledgement, and counts it as missing until it arrives.
    fn check(&self, outbox: &mut Outbox, now: Instant) {
        outbox.queue.request_acknowledgement();
        outbox.checks.checked(outbox.queue.awaits_acknowledgement(), now);
        if outbox.checks.is_stalled() {
            self.is_stalled.send_replace(true);
        }
    }

    /// Performs the checks that no sender performs.
    async fn check_replies(&self) -> LinkEnd {
        loop {
            let Some(deadline) = self.outbox.lock().checks.deadline() else {
                self.deadline_changed.notified().await;
                continue;
            };
            let _ = timeout_at(deadline, self.deadline_changed.notified()).await;
            let (mut outbox, now) = (self.outbox.lock(), Instant::now());
            if outbox.checks.deadline() > Some(now) {
                continue;
            }
            self.check(&mut outbox, now);
            if outbox.queue.queued() == 0 && !outbox.queue.awaits_acknowledgement() {
                outbox.checks.stop();
            }
            if outbox.is_closed && outbox.queue.queued() == 0 && outbox.checks.is_stalled() {
                return outbox.broken.take().unwrap_or(LinkEnd::Stopped);
            }
            self.wake_task(outbox);
        }
    }
}

impl From<ReadError> for LinkEnd {
    fn from(error: ReadError) -> LinkEnd {
        match error {
            ReadError::Closed | ReadError::Cut => LinkEnd::Closed,
            // The peer closed its socket with unread frames.
            ReadError::Io(error) if error.kind() == io::ErrorKind::ConnectionReset => LinkEnd::Closed,
            ReadError::Io(error) => LinkEnd::Io(error),
            ReadError::Bad(_) | ReadError::Link(_) => LinkEnd::UnexpectedData,
        }
    }
}

impl Outbox {
    /// Takes the writer and the next frames if a sending thread can write them itself.
    fn writer_for_sender(&mut self) -> Option<(LinkWriter, Batch)> {
        let is_short = self.queue.is_ready() && self.queue.queued() <= AT_ONCE_BYTES;
        let writer = self
            .writer
            .take_if(|writer| is_short && writer.bytes.is_empty() && writer.socket.writes_at_once())?;
        Some((writer, self.queue.take()))
    }

    /// Takes the writer and the next frames if the task has work. If both are empty, the link must be shut down.
    fn writer_for_task(&mut self) -> Option<(LinkWriter, Batch)> {
        if self.is_closed {
            // A reply to a closed socket would reset the connection and discard its unsent bytes, so the link ends only
            // when all are acknowledged.
            self.queue.request_acknowledgement();
        }
        let has_work = self.has_work();
        Some((self.writer.take_if(|_| has_work)?, self.queue.take()))
    }

    fn has_work(&self) -> bool {
        let is_ending = self.is_closed && !self.queue.awaits_acknowledgement();
        self.writer
            .as_ref()
            .is_some_and(|writer| !writer.bytes.is_empty() || self.queue.is_ready() || is_ending)
    }

    fn return_writer(&mut self, writer: LinkWriter) {
        if writer.bytes.is_empty() {
            self.queue.written();
        }
        self.writer = Some(writer);
    }
}

impl LinkWriter {
    fn add(&mut self, kind: u8, payload: &[u8]) {
        self.bytes.extend_from_slice(&header_of_kind(kind, payload));
        self.bytes.extend_from_slice(payload);
        if let Some(mac) = &mut self.mac {
            self.bytes.extend_from_slice(&mac.next_of_kind(kind, payload));
        }
    }

    /// Writes the buffer and these frames, coalescing the short ones. Nothing stays in the buffer of TLS.
    async fn write(&mut self, batch: Batch) -> io::Result<()> {
        for (kind, payload) in batch {
            if payload.len() <= GATHER_BYTES {
                self.add(kind, &payload);
                continue;
            }
            self.bytes.extend_from_slice(&header_of_kind(kind, &payload));
            let mac = self.mac.as_mut().map(|mac| mac.next_of_kind(kind, &payload));
            let mut all = Buf::chain(&self.bytes[..], payload).chain(mac.as_slice().as_flattened());
            AsyncWriteExt::write_all_buf(&mut self.socket.stream(), &mut all).await?;
            self.bytes.clear();
        }
        self.socket.stream().write_all(&self.bytes).await?;
        self.bytes.clear();
        self.socket.stream().flush().await
    }
}

impl LinkQueue {
    /// Closes the link without writing the queued frames.
    pub fn close(&mut self) {
        let mut by_node = self.links.by_node.lock();
        // The entry may be gone already, or be another link's.
        if by_node.get(&self.node_id).is_some_and(|link| Arc::ptr_eq(link, &self.link)) {
            by_node.remove(&self.node_id);
        }
        drop(by_node);
        let mut outbox = self.link.outbox.lock();
        outbox.is_closed = true;
        // Close the socket now, so that the peer notices before this server has handled the event.
        outbox.writer = None;
    }

    /// Sends on this connection until the link closes. `macs` are for this server's frames and for the replies. If the
    /// future is dropped, another call continues the link on another connection.
    pub async fn run(
        &self,
        (reader, socket): (impl AsyncRead + Unpin, Writer),
        [mac, theirs]: [Option<Mac>; 2],
    ) -> LinkEnd {
        {
            let mut outbox = self.link.outbox.lock();
            if outbox.connections > 0 {
                outbox.queue.rewind();
            }
            outbox.connections += 1;
            outbox.writer =
                Some(LinkWriter { socket, mac, bytes: Vec::new(), connection: outbox.connections });
            self.link.record_reply(&mut outbox);
        }
        tokio::select! {
            biased;
            () = self.link.overflow.notified() => LinkEnd::Overflow,
            end = self.link.read_replies(reader, theirs) => end,
            end = self.link.check_replies() => end,
            end = self.link.write_rest() => end,
        }
    }

    /// Runs `work` whenever the connection stalls, and cancels it when the connection recovers, until it completes.
    pub async fn while_stalled<T>(&self, work: impl AsyncFn() -> T) -> T {
        let mut is_stalled = self.link.is_stalled.subscribe();
        loop {
            // Waiting cannot fail, because the link owns the sender.
            drop(is_stalled.wait_for(|&is_stalled| is_stalled).await);
            tokio::select! {
                biased;
                _ = is_stalled.wait_for(|&is_stalled| !is_stalled) => {}
                done = work() => return done,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::net::Ipv4Addr;
    use std::pin::pin;

    use ostler_platform::testing::TEST_TIMEOUT;
    use tokio::io::{AsyncWrite, DuplexStream, ReadHalf};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::task::yield_now;
    use tokio::time::timeout;

    use super::super::frame::{FRAME_HEADER, write_frame};
    use super::super::link_frame::{CONTROL, Control};
    use super::super::proof::mac_for_tests;
    use super::super::socket::Stream;
    use super::*;

    const NODE: u64 = 7;

    fn open(queue_bytes: usize) -> (Arc<Links>, LinkQueue) {
        let links = Arc::new(Links::new(queue_bytes));
        let queue = links.open(NODE);
        (links, queue)
    }

    fn frame(len: usize) -> Vec<Bytes> {
        vec![vec![1; len].into()]
    }

    /// Returns halves that only the task can write to, as with TLS.
    fn halves(stream: DuplexStream) -> (ReadHalf<DuplexStream>, Writer) {
        let (reader, writer) = tokio::io::split(stream);
        (reader, Writer::Task(Box::new(writer)))
    }

    async fn connection() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let ours = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (ours, listener.accept().await.unwrap().0)
    }

    /// The other end of a link whose messages are all urgent.
    struct Receiver<S> {
        stream: S,
        frames: FrameReader,
    }

    impl<S: AsyncRead + AsyncWrite + Unpin> Receiver<S> {
        fn new(stream: S, mac: Option<Mac>) -> Receiver<S> {
            let mut frames = FrameReader::new(MAX_FRAME_BYTES);
            frames.accept_kinds();
            frames.expect(mac);
            Receiver { stream, frames }
        }

        /// Returns the next message, or `None` at the end of the connection. Acknowledges the requests before it.
        async fn next(&mut self) -> Option<Bytes> {
            loop {
                match self.frames.next_with_kind().unwrap() {
                    Some((CONTROL, control)) if control == Control::Request.encode() => {
                        write_frame(&mut self.stream, &mut None, ACKNOWLEDGED).await.unwrap();
                    }
                    Some((CONTROL, _)) => {}
                    Some((_, message)) => return Some(message),
                    None => self.frames.fill(&mut self.stream).await.ok()?,
                }
            }
        }
    }

    /// Runs the link's task until it blocks.
    async fn run_until_blocked(task: &mut (impl Future<Output = LinkEnd> + Unpin)) {
        tokio::select! {
            biased;
            end = task => panic!("{end}"),
            () = yield_now() => {}
        }
    }

    #[test]
    fn the_bound_is_of_bytes_with_their_headers_and_an_empty_queue_takes_anything() {
        let (links, _queue) = open(1000);
        assert_eq!(links.send(8, None, frame(1), Delivery::MayDrop), Sent::NoLink);
        assert_eq!(links.send(NODE, None, frame(992), Delivery::MayDrop), Sent::Queued);
        assert_eq!(links.queued(NODE), 1000);
        assert_eq!(links.send(NODE, None, frame(1), Delivery::MayDrop), Sent::Full);
        assert_eq!(links.queued(NODE), 1000);
        let (links, _queue) = open(1000);
        assert_eq!(
            [1, 983].map(|len| links.send(NODE, None, frame(len), Delivery::MayDrop)),
            [Sent::Queued; 2]
        );
        let (links, _queue) = open(1000);
        assert_eq!(links.send(NODE, None, frame(5000), Delivery::MayDrop), Sent::Queued);
        assert_eq!(links.send(NODE, None, frame(1), Delivery::MayDrop), Sent::Full);
    }

    #[test]
    fn a_queue_that_is_replaced_does_not_close_its_successor() {
        let (links, mut first) = open(1000);
        let mut second = links.open(NODE);
        first.close();
        assert_eq!(links.send(NODE, None, frame(1), Delivery::MayDrop), Sent::Queued);
        second.close();
        assert_eq!(links.send(NODE, None, frame(1), Delivery::MayDrop), Sent::NoLink);
    }

    #[test]
    fn frames_for_a_lost_link_are_not_sent_on_the_next_one() {
        let (links, first) = open(1000);
        assert_eq!(links.send(NODE, Some(first.number), frame(1), Delivery::OrBreak), Sent::Queued);
        let second = links.open(NODE);
        assert_eq!(links.send(NODE, Some(first.number), frame(1), Delivery::OrBreak), Sent::NoLink);
        assert_eq!(links.send(NODE, Some(second.number), frame(1), Delivery::OrBreak), Sent::Queued);
    }

    #[tokio::test]
    async fn a_gap_is_no_orderly_end_even_if_all_before_it_was_written() {
        let (links, queue) = open(1000);
        assert_eq!(links.send(NODE, None, frame(900), Delivery::OrBreak), Sent::Queued);
        assert_eq!(links.send(NODE, None, frame(900), Delivery::OrBreak), Sent::Full);
        assert_eq!(links.send(NODE, None, frame(1), Delivery::MayDrop), Sent::NoLink);
        // The task was writing, and found the queue closed before it saw the overflow.
        queue.link.overflow.notified().await;
        let (ours, _theirs) = tokio::io::duplex(1 << 20);
        assert!(matches!(queue.run(halves(ours), [None, None]).await, LinkEnd::Overflow));
    }

    #[tokio::test]
    async fn a_closed_queue_is_written_to_its_end() {
        let (links, queue) = open(1 << 20);
        let lengths = [1, GATHER_BYTES, GATHER_BYTES + 1, 300_000, 5];
        for len in lengths {
            assert_eq!(links.send(NODE, None, frame(len), Delivery::MayDrop), Sent::Queued);
        }
        links.close();
        let (ours, theirs) = tokio::io::duplex(1 << 20);
        let (mut receiver, mut received) = (Receiver::new(theirs, None), Vec::new());
        let reads = async {
            while let Some(message) = receiver.next().await {
                received.push(message.len());
            }
        };
        let (end, ()) = tokio::join!(queue.run(halves(ours), [None, None]), reads);
        assert!(matches!(end, LinkEnd::Stopped));
        assert_eq!(received, lengths);
        assert_eq!(queue.link.outbox.lock().queue.queued(), 0);
    }

    #[tokio::test]
    async fn senders_write_themselves_until_the_socket_is_full_and_again_when_it_is_not() {
        let (links, queue) = open(1 << 30);
        let (ours, theirs) = connection().await;
        let mut task = pin!(queue.run(Stream::Plain(ours).split(), [Some(mac_for_tests()), None]));
        run_until_blocked(&mut task).await;
        let sent = Cell::new(0_u32);
        // Returns the number of bytes that the sender left unwritten.
        let send = |len| {
            let number = Bytes::copy_from_slice(&sent.replace(sent.get() + 1).to_le_bytes());
            let frames = vec![number, vec![1; len].into()];
            assert_eq!(links.send(NODE, None, frames, Delivery::OrBreak), Sent::Queued);
            links.queued(NODE)
        };
        let mut receiver = Receiver::new(theirs, Some(mac_for_tests()));
        for _ in 0..2 {
            let first = sent.get();
            while send(1) > 0 {
                run_until_blocked(&mut task).await;
            }
            while send(GATHER_BYTES) == 0 {}
            let left = send(1);
            assert_eq!(send(AT_ONCE_BYTES), left + 4 + AT_ONCE_BYTES + 2 * FRAME_HEADER);
            let reads = async {
                for expected in first..sent.get() {
                    assert_eq!(receiver.next().await.unwrap(), expected.to_le_bytes()[..]);
                    receiver.next().await.unwrap();
                }
            };
            tokio::select! {
                end = &mut task => panic!("{end}"),
                () = reads => {}
            }
        }
        // Long frames are left to the task.
        assert!(send(AT_ONCE_BYTES) > 0);
        while links.queued(NODE) > 0 {
            run_until_blocked(&mut task).await;
        }
    }

    #[tokio::test]
    async fn a_sender_that_cannot_write_ends_the_link() {
        let (links, queue) = open(1000);
        let (ours, theirs) = connection().await;
        let (_, writer) = Stream::Plain(ours).split();
        // The reader does not notice that the peer has closed the connection.
        let (silent, _other) = tokio::io::duplex(1);
        let mut task = pin!(queue.run((silent, writer), [None, None]));
        run_until_blocked(&mut task).await;
        drop(theirs);
        while links.send(NODE, None, frame(1), Delivery::MayDrop) == Sent::Queued {}
        assert_eq!(links.send(NODE, None, frame(1), Delivery::OrBreak), Sent::NoLink);
        assert!(matches!(task.await, LinkEnd::Io(_)));
    }

    #[tokio::test]
    async fn the_task_writes_what_a_sender_has_left_although_nothing_comes_after_it() {
        let (links, queue) = open(1 << 30);
        let ((ours, theirs), mut sent) = (connection().await, 1);
        let mut task = pin!(queue.run(Stream::Plain(ours).split(), [None, None]));
        // Senders write only to a socket that is known to take bytes.
        links.send(NODE, None, frame(GATHER_BYTES), Delivery::MayDrop);
        while links.queued(NODE) > 0 {
            run_until_blocked(&mut task).await;
        }
        while links.queued(NODE) == 0 {
            run_until_blocked(&mut task).await;
            links.send(NODE, None, frame(GATHER_BYTES), Delivery::MayDrop);
            sent += 1;
        }
        let mut receiver = Receiver::new(theirs, None);
        let reads = async {
            for _ in 0..sent {
                assert_eq!(receiver.next().await.unwrap().len(), GATHER_BYTES);
            }
        };
        tokio::select! {
            end = task => panic!("{end}"),
            read = timeout(TEST_TIMEOUT, reads) => read.unwrap(),
        };
    }

    #[tokio::test]
    async fn a_link_keeps_nothing_back_and_ends_when_another_takes_its_place() {
        let ((links, queue), (ours, theirs)) = (open(1000), tokio::io::duplex(1000));
        let (reader, writer) = tokio::io::split(ours);
        let mut task = pin!(
            queue.run((reader, Writer::Task(Box::new(tokio::io::BufWriter::new(writer)))), [None, None])
        );
        links.send(NODE, None, frame(1), Delivery::MayDrop);
        run_until_blocked(&mut task).await;
        let mut receiver = Receiver::new(theirs, None);
        assert_eq!(timeout(TEST_TIMEOUT, receiver.next()).await.unwrap(), frame(1).pop());
        let _next = links.open(NODE);
        let ended = timeout(TEST_TIMEOUT, async { tokio::join!(task, receiver.next()) }).await;
        assert!(matches!(ended, Ok((LinkEnd::Stopped, None))));
    }
}
