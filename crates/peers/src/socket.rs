//! TCP and TLS streams between servers. The layers above work on either.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use ostler_platform::tls::{Keys, PeerCertificate};
use ostler_tls::Side;
use ostler_tls::rustls::pki_types::CertificateDer;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::tcp::OwnedWriteHalf;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{MissedTickBehavior, interval_at, timeout};
use tokio_rustls::TlsStream;

use crate::tls_error::explain_io_error;

/// A connection to another server.
pub(crate) enum Stream {
    Plain(TcpStream),
    Tls(Box<Encrypted>),
}

/// A TLS connection whose handshake is complete.
pub struct Encrypted {
    pub stream: TlsStream<TcpStream>,
    /// This server's role in the handshake.
    pub side: Side,
    keys: Arc<Keys>,
    presented: Option<Arc<PeerCertificate>>,
}

impl Encrypted {
    pub(crate) fn new(
        stream: TlsStream<TcpStream>,
        side: Side,
        keys: Arc<Keys>,
        peer: SocketAddr,
    ) -> Encrypted {
        Encrypted {
            presented: keys.register(stream.get_ref().1.peer_certificates(), peer),
            stream,
            side,
            keys,
        }
    }

    /// Returns the stream for a read or a write.
    fn unless_revoked(&mut self) -> io::Result<Pin<&mut TlsStream<TcpStream>>> {
        match self.presented.as_ref().is_some_and(|certificate| certificate.is_revoked()) {
            true => Err(io::Error::other("the other server's certificate has been revoked")),
            false => Ok(Pin::new(&mut self.stream)),
        }
    }

    /// Returns the peer's end-entity certificate, if it presented one.
    pub(crate) fn certificate(&self) -> Option<&CertificateDer<'static>> {
        self.stream.get_ref().1.peer_certificates()?.first()
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(stream) => Pin::new(stream).poll_read(context, into),
            Stream::Tls(encrypted) => {
                match encrypted.unless_revoked()?.poll_read(context, into) {
                    // A crashed process sends no close_notify. The framing detects truncation.
                    Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                        Poll::Ready(Ok(()))
                    }
                    read => read.map_err(|error| explain_io_error(error, encrypted.side, &encrypted.keys)),
                }
            }
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Stream::Plain(stream) => Pin::new(stream).poll_write(context, bytes),
            Stream::Tls(encrypted) => encrypted.unless_revoked()?.poll_write(context, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Stream::Plain(stream) => Pin::new(stream).poll_write_vectored(context, slices),
            Stream::Tls(encrypted) => encrypted.unless_revoked()?.poll_write_vectored(context, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(stream) => Pin::new(stream).poll_flush(context),
            Stream::Tls(encrypted) => Pin::new(&mut encrypted.stream).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(stream) => Pin::new(stream).poll_shutdown(context),
            Stream::Tls(encrypted) => Pin::new(&mut encrypted.stream).poll_shutdown(context),
        }
    }
}

/// The half of a connection that is written to.
pub enum Writer {
    /// Writable from any thread.
    Plain(OwnedWriteHalf),
    /// Writable only by a task, because a write may block in the middle of a TLS record.
    Task(Box<dyn AsyncWrite + Send + Unpin>),
}

impl Stream {
    /// Splits the stream into its read and write halves.
    pub fn split(self) -> (Box<dyn AsyncRead + Send + Unpin>, Writer) {
        match self {
            Stream::Plain(stream) => {
                let (reader, writer) = stream.into_split();
                (Box::new(reader), Writer::Plain(writer))
            }
            stream => {
                let (reader, writer) = tokio::io::split(stream);
                (Box::new(reader), Writer::Task(Box::new(writer)))
            }
        }
    }
}

impl Writer {
    /// Returns the stream for async writes.
    pub fn stream(&mut self) -> &mut (dyn AsyncWrite + Send + Unpin) {
        match self {
            Writer::Plain(stream) => stream,
            Writer::Task(stream) => &mut **stream,
        }
    }

    /// Whether [`write_at_once`](Self::write_at_once) writes anything.
    pub(crate) fn writes_at_once(&self) -> bool {
        matches!(self, Writer::Plain(_))
    }

    /// Writes without blocking, in one system call. Returns the number of bytes written.
    pub(crate) fn write_at_once(&self, bytes: &[u8]) -> io::Result<usize> {
        let Writer::Plain(stream) = self else { return Ok(0) };
        match stream.try_write(bytes) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
            written => written,
        }
    }
}

/// TCP timeout for unacknowledged bytes and for keepalive on an idle connection. Heartbeats detect a lost leader
/// sooner.
const TCP_TIMEOUT: Duration = Duration::from_secs(5);
/// TCP timeout for connections whose peer may stop reading for a while.
#[cfg(target_os = "linux")]
const EXTENDED_TCP_TIMEOUT: Duration = Duration::from_secs(60);
/// TCP timeout for a link that can continue on another connection, and thus the longest outage that it survives.
#[cfg(target_os = "linux")]
const RESUMABLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Limit for the bytes that the kernel has accepted but not sent: 1 ms at 1 Gbit/s. It matters when a path becomes
/// narrower, until the send window has shrunk.
#[cfg(target_os = "linux")]
const UNSENT_BYTES: u32 = 128 << 10;
/// Interval between overlapping connection attempts. The kernel repeats a lost SYN only after a second.
const CONNECT_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of overlapping attempts to connect to one address.
pub const CONNECT_ATTEMPTS: usize = 4;

/// Waits for the next connection.
pub async fn accept(listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
    loop {
        let (stream, address) = listener.accept().await?;
        // Setting options fails only if the connection is already closed.
        if tune(&stream).is_ok() {
            return Ok((stream, address));
        }
    }
}

/// Connects to `address` within `limit`.
pub async fn connect(address: SocketAddr, limit: Duration) -> io::Result<TcpStream> {
    let stream = match timeout(limit, first_to_finish(|| TcpStream::connect(address))).await {
        Ok(connected) => connected?,
        Err(_) => return Err(io::ErrorKind::TimedOut.into()),
    };
    if stream.local_addr()? == stream.peer_addr()? {
        // No process listens there: the kernel chose the target port as the source port, and TCP allows
        // self-connection.
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    tune(&stream)?;
    Ok(stream)
}

/// Starts an attempt every [`CONNECT_INTERVAL`] until one finishes. The first is never cancelled, because the round trip
/// may be long.
async fn first_to_finish<F: Future>(mut start: impl FnMut() -> F) -> F::Output {
    let mut attempts = VecDeque::from([Box::pin(start())]);
    let mut ticks = interval_at(tokio::time::Instant::now() + CONNECT_INTERVAL, CONNECT_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    poll_fn(|context| {
        loop {
            let finished =
                attempts.iter_mut().map(|attempt| attempt.as_mut().poll(context)).find(Poll::is_ready);
            if let Some(finished) = finished {
                return finished;
            }
            std::task::ready!(ticks.poll_tick(context));
            if attempts.len() == CONNECT_ATTEMPTS {
                attempts.remove(1);
            }
            attempts.push_back(Box::pin(start()));
        }
    })
    .await
}

/// Extends the TCP timeout for a peer that may block on its disk.
#[cfg(target_os = "linux")]
pub(crate) fn extend_timeout(stream: &Stream) -> io::Result<()> {
    socket_of(stream).set_tcp_user_timeout(Some(EXTENDED_TCP_TIMEOUT))
}

/// Sets the options of a link. The link also works where the kernel rejects them.
#[cfg(target_os = "linux")]
pub(crate) fn tune_resumable(stream: &Stream) {
    let socket = socket_of(stream);
    let _ = socket.set_tcp_user_timeout(Some(RESUMABLE_TIMEOUT));
    let _ = socket.set_tcp_notsent_lowat(UNSENT_BYTES);
}

#[cfg(target_os = "linux")]
fn socket_of(stream: &Stream) -> SockRef<'_> {
    SockRef::from(match stream {
        Stream::Plain(stream) => stream,
        Stream::Tls(encrypted) => encrypted.stream.get_ref().0,
    })
}

/// Only Linux has these options.
#[cfg(not(target_os = "linux"))]
pub(crate) fn tune_resumable(_: &Stream) {}

/// Only Linux has a timeout for unacknowledged data.
#[cfg(not(target_os = "linux"))]
pub(crate) fn extend_timeout(_: &Stream) -> io::Result<()> {
    Ok(())
}

fn tune(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    let keepalive = TcpKeepalive::new().with_time(TCP_TIMEOUT / 2).with_interval(Duration::from_secs(1));
    socket.set_tcp_keepalive(&keepalive)?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(TCP_TIMEOUT))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn unanswered_attempts_do_not_delay_later_ones_and_are_bounded() {
        let (sockets, mut started) = (Arc::new(()), 0);
        let open = first_to_finish(|| {
            started += 1;
            let (socket, is_lost) = (Arc::clone(&sockets), started < CONNECT_ATTEMPTS + 2);
            async move {
                if is_lost {
                    std::future::pending::<()>().await;
                }
                Arc::strong_count(&socket) - 1
            }
        });
        assert_eq!(open.await, CONNECT_ATTEMPTS);
    }
}
