//! Serves the client ports while the server is loading its data or waiting for its ensemble.
//!
//! Clients are disconnected, so that they try another server instead of waiting. Four-letter words are answered,
//! because startup scripts check that one server is up before they start the next, and this server may be waiting for
//! that next server.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ostler_config::{Whitelist, Word};
use ostler_platform::side_task::{self, SideThread};
use ostler_platform::startup::StartupStatus;
use ostler_platform::tls::Keys;
use ostler_runtime::tls_stream::{ReadOutcome, TlsStream};

use crate::four_letter;

/// Interval for polling the listeners and connections.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Timeout for a peer to send its request and to close after the response.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(1);
/// Size of the read buffer, large enough for the longest TLS handshake message.
const SCRATCH_BYTES: usize = 128 << 10;
/// The reason in `srvr` while the server waits for nothing else.
const LOADING: &str = "it is starting and loading its data; its log shows the progress";

/// Answers four-letter words and disconnects clients until it is dropped.
pub struct NotServingResponder {
    stop: Arc<AtomicBool>,
    thread: Option<SideThread>,
}

/// A connection accepted before the server is ready.
struct EarlyConnection {
    stream: TcpStream,
    /// `None` unless the peer has started a TLS handshake.
    encryption: Option<TlsStream>,
    /// Whether the connection arrived on the TLS-only port.
    must_encrypt: bool,
    input: Vec<u8>,
    is_answered: bool,
    deadline: Instant,
}

impl NotServingResponder {
    /// Serves `ports` on a new thread. Each listener must be non-blocking and is paired with a TLS-only flag. Without
    /// `keys`, TLS connections are closed. `srvr` reports `waits_for`.
    pub fn start(
        ports: Vec<(TcpListener, bool)>,
        whitelist: Whitelist,
        keys: Option<Arc<Keys>>,
        waits_for: StartupStatus,
    ) -> std::io::Result<NotServingResponder> {
        let stop = Arc::new(AtomicBool::new(false));
        // Connections beyond this limit are closed immediately.
        let max_connections = connection_limit();
        let thread = side_task::spawn("turn-away", {
            let stop = stop.clone();
            move || {
                let (mut connections, mut scratch) = (Vec::new(), vec![0; SCRATCH_BYTES]);
                while !stop.load(Ordering::Relaxed) {
                    for (port, must_encrypt) in &ports {
                        while let Ok((stream, _)) = port.accept() {
                            if connections.len() < max_connections && stream.set_nonblocking(true).is_ok() {
                                connections.push(EarlyConnection::new(stream, *must_encrypt));
                            }
                        }
                    }
                    let answer = |word| answer(word, whitelist, &waits_for.lock());
                    connections.retain_mut(|connection| {
                        let progress = connection.read_word(&mut scratch, keys.as_deref());
                        progress.is_some() && connection.respond(answer)
                    });
                    std::thread::sleep(POLL_INTERVAL);
                }
            }
        })?;
        Ok(NotServingResponder { stop, thread: Some(thread) })
    }
}

impl Drop for NotServingResponder {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // The thread never blocks, so this returns promptly.
            thread.join();
        }
    }
}

impl EarlyConnection {
    fn new(stream: TcpStream, must_encrypt: bool) -> EarlyConnection {
        let deadline = Instant::now() + CONNECTION_TIMEOUT;
        EarlyConnection {
            stream,
            encryption: None,
            must_encrypt,
            input: Vec::new(),
            is_answered: false,
            deadline,
        }
    }

    /// Reads until four bytes have arrived or no input is available. Returns `None` if the connection should be closed.
    fn read_word(&mut self, scratch: &mut [u8], keys: Option<&Keys>) -> Option<()> {
        while self.read(scratch, keys)? {
            if self.input.len() >= 4 {
                // Further input is ignored.
                self.input.truncate(8);
                break;
            }
        }
        Some(())
    }

    /// Reads once. Returns whether any input was available.
    fn read(&mut self, scratch: &mut [u8], keys: Option<&Keys>) -> Option<bool> {
        if let Some(encryption) = &mut self.encryption {
            let reading = encryption.read(&mut self.stream, scratch, &mut self.input).ok()?;
            encryption.flush(&mut self.stream).ok()?;
            return match reading {
                ReadOutcome::Nothing => Some(false),
                ReadOutcome::All | ReadOutcome::Part => Some(true),
                // A client that half-closes after a four-letter word still expects a response.
                ReadOutcome::End => (!self.is_answered && self.input.len() >= 4).then_some(true),
            };
        }
        let length = match self.stream.read(scratch) {
            Ok(0) => return None,
            Ok(length) => length,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Some(false),
            Err(error) if error.kind() == ErrorKind::Interrupted => return Some(true),
            Err(_) => return None,
        };
        let bytes = &mut scratch[..length];
        if self.input.is_empty() && bytes[0] == ostler_platform::tls::FIRST_BYTE {
            let mut encryption = TlsStream::new(keys?.current().accepting.config.clone()).ok()?;
            encryption.open(bytes, &mut self.input).ok()?;
            encryption.flush(&mut self.stream).ok()?;
            self.encryption = Some(encryption);
        } else if self.must_encrypt {
            return None;
        } else {
            self.input.extend_from_slice(bytes);
        }
        Some(true)
    }

    /// Sends the response once a word has arrived. Returns whether to keep the connection. The peer must close first,
    /// because closing with unread input would send a TCP reset that can discard the response.
    fn respond(&mut self, answer: impl FnOnce(Word) -> String) -> bool {
        if let Some(first) = self.input.first_chunk()
            && !self.is_answered
        {
            // A regular client starts with the length of its request, which is not a word.
            let Some(word) = Word::from_bytes(*first) else { return false };
            if self.send(answer(word).as_bytes()).is_err() {
                return false;
            }
            self.is_answered = true;
        }
        Instant::now() < self.deadline
    }

    /// Sends the response and shuts down the write side. The text is short enough to fit the socket buffer.
    fn send(&mut self, text: &[u8]) -> std::io::Result<()> {
        match &mut self.encryption {
            Some(encryption) => {
                encryption.write_text(&mut self.stream, text)?;
                encryption.end(&mut self.stream);
            }
            None => self.stream.write_all(text)?,
        }
        self.stream.shutdown(Shutdown::Write)
    }
}

fn answer(word: Word, whitelist: Whitelist, waits_for: &str) -> String {
    match word {
        _ if !whitelist.allows(word) => four_letter::not_whitelisted(word),
        Word::Ruok => four_letter::IMOK.to_owned(),
        Word::Isro => four_letter::isro(None).to_owned(),
        Word::Envi => four_letter::envi(),
        Word::Srvr if waits_for.is_empty() => four_letter::not_serving_because(LOADING),
        Word::Srvr => four_letter::not_serving_because(waits_for),
        _ => four_letter::NOT_SERVING.to_owned(),
    }
}

/// Maximum number of connections kept while the server is not ready.
const MAX_CONNECTIONS: usize = 1_000;

/// Returns the connection limit, reduced if the process has a low file descriptor limit.
fn connection_limit() -> usize {
    ostler_platform::open_files::limit().map_or(MAX_CONNECTIONS, limit_for_descriptors)
}

/// Uses at most a quarter of the descriptors, so that a burst of reconnecting clients cannot prevent the server from
/// opening its files.
fn limit_for_descriptors(limit: u64) -> usize {
    usize::try_from(limit / 4).unwrap_or(usize::MAX).min(MAX_CONNECTIONS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn early_clients_leave_descriptors_for_startup() {
        assert_eq!(
            [64, 1_024, 1 << 20, u64::MAX].map(limit_for_descriptors),
            [16, 256, MAX_CONNECTIONS, MAX_CONNECTIONS]
        );
    }

    /// Sends the bytes, optionally half-closes the connection, and returns the response.
    fn exchange(port: std::net::SocketAddr, input: &[u8], hangs_up: bool) -> String {
        let mut stream = TcpStream::connect(port).unwrap();
        stream.write_all(input).unwrap();
        if hangs_up {
            stream.shutdown(Shutdown::Write).unwrap();
        }
        let mut response = String::new();
        // A reset counts as an empty response.
        let _ = stream.read_to_string(&mut response);
        response
    }

    #[test]
    fn words_are_answered_and_clients_are_disconnected() {
        let port = TcpListener::bind("127.0.0.1:0").unwrap();
        port.set_nonblocking(true).unwrap();
        let address = port.local_addr().unwrap();
        let waits_for = StartupStatus::default();
        let _responder = NotServingResponder::start(
            vec![(port, false)],
            [Word::Srvr, Word::Ruok, Word::Stat].into_iter().collect(),
            None,
            waits_for.clone(),
        )
        .unwrap();
        assert_eq!(
            exchange(address, b"srvr", false),
            format!("{}Reason: {LOADING}\n", four_letter::NOT_SERVING)
        );
        *waits_for.lock() = "server 3 is missing".to_owned();
        for hangs_up in [false, true] {
            assert_eq!(exchange(address, b"ruok", hangs_up), "imok");
            assert_eq!(exchange(address, b"ruok\n", hangs_up), "imok");
            let srvr = exchange(address, b"srvr", hangs_up);
            assert_eq!(srvr, format!("{}Reason: server 3 is missing\n", four_letter::NOT_SERVING));
        }
        assert_eq!(exchange(address, b"stat", false), four_letter::NOT_SERVING);
        assert_eq!(exchange(address, b"mntr", false), four_letter::not_whitelisted(Word::Mntr));
        assert_eq!(exchange(address, b"\0\0\0\x2d\0\0\0\0", false), "", "a client's handshake");
    }
}
