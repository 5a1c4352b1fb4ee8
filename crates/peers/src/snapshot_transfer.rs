//! Snapshot transfer between servers. The receiver pulls the file in chunks and resumes after a broken connection.
//!
//! ```text
//! request  0  version    u8   1
//!          1  index      u64
//!          9  term       u64
//!         17  file_bytes u64
//!         25  digest     u128
//!         41  offset     u64  of the first byte wanted
//! chunk    0  kind       u8   1
//!          1  offset     u64
//!          9  bytes of the file
//! missing  0  kind       u8   2: there is no such snapshot (any more)
//! ack      0  kind       u8   1: the reply to each chunk
//! ```
//! Each message is one frame, with a MAC on authenticated connections. Integers are little-endian. The file's contents
//! are verified when it is adopted.

use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use ostler_platform::bandwidth_limit::BandwidthLimit;
use ostler_storage::{
    DiskError, IncomingSnapshot, SnapshotError, SnapshotFile, SnapshotStore, SnapshotTicket,
};
use ostler_types::ServerId;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, sleep_until, timeout};

use crate::dialer::connect_like_link;
use crate::frame::{FrameReader, ReadError, write_frame};
use crate::hello::Purpose;
use crate::link_frame::ACKNOWLEDGED;
use crate::proof::Mac;
use crate::shared::{Shared, Subject};
use crate::window::{MAX_WINDOW_BYTES, Window};
use crate::{FetchError, PeerEvent, PeerTarget};

const REQUEST_BYTES: usize = 49;
/// Maximum chunk size. Chunks are smaller at low rates.
const CHUNK_BYTES: u64 = 256 << 10;
const CHUNK_HEADER: usize = 9;
/// Maximum number of received chunks queued for the disk.
const CHUNKS_WAITING: usize = 16;
/// Timeout for a transfer that makes no progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of consecutive attempts without progress after which a fetch fails.
const MAX_ATTEMPTS: u32 = 10;
/// Delay after the first attempt without progress. Grows linearly.
const PAUSE: Duration = Duration::from_millis(50);
/// Bytes between two reports of progress.
const PROGRESS_BYTES: u64 = 16 << 20;

/// A request to fetch a snapshot from a server.
pub(crate) struct Fetch {
    pub server_id: ServerId,
    pub node_id: u64,
    pub ticket: SnapshotTicket,
    pub file: IncomingSnapshot,
}

/// Why one attempt ended before the end of the file.
enum AttemptError {
    /// The next attempt may get further.
    Retry(String),
    Failed(FetchError),
    /// Writing failed. The writer thread returns the error.
    Disk,
}

/// Returns the chunk size: a tenth of a second at the configured rate, but at least 4 KiB.
fn chunk_bytes(pace: &BandwidthLimit) -> u64 {
    pace.bytes_per_second().map_or(CHUNK_BYTES, |rate| (rate.get() / 10).clamp(4 << 10, CHUNK_BYTES))
}

fn encode_request(ticket: &SnapshotTicket, offset: u64) -> Vec<u8> {
    let mut out = Vec::with_capacity(REQUEST_BYTES);
    out.push(1);
    for word in [ticket.index, ticket.term, ticket.file_bytes] {
        out.extend_from_slice(&word.to_le_bytes());
    }
    out.extend_from_slice(&ticket.digest.to_le_bytes());
    out.extend_from_slice(&offset.to_le_bytes());
    out
}

fn decode_request(mut bytes: &[u8]) -> Option<(SnapshotTicket, u64)> {
    if bytes.len() < REQUEST_BYTES || bytes.get_u8() != 1 {
        return None;
    }
    let [index, term, file_bytes] = std::array::from_fn(|_| bytes.get_u64_le());
    let digest = bytes.get_u128_le();
    Some((SnapshotTicket { index, term, file_bytes, digest }, bytes.get_u64_le()))
}

/// Serves one snapshot request on an accepted connection.
pub async fn serve<S>(
    shared: &Shared,
    stream: &mut S,
    frames: &mut FrameReader,
    mut mac: Option<Mac>,
    to: ServerId,
) where
    S: AsyncRead + AsyncWrite + Unpin,
{
    frames.limit_to(1 << 10);
    let request = match timeout(STALL_TIMEOUT, frames.read(stream)).await {
        Ok(Ok(request)) => request,
        // The peer cancelled the request.
        _ => return,
    };
    let Some((ticket, offset)) = decode_request(&request) else {
        if shared.should_log(Subject::Snapshot(to), "request") {
            tracing::warn!(
                server = to.get(),
                "received a snapshot request that this release does not support"
            );
        }
        return;
    };
    match open(shared, ticket).await {
        Ok(Some(file)) => {
            tracing::info!(
                server = to.get(),
                index = ticket.index,
                bytes = ticket.file_bytes,
                offset,
                "sending a snapshot"
            );
            let (reader, mut writer) = tokio::io::split(stream);
            let window = watch::Sender::new(Window::new(MAX_WINDOW_BYTES));
            let mut acks = pin!(read_acknowledgements(reader, frames, &window));
            let sent = tokio::select! {
                biased;
                sent = send_file(shared, &mut writer, &mut mac, &window, Arc::new(file), ticket.file_bytes, offset) => sent,
                cause = &mut acks => Err(cause),
            };
            match sent {
                Ok(()) => {
                    shared.links.snapshots_sent.fetch_add(1, Ordering::Relaxed);
                    tracing::info!(server = to.get(), index = ticket.index, "snapshot sent");
                    // An acknowledgement to a closed socket would reset the connection and discard the last chunks.
                    let _ = timeout(STALL_TIMEOUT, acks).await;
                }
                Err(cause) => {
                    tracing::info!(
                        server = to.get(),
                        index = ticket.index,
                        "snapshot transfer interrupted: {cause}"
                    )
                }
            }
        }
        Ok(None) => {
            tracing::info!(
                server = to.get(),
                index = ticket.index,
                "a server requested a snapshot that does not exist"
            );
            // If the reply is lost, the peer retries.
            let _ = write_frame(stream, &mut mac, &[2]).await;
        }
        Err(error) => {
            if shared.should_log(Subject::Snapshot(to), &error.to_string()) {
                tracing::error!(server = to.get(), "cannot send a snapshot: {error}");
            }
            let _ = write_frame(stream, &mut mac, &[2]).await;
        }
    }
}

async fn open(shared: &Shared, ticket: SnapshotTicket) -> Result<Option<SnapshotFile>, SnapshotError> {
    let Some(store) = shared.snapshots.borrow().clone() else { return Ok(None) };
    let open = move |store: SnapshotStore| store.open_file(&ticket);
    spawn_blocking(move || open(store)).await.unwrap_or(Ok(None))
}

/// Opens the window as chunks are acknowledged. Returns the reason for the end of the connection.
async fn read_acknowledgements(
    mut stream: impl AsyncRead + Unpin,
    frames: &mut FrameReader,
    window: &watch::Sender<Window>,
) -> String {
    loop {
        match frames.read(&mut stream).await.as_deref() {
            Ok(ACKNOWLEDGED) => window.send_modify(|window| window.acknowledged(Instant::now())),
            Ok(_) => return "the peer sent an invalid acknowledgement".to_owned(),
            Err(error) => return error.to_string(),
        }
    }
}

async fn send_file(
    shared: &Shared,
    stream: &mut (impl AsyncWrite + Unpin),
    mac: &mut Option<Mac>,
    window: &watch::Sender<Window>,
    file: Arc<SnapshotFile>,
    file_bytes: u64,
    mut offset: u64,
) -> Result<(), String> {
    let broken = |error: std::io::Error| error.to_string();
    let chunk_bytes = chunk_bytes(&shared.pace.borrow());
    while offset < file_bytes {
        if timeout(STALL_TIMEOUT, window.subscribe().wait_for(Window::is_open)).await.is_err() {
            return Err("no acknowledgement for 30 seconds".to_owned());
        }
        let bytes = chunk_bytes.min(file_bytes - offset).min(window.borrow().piece_bytes() as u64);
        let at = shared.pace.borrow_mut().reserve(bytes, Instant::now());
        sleep_until(at.into()).await;
        let from = Arc::clone(&file);
        let read = spawn_blocking(move || {
            let mut chunk = vec![0; CHUNK_HEADER + bytes as usize];
            chunk[0] = 1;
            chunk[1..CHUNK_HEADER].copy_from_slice(&offset.to_le_bytes());
            from.read_at(&mut chunk[CHUNK_HEADER..], offset).map(|n| (chunk, n as u64))
        });
        let (chunk, n) = read.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        if n < bytes {
            return Err("the file was truncated".to_owned());
        }
        window.send_modify(|window| {
            window.sent(bytes);
            window.requested(Instant::now());
        });
        timeout(STALL_TIMEOUT, write_frame(stream, mac, &chunk))
            .await
            .map_err(|_| "write timed out after 30 seconds".to_owned())?
            .map_err(broken)?;
        offset += bytes;
    }
    stream.shutdown().await.map_err(broken)
}

/// Fetches one snapshot and emits the result as an event.
pub async fn fetch(shared: Rc<Shared>, target: Option<PeerTarget>, fetch: Fetch) {
    let Fetch { server_id, node_id, ticket, file } = fetch;
    let event = match receive(&shared, target, server_id, node_id, ticket, file).await {
        Ok(file) => PeerEvent::SnapshotFetched { server_id, node_id, ticket, file },
        Err(error) => PeerEvent::SnapshotFailed { server_id, node_id, ticket, error },
    };
    shared.emit(event);
}

async fn receive(
    shared: &Rc<Shared>,
    target: Option<PeerTarget>,
    server_id: ServerId,
    node_id: u64,
    ticket: SnapshotTicket,
    file: IncomingSnapshot,
) -> Result<IncomingSnapshot, FetchError> {
    let (chunks, waiting) = channel(CHUNKS_WAITING);
    // From here on only that thread touches the file, its removal included.
    let writer = spawn_blocking(move || write(file, waiting));
    let target = target.ok_or(FetchError::NoTarget(server_id))?;
    let mut received = Download { server_id, node_id, ticket, bytes: 0, reported: 0, chunks };
    let mut attempts = 0;
    while received.bytes < ticket.file_bytes {
        let before = received.bytes;
        match pull(shared, &target, &mut received).await {
            Ok(()) => {}
            Err(AttemptError::Disk) => break,
            Err(AttemptError::Failed(error)) => return Err(error),
            Err(AttemptError::Retry(cause)) => {
                attempts = if received.bytes > before { 1 } else { attempts + 1 };
                // Causes that differ only in the size of a chunk are the same problem.
                if shared.should_log(Subject::Snapshot(server_id), &cause.replace(char::is_numeric, "")) {
                    tracing::warn!(
                        server = server_id.get(),
                        received = received.bytes,
                        "snapshot download interrupted, resuming: {cause}"
                    );
                }
                if attempts >= MAX_ATTEMPTS {
                    return Err(FetchError::Broken { attempts, cause });
                }
                sleep(PAUSE * attempts).await;
            }
        }
    }
    drop(received);
    shared.mark_resolved(Subject::Snapshot(server_id));
    match writer.await {
        Ok(written) => Ok(written?),
        Err(_) => Err(FetchError::Ended),
    }
}

/// Writes chunks until there are no more.
fn write(mut file: IncomingSnapshot, mut chunks: Receiver<Bytes>) -> Result<IncomingSnapshot, DiskError> {
    while let Some(chunk) = chunks.blocking_recv() {
        file.push(&chunk)?;
    }
    Ok(file)
}

/// Progress of a snapshot download.
struct Download {
    server_id: ServerId,
    node_id: u64,
    ticket: SnapshotTicket,
    /// Bytes handed to the disk, from the start of the file.
    bytes: u64,
    /// Bytes reported in the last progress event.
    reported: u64,
    chunks: Sender<Bytes>,
}

/// One attempt, on one connection.
async fn pull(shared: &Rc<Shared>, target: &PeerTarget, received: &mut Download) -> Result<(), AttemptError> {
    let again = |error: &dyn std::fmt::Display| AttemptError::Retry(error.to_string());
    let mut connection =
        connect_like_link(shared, target, Purpose::Snapshot).await.map_err(|error| again(&error))?;
    if connection.hello.from.node_id != received.node_id {
        return Err(AttemptError::Failed(FetchError::OtherNode { found: connection.hello.from.node_id }));
    }
    let [mut mac, theirs] = connection.confirm().await.map_err(|error| again(&error))?;
    let (mut stream, mut frames) = (connection.stream, connection.frames);
    frames.expect(theirs);
    write_frame(&mut stream, &mut mac, &encode_request(&received.ticket, received.bytes))
        .await
        .map_err(|error| again(&error))?;
    frames.limit_to(CHUNK_HEADER + CHUNK_BYTES as usize);
    while received.bytes < received.ticket.file_bytes {
        let frame = match timeout(STALL_TIMEOUT, frames.read(&mut stream)).await {
            Ok(Ok(frame)) => frame,
            Ok(Err(error @ ReadError::Bad(_))) => {
                return Err(AttemptError::Retry(format!("data was corrupted in transit: {error}")));
            }
            Ok(Err(error)) => return Err(again(&error)),
            Err(_) => return Err(AttemptError::Retry("read timed out after 30 seconds".to_owned())),
        };
        received.take(shared, frame).await?;
        // Chunks may remain to be read from a broken connection. The read after them reports the error.
        let _ = write_frame(&mut stream, &mut mac, ACKNOWLEDGED).await;
    }
    Ok(())
}

impl Download {
    async fn take(&mut self, shared: &Shared, mut frame: Bytes) -> Result<(), AttemptError> {
        let kind = frame.get_u8();
        if kind == 2 {
            return Err(AttemptError::Failed(FetchError::Missing));
        }
        if kind != 1 || frame.len() <= 8 {
            return Err(AttemptError::Retry("the peer sent an invalid snapshot chunk".to_owned()));
        }
        let offset = frame.get_u64_le();
        let end = offset.saturating_add(frame.len() as u64);
        if offset != self.bytes || end > self.ticket.file_bytes {
            return Err(AttemptError::Retry(
                "the peer sent a snapshot chunk outside the requested range".to_owned(),
            ));
        }
        if self.chunks.send(frame).await.is_err() {
            return Err(AttemptError::Disk);
        }
        self.bytes = end;
        if end - self.reported >= PROGRESS_BYTES {
            self.reported = end;
            shared.emit(PeerEvent::SnapshotProgress {
                server_id: self.server_id,
                node_id: self.node_id,
                ticket: self.ticket,
                received: end,
            });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;

    use proptest::prelude::*;

    use super::*;

    const TICKET: SnapshotTicket = SnapshotTicket { index: 1, term: 2, file_bytes: 3, digest: 4 };

    #[test]
    fn the_bytes_of_version_1() {
        let golden = b"\x01\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\
            \x04\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0";
        assert_eq!(encode_request(&TICKET, 5), golden);
        assert_eq!(decode_request(golden), Some((TICKET, 5)));
    }

    #[test]
    fn chunks_are_small_where_the_rate_is_low() {
        let chunk = |rate| chunk_bytes(&BandwidthLimit::new(NonZeroU64::new(rate)));
        assert_eq!([chunk(1), chunk(1 << 20), chunk(100 << 20)], [4 << 10, (1 << 20) / 10, CHUNK_BYTES]);
    }

    #[tokio::test]
    async fn only_the_next_chunk_is_accepted_and_progress_is_reported() {
        let ((shared, events), (chunks, mut written)) = (super::super::tests::shared(), channel(4));
        let at = 2 * PROGRESS_BYTES - 2;
        let (server_id, ticket) = (2.into(), SnapshotTicket { file_bytes: at + 4, ..TICKET });
        let mut received =
            Download { server_id, node_id: 2, ticket, bytes: at, reported: PROGRESS_BYTES, chunks };
        let chunk = |kind: u8, offset: u64, bytes: &[u8]| {
            Bytes::from([&[kind][..], &offset.to_le_bytes(), bytes].concat())
        };
        for wrong in [chunk(3, at, b"a"), chunk(1, at, b""), chunk(1, at + 1, b"a"), chunk(1, at, b"abcde")] {
            assert!(matches!(received.take(&shared, wrong).await, Err(AttemptError::Retry(_))));
        }
        for (offset, told) in (at..).zip([0, 1, 0]) {
            assert!(received.take(&shared, chunk(1, offset, b"a")).await.is_ok());
            assert_eq!((written.try_recv().unwrap(), events.try_iter().count()), ("a".into(), told));
        }
        drop(written);
        assert!(matches!(received.take(&shared, chunk(1, at + 3, b"a")).await, Err(AttemptError::Disk)));
    }

    proptest! {
        #[test]
        fn hostile_requests_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..80)) {
            if let Some((ticket, offset)) = decode_request(&bytes) {
                prop_assert_eq!(&encode_request(&ticket, offset)[..], &bytes[..REQUEST_BYTES]);
            }
        }
    }
}
