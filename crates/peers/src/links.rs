//! The sending ends of all links, shared between the sending threads and the peers' thread.
//!
//! A sending thread writes to the socket itself, because waking another thread costs more than the write. It never
//! blocks: long frames, bytes that the socket does not accept immediately, and all later frames are left to the link's
//! task. Each link has one [`LinkWriter`], and only its holder writes, so frames stay in order and no lock is held during a
//! system call.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use ostler_types::ServerId;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::sync::Notify;

use crate::frame::{FRAME_HEADER, MAX_FRAME_BYTES, frame_header};
use crate::proof::{MAC_BYTES, Mac};
use crate::socket::Writer;

/// Frames up to this size are coalesced into one write; longer ones are written without copying.
const GATHER_BYTES: usize = 32 << 10;
/// Bytes gathered for one write.
const WRITE_BYTES: usize = 256 << 10;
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
    /// Number of snapshots sent to other servers.
    pub snapshots_sent: Arc<AtomicU64>,
}

/// The peer of an outbound link.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LinkedPeer {
    pub address: SocketAddr,
    /// The negotiated protocol version.
    pub version: u16,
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
}

#[derive(Default)]
struct Outbox {
    /// Frames not yet handed to the writer.
    frames: Vec<Bytes>,
    /// Bytes not yet written, headers included.
    queued: usize,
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
    /// Bytes of these frames that [`Outbox::queued`] counts.
    counted: usize,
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
    #[error("the peer sent unexpected data on a one-way connection")]
    UnexpectedData,
    #[error("the send queue overflowed because the peer reads too slowly")]
    Overflow,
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
            snapshots_sent: Arc::default(),
        }
    }

    /// Opens a link to a node that has none. Frames wait until it [runs](LinkQueue::run).
    pub fn open(self: &Arc<Links>, node_id: u64) -> LinkQueue {
        let number = self.opened.fetch_add(1, Ordering::Relaxed) + 1;
        let link =
            Arc::new(Link { number, outbox: Mutex::default(), work: Notify::new(), overflow: Notify::new() });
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
            Some(open) => open.send(frames, delivery, self.queue_bytes),
            None => Sent::NoLink,
        }
    }

    /// Bytes that wait to be written to a node.
    #[cfg(test)]
    pub fn queued(&self, node_id: u64) -> usize {
        self.by_node.lock().get(&node_id).map_or(0, |link| link.outbox.lock().queued)
    }

    /// Stops accepting frames. Queued frames are still written.
    pub fn close(&self) {
        let all = std::mem::take(&mut *self.by_node.lock());
        all.into_values().for_each(|link| link.close());
    }
}

impl Link {
    /// `capacity` is the maximum number of queued bytes.
    fn send(&self, frames: Vec<Bytes>, delivery: Delivery, capacity: usize) -> Sent {
        let bytes: usize = frames.iter().map(|frame| FRAME_HEADER + frame.len()).sum();
        let mut outbox = self.outbox.lock();
        if outbox.is_closed {
            return Sent::NoLink;
        }
        // An empty queue accepts any size, or a frame longer than the limit could never be sent.
        if outbox.queued > 0 && outbox.queued + bytes > capacity {
            if delivery == Delivery::OrBreak {
                // Whatever came after the missing frame would be out of order.
                outbox.is_closed = true;
                outbox.broken = Some(LinkEnd::Overflow);
                drop(outbox);
                self.overflow.notify_one();
            }
            return Sent::Full;
        }
        outbox.queued += bytes;
        if let Some(writer) = outbox.writer_for_sender(bytes) {
            drop(outbox);
            self.write_at_once(writer, &frames);
            return Sent::Queued;
        }
        outbox.frames.extend(frames);
        // The holder of the writer checks the queue before returning it.
        let is_idle = outbox.writer.is_some();
        drop(outbox);
        if is_idle {
            self.work.notify_one();
        }
        Sent::Queued
    }

    /// Writes these frames, as far as the socket takes them.
    fn write_at_once(&self, mut writer: LinkWriter, frames: &[Bytes]) {
        frames.iter().for_each(|frame| writer.add(frame));
        let written = writer.socket.write_at_once(&writer.bytes);
        let mut outbox = self.outbox.lock();
        match written {
            Ok(written) => {
                writer.bytes.drain(..written);
                if writer.bytes.is_empty() {
                    outbox.queued -= std::mem::take(&mut writer.counted);
                }
            }
            Err(error) => {
                outbox.is_closed = true;
                outbox.broken = Some(error.into());
            }
        }
        let is_done = writer.bytes.is_empty() && outbox.frames.is_empty() && !outbox.is_closed;
        outbox.writer = Some(writer);
        drop(outbox);
        if !is_done {
            self.work.notify_one();
        }
    }

    /// Stops accepting frames. Queued frames are still written.
    fn close(&self) {
        self.outbox.lock().is_closed = true;
        self.work.notify_one();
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
            let Some((mut writer, frames)) = next else {
                self.work.notified().await;
                continue;
            };
            let is_end = writer.bytes.is_empty() && frames.is_empty();
            let written = if is_end {
                writer.socket.stream().shutdown().await
            } else {
                self.write(&mut writer, frames).await
            };
            match written {
                Ok(()) if is_end => return LinkEnd::Stopped,
                Ok(()) => self.outbox.lock().writer = Some(writer),
                Err(error) => return error.into(),
            }
        }
    }

    /// Writes all frames, coalescing the short ones.
    async fn write(&self, writer: &mut LinkWriter, frames: Vec<Bytes>) -> io::Result<()> {
        for frame in frames {
            if frame.len() > GATHER_BYTES {
                let mac = writer.begin(&frame);
                writer.socket.stream().write_all(&writer.bytes).await?;
                writer.bytes.clear();
                writer.socket.stream().write_all(&frame).await?;
                writer.end(mac);
                self.flush(writer).await?;
            } else {
                writer.add(&frame);
                if writer.bytes.len() >= WRITE_BYTES {
                    self.flush(writer).await?;
                }
            }
        }
        self.flush(writer).await
    }

    async fn flush(&self, writer: &mut LinkWriter) -> io::Result<()> {
        let stream = writer.socket.stream();
        stream.write_all(&writer.bytes).await?;
        stream.flush().await?;
        writer.bytes.clear();
        self.outbox.lock().queued -= std::mem::take(&mut writer.counted);
        Ok(())
    }
}

impl Outbox {
    /// Takes the writer if a sending thread can write this many bytes itself.
    fn writer_for_sender(&mut self, bytes: usize) -> Option<LinkWriter> {
        let is_next = self.frames.is_empty() && bytes <= AT_ONCE_BYTES;
        self.writer.take_if(|writer| is_next && writer.bytes.is_empty() && writer.socket.writes_at_once())
    }

    /// Takes the writer and the queued frames if the task has work. If both are empty, the link must be shut down.
    fn writer_for_task(&mut self) -> Option<(LinkWriter, Vec<Bytes>)> {
        let is_work = self.is_closed || !self.frames.is_empty();
        let writer = self.writer.take_if(|writer| is_work || !writer.bytes.is_empty())?;
        Some((writer, std::mem::take(&mut self.frames)))
    }
}

impl LinkWriter {
    fn new(socket: Writer, mac: Option<Mac>) -> LinkWriter {
        LinkWriter { socket, mac, bytes: Vec::new(), counted: 0 }
    }

    fn add(&mut self, frame: &Bytes) {
        let mac = self.begin(frame);
        self.bytes.extend_from_slice(frame);
        self.end(mac);
    }

    /// Appends a frame's header and returns its MAC.
    fn begin(&mut self, frame: &Bytes) -> Option<[u8; MAC_BYTES]> {
        self.bytes.extend_from_slice(&frame_header(frame));
        self.counted += FRAME_HEADER + frame.len();
        self.mac.as_mut().map(|mac| mac.next(frame))
    }

    fn end(&mut self, mac: Option<[u8; MAC_BYTES]>) {
        if let Some(mac) = mac {
            self.bytes.extend_from_slice(&mac);
        }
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

    /// Sends on this connection until the link closes. Each frame carries a MAC if `mac` is set.
    pub async fn run(
        &mut self,
        (mut reader, writer): (impl AsyncRead + Unpin, Writer),
        mac: Option<Mac>,
    ) -> LinkEnd {
        self.link.outbox.lock().writer = Some(LinkWriter::new(writer, mac));
        let reads = async {
            match reader.read(&mut [0; 1]).await {
                Ok(0) => LinkEnd::Closed,
                Ok(_) => LinkEnd::UnexpectedData,
                Err(error) => error.into(),
            }
        };
        tokio::select! {
            biased;
            () = self.link.overflow.notified() => LinkEnd::Overflow,
            end = reads => end,
            end = self.link.write_rest() => end,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::net::Ipv4Addr;
    use std::pin::pin;

    use ostler_platform::testing::TEST_TIMEOUT;
    use tokio::io::{DuplexStream, ReadHalf};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::task::yield_now;
    use tokio::time::timeout;

    use super::super::frame::FrameReader;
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
        let (links, mut queue) = open(1000);
        assert_eq!(links.send(NODE, None, frame(900), Delivery::OrBreak), Sent::Queued);
        assert_eq!(links.send(NODE, None, frame(900), Delivery::OrBreak), Sent::Full);
        assert_eq!(links.send(NODE, None, frame(1), Delivery::MayDrop), Sent::NoLink);
        // The task was writing, and found the queue closed before it saw the overflow.
        queue.link.overflow.notified().await;
        let (ours, _theirs) = tokio::io::duplex(1 << 20);
        assert!(matches!(queue.run(halves(ours), None).await, LinkEnd::Overflow));
    }

    #[tokio::test]
    async fn a_closed_queue_is_written_to_its_end() {
        let (links, mut queue) = open(1 << 20);
        for len in [1, GATHER_BYTES, GATHER_BYTES + 1, 300_000, 5] {
            assert_eq!(links.send(NODE, None, frame(len), Delivery::MayDrop), Sent::Queued);
        }
        let queued = links.queued(NODE);
        links.close();
        let (ours, mut theirs) = tokio::io::duplex(1 << 20);
        assert!(matches!(queue.run(halves(ours), None).await, LinkEnd::Stopped));
        let mut written = Vec::new();
        theirs.read_to_end(&mut written).await.unwrap();
        assert_eq!(written.len(), queued);
        assert_eq!(queue.link.outbox.lock().queued, 0);
    }

    #[tokio::test]
    async fn senders_write_themselves_until_the_socket_is_full_and_again_when_it_is_not() {
        let (links, mut queue) = open(1 << 30);
        let (ours, mut theirs) = connection().await;
        let mut task = pin!(queue.run(Stream::Plain(ours).split(), Some(mac_for_tests())));
        run_until_blocked(&mut task).await;
        let sent = Cell::new(0_u32);
        // Returns the number of bytes that the sender left unwritten.
        let send = |len| {
            let number = Bytes::copy_from_slice(&sent.replace(sent.get() + 1).to_le_bytes());
            let frames = vec![number, vec![1; len].into()];
            assert_eq!(links.send(NODE, None, frames, Delivery::OrBreak), Sent::Queued);
            links.queued(NODE)
        };
        let mut reader = FrameReader::new(MAX_FRAME_BYTES);
        reader.expect(Some(mac_for_tests()));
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
                    assert_eq!(reader.read(&mut theirs).await.unwrap(), expected.to_le_bytes()[..]);
                    reader.read(&mut theirs).await.unwrap();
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
        let (links, mut queue) = open(1000);
        let (ours, theirs) = connection().await;
        let (_, writer) = Stream::Plain(ours).split();
        // The reader does not notice that the peer has closed the connection.
        let (silent, _other) = tokio::io::duplex(1);
        let mut task = pin!(queue.run((silent, writer), None));
        run_until_blocked(&mut task).await;
        drop(theirs);
        while links.send(NODE, None, frame(1), Delivery::MayDrop) == Sent::Queued {}
        assert_eq!(links.send(NODE, None, frame(1), Delivery::OrBreak), Sent::NoLink);
        assert!(matches!(task.await, LinkEnd::Io(_)));
    }

    #[tokio::test]
    async fn the_task_writes_what_a_sender_has_left_although_nothing_comes_after_it() {
        let (links, mut queue) = open(1 << 30);
        let ((ours, mut theirs), mut sent) = (connection().await, 1);
        let mut task = pin!(queue.run(Stream::Plain(ours).split(), None));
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
        let mut all = vec![0; sent * (FRAME_HEADER + GATHER_BYTES)];
        tokio::select! {
            end = task => panic!("{end}"),
            read = timeout(TEST_TIMEOUT, theirs.read_exact(&mut all)) => read.unwrap().unwrap(),
        };
    }

    #[tokio::test]
    async fn a_link_keeps_nothing_back_and_ends_when_another_takes_its_place() {
        let ((links, mut queue), (ours, mut theirs)) = (open(1000), tokio::io::duplex(1000));
        let (reader, writer) = tokio::io::split(ours);
        let mut task =
            pin!(queue.run((reader, Writer::Task(Box::new(tokio::io::BufWriter::new(writer)))), None));
        links.send(NODE, None, frame(1), Delivery::MayDrop);
        run_until_blocked(&mut task).await;
        assert_eq!(
            timeout(TEST_TIMEOUT, theirs.read(&mut [0; 100])).await.unwrap().unwrap(),
            FRAME_HEADER + 1
        );
        let _next = links.open(NODE);
        assert!(matches!(timeout(TEST_TIMEOUT, task).await, Ok(LinkEnd::Stopped)));
    }
}
