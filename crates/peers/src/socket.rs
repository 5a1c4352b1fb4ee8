//! Connections between servers: TCP, with TLS or without. Everything above works on any stream.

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
use crate::secure::explained;

/// A connection to another server.
pub(crate) enum Stream {
    Plain(TcpStream),
    Tls(Box<Encrypted>),
}

/// One whose handshake is over.
pub struct Encrypted {
    pub stream: TlsStream<TcpStream>,
    /// What this server was in the handshake.
    pub side: Side,
    /// For messages.
    pub trust_store: Arc<str>,
}

impl Encrypted {
    /// The other server's own certificate, if it has shown one.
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
                    // A process that dies says no goodbye. Whether something is missing, frames tell.
                    Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                        Poll::Ready(Ok(()))
                    }
                    read => read.map_err(|error| explained(error, *side, trust_store)),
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
    /// Any thread can write to it.
    Plain(OwnedWriteHalf),
    /// Only a task can, which may have to wait in the middle of a record.
    Task(Box<dyn AsyncWrite + Send + Unpin>),
}

impl Stream {
    /// Both halves.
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
    /// For tasks.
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

    /// Writes what can be written without waiting, with one system call. Returns how many bytes that were.
    pub(crate) fn write_at_once(&self, bytes: &[u8]) -> io::Result<usize> {
        let Writer::Plain(stream) = self else { return Ok(0) };
        match stream.try_write(bytes) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
            written => written,
        }
    }
}

/// A host that no longer answers is given up after this long: unacknowledged bytes, or silence on an idle
/// connection. (Whether it still leads is decided sooner, by the heartbeats.)
const DEAD_AFTER: Duration = Duration::from_secs(5);
/// The limit for connections whose other end may take nothing for a while.
const PATIENT: Duration = Duration::from_secs(60);
/// Looking up a name may take this long; it holds up only the one server.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Waits for the next connection.
pub async fn accept(listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
    loop {
        let (stream, address) = listener.accept().await?;
        // What cannot be tuned is closed already.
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
        // Nobody listens there, but the port that the kernel chose for us happened to be that one, and TCP allows
        // a connection to itself.
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    tune(&stream)?;
    Ok(stream)
}

/// The addresses that a name stands for now.
pub async fn look_up(address: &PeerAddress) -> io::Result<Vec<SocketAddr>> {
    match timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((address.host.as_str(), address.port))).await {
        Ok(found) => Ok(found?.collect()),
        Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "looking up the name took too long")),
    }
}

/// For a connection whose other end may be busy with its disk for long.
pub(crate) fn be_patient(stream: &Stream) -> io::Result<()> {
    let stream = match stream {
        Stream::Plain(stream) => stream,
        Stream::Tls(encrypted) => encrypted.stream.get_ref().0,
    };
    #[cfg(target_os = "linux")]
    SockRef::from(stream).set_tcp_user_timeout(Some(PATIENT))?;
    Ok(())
}

fn tune(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    let keepalive = TcpKeepalive::new().with_time(DEAD_AFTER / 2).with_interval(Duration::from_secs(1));
    socket.set_tcp_keepalive(&keepalive)?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(DEAD_AFTER))?;
    Ok(())
}
