//! TCP and TLS streams between servers. The layers above work on either.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use ostler_tls::Side;
use ostler_tls::rustls::pki_types::CertificateDer;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::tcp::OwnedWriteHalf;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsStream;

use crate::PeerAddress;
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
    /// Path of the trust store, for error messages.
    pub trust_store: Arc<str>,
}

impl Encrypted {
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
                let Encrypted { stream, side, trust_store } = &mut **encrypted;
                match Pin::new(stream).poll_read(context, into) {
                    // A crashed process sends no close_notify. The framing detects truncation.
                    Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                        Poll::Ready(Ok(()))
                    }
                    read => read.map_err(|error| explain_io_error(error, *side, trust_store)),
                }
            }
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Stream::Plain(stream) => Pin::new(stream).poll_write(context, bytes),
            Stream::Tls(encrypted) => Pin::new(&mut encrypted.stream).poll_write(context, bytes),
        }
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
/// Timeout for a DNS lookup, which delays only the link to that server.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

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
    let stream = match timeout(limit, TcpStream::connect(address)).await {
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

/// Resolves a host name.
pub async fn resolve_host(address: &PeerAddress) -> io::Result<Vec<SocketAddr>> {
    match timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((address.host.as_str(), address.port))).await {
        Ok(found) => Ok(found?.collect()),
        Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "DNS lookup timed out")),
    }
}

/// Extends the TCP timeout for a peer that may block on its disk.
#[cfg(target_os = "linux")]
pub(crate) fn extend_timeout(stream: &Stream) -> io::Result<()> {
    let stream = match stream {
        Stream::Plain(stream) => stream,
        Stream::Tls(encrypted) => encrypted.stream.get_ref().0,
    };
    SockRef::from(stream).set_tcp_user_timeout(Some(EXTENDED_TCP_TIMEOUT))
}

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
