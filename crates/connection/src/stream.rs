//! The transport of a connection: TCP, or TLS over TCP.

use std::io;
use std::task::{Context, Poll, ready};

use tokio::net::TcpStream;

/// A connection to a server. Dropping it closes it.
///
/// Only one task uses a stream, so an implementation needs to store only one waker.
///
/// ```
/// # ostler_doctest::serve(async |servers| {
/// use std::io;
/// use std::task::{Context, Poll};
///
/// use ostler_connection::{Client, ConnectOptions, Stream};
/// use tokio::net::TcpStream;
///
/// /// Prints the outgoing bytes.
/// struct Shown(TcpStream);
///
/// impl Stream for Shown {
///     fn try_read(&self, buffer: &mut Vec<u8>) -> io::Result<usize> {
///         Stream::try_read(&self.0, buffer)
///     }
///
///     fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
///         Stream::try_write(&self.0, bytes).inspect(|&count| println!("{:x?}", &bytes[..count]))
///     }
///
///     fn poll_ready(&self, context: &mut Context<'_>, wants_to_write: bool) -> Poll<()> {
///         self.0.poll_ready(context, wants_to_write)
///     }
/// }
///
/// let shown = Shown(TcpStream::connect(servers).await?);
/// let (client, _events) = Client::over(Box::new(shown), &ConnectOptions::default()).await?;
/// client.exists("/", false).await?;
/// # Ok(()) });
/// ```
pub trait Stream: Send + Sync + 'static {
    /// Appends bytes that have arrived to `buffer`, up to its spare capacity, and returns their number: 0 when the
    /// other end has closed.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`] if nothing has arrived. Every other error ends the connection.
    fn try_read(&self, buffer: &mut Vec<u8>) -> io::Result<usize>;

    /// Writes a prefix of `bytes` and returns its length.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`] if the send buffer is full. Any other error closes the connection.
    fn try_write(&self, bytes: &[u8]) -> io::Result<usize>;

    /// Becomes ready when the stream is readable, or writable if `wants_to_write` is set.
    fn poll_ready(&self, context: &mut Context<'_>, wants_to_write: bool) -> Poll<()>;
}

impl Stream for TcpStream {
    fn try_read(&self, buffer: &mut Vec<u8>) -> io::Result<usize> {
        self.try_read_buf(buffer)
    }

    fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        TcpStream::try_write(self, bytes)
    }

    // Reading or writing reports errors of the socket.
    fn poll_ready(&self, context: &mut Context<'_>, wants_to_write: bool) -> Poll<()> {
        if wants_to_write && self.poll_write_ready(context).is_ready() {
            return Poll::Ready(());
        }
        let _ = ready!(self.poll_read_ready(context));
        Poll::Ready(())
    }
}

/// Waits until `stream` is readable, has failed, or is writable if `wants_to_write` is set.
pub(crate) async fn ready(stream: &dyn Stream, wants_to_write: bool) {
    std::future::poll_fn(|context| stream.poll_ready(context, wants_to_write)).await;
}

/// Sends all of `unsent` and appends to `received` until `enough` returns true or the server closes. Returns whether
/// enough was received.
pub(crate) async fn exchange(
    stream: &dyn Stream,
    mut unsent: &[u8],
    received: &mut Vec<u8>,
    mut enough: impl FnMut(&[u8]) -> bool,
) -> io::Result<bool> {
    const CHUNK: usize = 4 << 10;
    let would_block = |error: &io::Error| error.kind() == io::ErrorKind::WouldBlock;
    loop {
        ready(stream, !unsent.is_empty()).await;
        received.reserve(CHUNK);
        if !unsent.is_empty() {
            match stream.try_write(unsent) {
                Ok(count) => unsent = &unsent[count..],
                Err(error) if would_block(&error) => {}
                // The server may have sent the reason before it closed.
                Err(error) => match stream.try_read(received) {
                    Err(reason) if !would_block(&reason) => return Err(reason),
                    _ => return Err(error),
                },
            }
        }
        match stream.try_read(received) {
            Ok(0) => return Ok(false),
            Ok(_) if enough(received) => return Ok(true),
            Ok(_) => {}
            Err(error) if would_block(&error) => {}
            Err(error) => return Err(error),
        }
    }
}

/// Sends a [four-letter word], a command that needs no session, and returns at most `max_bytes` of the reply.
///
/// [four-letter word]: https://zookeeper.apache.org/doc/r3.9.4/zookeeperAdmin.html#sc_4lw
///
/// ```
/// # ostler_doctest::serve(async |servers| {
/// let server = tokio::net::TcpStream::connect(servers).await?;
/// let answer = ostler_connection::ask(&server, b"srvr", 1000).await?;
/// assert!(answer.starts_with(b"Zookeeper version: 3.9"));
/// # Ok(()) });
/// ```
///
/// # Errors
/// If the stream fails. If the server closes without replying, the result is empty.
pub async fn ask(stream: &dyn Stream, word: &[u8; 4], max_bytes: usize) -> io::Result<Vec<u8>> {
    let mut answer = Vec::new();
    exchange(stream, word, &mut answer, |answer| answer.len() >= max_bytes).await?;
    answer.truncate(max_bytes);
    Ok(answer)
}
