//! Tracks the activity of a connection, to decide when it times out or is evicted.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;
use tokio::time::Instant;

pub(super) struct Activity {
    began: Instant,
    /// Time of the last I/O or handler state change, in milliseconds since `began`.
    last_ms: AtomicU64,
    /// Set while the client waits for a handler.
    is_busy: AtomicBool,
    evicted: Notify,
}

impl Default for Activity {
    fn default() -> Self {
        Activity {
            began: Instant::now(),
            last_ms: AtomicU64::new(0),
            is_busy: AtomicBool::new(false),
            evicted: Notify::new(),
        }
    }
}

impl Activity {
    fn touch(&self) {
        self.last_ms.store(self.began.elapsed().as_millis() as u64, Ordering::Relaxed);
    }

    /// Returns the time spent waiting for the client without any I/O, or `None` while a handler is running.
    pub(super) fn idle_time(&self) -> Option<Duration> {
        let last = Duration::from_millis(self.last_ms.load(Ordering::Relaxed));
        (!self.is_busy.load(Ordering::Relaxed)).then(|| self.began.elapsed().saturating_sub(last))
    }

    /// Marks a handler as running until the guard is dropped.
    pub(super) fn work(self: &Arc<Self>) -> impl Drop + use<> {
        BusyGuard::new(self, true)
    }

    /// Marks the handler as waiting for the client until the guard is dropped.
    pub(super) fn wait_for_client(self: &Arc<Self>) -> impl Drop + use<> {
        BusyGuard::new(self, false)
    }

    /// Requests that the connection be closed.
    pub(super) fn evict(&self) {
        self.evicted.notify_one();
    }

    /// Completes when the connection must close: it has been idle for `timeout`, or it was evicted.
    pub(super) async fn wait_for_close(&self, timeout: Duration) {
        tokio::select! {
            () = self.evicted.notified() => {}
            () = self.wait_for_idle(timeout) => {}
        }
    }

    async fn wait_for_idle(&self, timeout: Duration) {
        loop {
            let left = timeout.saturating_sub(self.idle_time().unwrap_or_default());
            if left.is_zero() {
                return;
            }
            tokio::time::sleep(left).await;
        }
    }
}

/// Marks the connection as busy or as waiting for the client, and sets the opposite state when dropped.
struct BusyGuard {
    activity: Arc<Activity>,
    is_busy: bool,
}

impl BusyGuard {
    fn new(activity: &Arc<Activity>, is_busy: bool) -> BusyGuard {
        activity.touch();
        activity.is_busy.store(is_busy, Ordering::Relaxed);
        BusyGuard { activity: activity.clone(), is_busy }
    }
}

impl Drop for BusyGuard {
    fn drop(&mut self) {
        self.activity.touch();
        self.activity.is_busy.store(!self.is_busy, Ordering::Relaxed);
    }
}

/// A stream that records its I/O in an [`Activity`].
pub(super) struct TrackedStream<S> {
    pub(super) stream: S,
    pub(super) activity: Arc<Activity>,
}

impl<S> TrackedStream<S> {
    fn sent(&self, sent: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(1..)) = sent {
            self.activity.touch();
        }
        sent
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for TrackedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        if buffer.filled().len() > before {
            self.activity.touch();
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for TrackedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let sent = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.sent(sent)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let sent = Pin::new(&mut self.stream).poll_write_vectored(context, parts);
        self.sent(sent)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
