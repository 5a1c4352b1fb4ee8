//! Fault injection for documentation examples.

use std::io;
use std::net::Shutdown;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use ostler_client::{
    AttemptError, Clock, Connecting, Options, ServerAddress, Stream, SystemClock, Transport,
};
use tokio::net::TcpStream;

/// Longer than any session's timeout, in seconds.
const AN_HOUR: u64 = 3600;

/// Injects connection loss and session expiry into a client. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Trouble {
    /// The most recent connection.
    newest: Arc<Mutex<Option<Cutter>>>,
    /// Set when the connection is to be cut right after the next write.
    cut_after_write: Arc<AtomicBool>,
    /// Offset added to the client's clock, in seconds.
    ahead: Arc<AtomicU64>,
}

impl Trouble {
    /// Installs the fault-injecting clock and transport in `options`.
    pub fn for_client(&self, options: Options) -> Options {
        options.transport(self.clone()).clock(self.clone())
    }

    /// Cuts the current connection. The client can reconnect immediately.
    pub fn cut(&self) {
        if let Some(Cutter { socket, is_cut }) = self.newest.lock().expect("lock poisoned").take() {
            is_cut.store(true, Ordering::Relaxed);
            // Wakes the task that waits on the socket. An error means that the server closed it first.
            let _ = socket.shutdown(Shutdown::Both);
        }
    }

    /// Cuts the connection after the next request is sent and before its reply is read.
    pub fn lose_next_answer(&self) {
        self.cut_after_write.store(true, Ordering::Relaxed);
    }

    /// Simulates a host that was suspended for an hour: the session expires and the connection is lost.
    pub fn simulate_suspend(&self) {
        self.ahead.fetch_add(AN_HOUR, Ordering::Relaxed);
        self.cut();
    }
}

impl Clock for Trouble {
    fn now(&self) -> Duration {
        SystemClock.now() + Duration::from_secs(self.ahead.load(Ordering::Relaxed))
    }
}

impl Transport for Trouble {
    fn connect(&self, server: &ServerAddress) -> Connecting {
        let (server, trouble) = (server.clone(), self.clone());
        Box::pin(async move {
            let connect = async {
                let socket = TcpStream::connect((server.host.as_str(), server.port)).await?.into_std()?;
                let is_cut = Arc::new(AtomicBool::new(false));
                let cutter = Cutter { socket: socket.try_clone()?, is_cut: is_cut.clone() };
                *trouble.newest.lock().expect("lock poisoned") = Some(cutter);
                Ok(CuttableStream { stream: TcpStream::from_std(socket)?, is_cut, trouble: trouble.clone() })
            };
            match connect.await {
                Ok(line) => Ok(Box::new(line) as Box<dyn Stream>),
                Err(error) => Err(AttemptError::Connect { server, error }),
            }
        })
    }
}

/// Handle for cutting a connection.
#[derive(Debug)]
struct Cutter {
    socket: std::net::TcpStream,
    is_cut: Arc<AtomicBool>,
}

/// A connection that may be cut.
struct CuttableStream {
    stream: TcpStream,
    /// Once set, reads are suppressed, because the reply may have arrived before the cut.
    is_cut: Arc<AtomicBool>,
    trouble: Trouble,
}

impl Stream for CuttableStream {
    fn try_read(&self, buffer: &mut Vec<u8>) -> io::Result<usize> {
        if self.is_cut.load(Ordering::Relaxed) {
            return Ok(0);
        }
        Stream::try_read(&self.stream, buffer)
    }

    fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        let count = Stream::try_write(&self.stream, bytes)?;
        if self.trouble.cut_after_write.swap(false, Ordering::Relaxed) {
            self.trouble.cut();
        }
        Ok(count)
    }

    fn poll_ready(&self, context: &mut Context<'_>, wants_to_write: bool) -> Poll<()> {
        Stream::poll_ready(&self.stream, context, wants_to_write)
    }
}
