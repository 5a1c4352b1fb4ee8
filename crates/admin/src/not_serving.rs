//! The client ports while this server is not ready: it reads its data, or waits for its ensemble.
//!
//! Clients are disconnected, so that they try another server instead of waiting here. Four-letter words are answered: scripts that
//! start servers one after the other ask whether this one is up before they start the next, for which this one may wait.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ostler_config::{Whitelist, Word};
use ostler_platform::side_task::{self, SideThread};
use ostler_platform::startup::WaitsFor;
use ostler_runtime::client_io::tls::{Encryption, Keys, Reading};

use crate::four_letter::{self, Environment, Memory};

/// Time between two looks at the ports and connections.
const PAUSE: Duration = Duration::from_millis(20);
/// How long a peer may take to send its request, and to close after the answer.
const PATIENCE: Duration = Duration::from_secs(1);
/// Most that is read at once, with room for the longest message of a handshake, bytes.
const SCRATCH_BYTES: usize = 128 << 10;

/// Until it is dropped, no client is served.
pub struct TurnAway {
    waits_for: WaitsFor,
    stop: Arc<AtomicBool>,
    thread: Option<SideThread>,
}

/// A connection.
struct Visitor {
    stream: TcpStream,
    /// `None` while it speaks plain text.
    encryption: Option<Encryption>,
    /// Whether it came to the port for TLS alone.
    must_encrypt: bool,
    said: Vec<u8>,
    is_answered: bool,
    until: Instant,
}

impl TurnAway {
    /// Takes care of these ports, which must not block, on a thread of its own. With each port comes whether it is for TLS
    /// alone. Without `keys` nobody gets in who speaks TLS.
    pub fn begin(
        ports: Vec<(TcpListener, bool)>,
        whitelist: Whitelist,
        keys: Option<Arc<Keys>>,
    ) -> std::io::Result<TurnAway> {
        let (waits_for, stop) = (WaitsFor::default(), Arc::new(AtomicBool::new(false)));
        // Further ones are closed.
        let most = for_visitors();
        let thread = side_task::spawn("turn-away", {
            let (waits_for, stop) = (waits_for.clone(), stop.clone());
            move || {
                let (mut visitors, mut scratch) = (Vec::new(), vec![0; SCRATCH_BYTES]);
                while !stop.load(Ordering::Relaxed) {
                    for (port, must_encrypt) in &ports {
                        while let Ok((stream, _)) = port.accept() {
                            if visitors.len() < most && stream.set_nonblocking(true).is_ok() {
                                visitors.push(Visitor::new(stream, *must_encrypt));
                            }
                        }
                    }
                    let answer = |word| answer(word, whitelist, &waits_for.lock());
                    visitors.retain_mut(|visitor| {
                        let is_heard = visitor.hear(&mut scratch, keys.as_deref());
                        is_heard.is_some() && visitor.goes_on(answer)
                    });
                    std::thread::sleep(PAUSE);
                }
            }
        })?;
        Ok(TurnAway { waits_for, stop, thread: Some(thread) })
    }

    /// The place for the reason of the wait, which four-letter words report.
    pub fn waits_for(&self) -> WaitsFor {
        self.waits_for.clone()
    }
}

impl Drop for TurnAway {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // It waits for nobody.
            thread.join();
        }
    }
}

impl Visitor {
    fn new(stream: TcpStream, must_encrypt: bool) -> Visitor {
        let until = Instant::now() + PATIENCE;
        Visitor { stream, encryption: None, must_encrypt, said: Vec::new(), is_answered: false, until }
    }

    /// Reads until a word can be in what was said. `None` if nothing is to come of this connection.
    fn hear(&mut self, scratch: &mut [u8], keys: Option<&Keys>) -> Option<()> {
        while self.read(scratch, keys)? {
            if self.said.len() >= 4 {
                // Nobody hears what follows.
                self.said.truncate(8);
                break;
            }
        }
        Some(())
    }

    /// Reads once; returns whether there was anything.
    fn read(&mut self, scratch: &mut [u8], keys: Option<&Keys>) -> Option<bool> {
        if let Some(encryption) = &mut self.encryption {
            let reading = encryption.read(&mut self.stream, scratch, &mut self.said).ok()?;
            encryption.flush(&mut self.stream).ok()?;
            return match reading {
                Reading::Nothing => Some(false),
                Reading::All | Reading::Part => Some(true),
                // A client that closes its side after a four-letter word still wants an answer.
                Reading::End => (!self.is_answered && self.said.len() >= 4).then_some(true),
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
        if self.said.is_empty() && bytes[0] == ostler_platform::tls::FIRST_BYTE {
            let mut encryption = Encryption::new(keys?.current()).ok()?;
            encryption.open(bytes, &mut self.said).ok()?;
            encryption.flush(&mut self.stream).ok()?;
            self.encryption = Some(encryption);
        } else if self.must_encrypt {
            return None;
        } else {
            self.said.extend_from_slice(bytes);
        }
        Some(true)
    }

    /// Answers; returns whether the connection is still of use. After an answer the other side hangs up first: closing with
    /// unread input would send a reset, which can destroy the answer.
    fn goes_on(&mut self, answer: impl FnOnce(Word) -> String) -> bool {
        if let Some(first) = self.said.first_chunk()
            && !self.is_answered
        {
            // A client of another kind begins with the length of its request.
            let Some(word) = Word::from_bytes(*first) else { return false };
            if self.say(answer(word).as_bytes()).is_err() {
                return false;
            }
            self.is_answered = true;
        }
        Instant::now() < self.until
    }

    /// Says all there is to say. A text this short fits into the socket's buffer.
    fn say(&mut self, text: &[u8]) -> std::io::Result<()> {
        match &mut self.encryption {
            Some(encryption) => {
                encryption.say(&mut self.stream, text)?;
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
        Word::Envi => four_letter::envi(&Environment::of_this_process(), Memory::now()),
        // Programs look for the first line.
        Word::Srvr if !waits_for.is_empty() => format!("{}Reason: {waits_for}\n", four_letter::NOT_SERVING),
        _ => four_letter::NOT_SERVING.to_owned(),
    }
}

/// Connections kept at a time while the server is not ready.
const VISITORS: usize = 1_000;

/// How many connections may be kept while the server reads its data or waits for its ensemble.
fn for_visitors() -> usize {
    ostler_platform::open_files::limit().map_or(VISITORS, visitors)
}

/// Of a low limit a quarter: clients that all come back at once must not keep the server from opening its files.
fn visitors(limit: u64) -> usize {
    usize::try_from(limit / 4).unwrap_or(usize::MAX).min(VISITORS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn early_clients_leave_descriptors_for_startup() {
        assert_eq!([64, 1_024, 1 << 20, u64::MAX].map(visitors), [16, 256, VISITORS, VISITORS]);
    }

    /// The answer to these bytes, sent by a peer that may close its side afterwards.
    fn hears(port: std::net::SocketAddr, said: &[u8], hangs_up: bool) -> String {
        let mut stream = TcpStream::connect(port).unwrap();
        stream.write_all(said).unwrap();
        if hangs_up {
            stream.shutdown(Shutdown::Write).unwrap();
        }
        let mut heard = String::new();
        // A reset is no answer either.
        let _ = stream.read_to_string(&mut heard);
        heard
    }

    #[test]
    fn words_are_answered_and_clients_hung_up_on() {
        let port = TcpListener::bind("127.0.0.1:0").unwrap();
        port.set_nonblocking(true).unwrap();
        let address = port.local_addr().unwrap();
        let turned_away = TurnAway::begin(
            vec![(port, false)],
            [Word::Srvr, Word::Ruok, Word::Stat].into_iter().collect(),
            None,
        )
        .unwrap();
        assert_eq!(hears(address, b"srvr", false), four_letter::NOT_SERVING);
        *turned_away.waits_for().lock() = "server 3 is missing".to_owned();
        for hangs_up in [false, true] {
            assert_eq!(hears(address, b"ruok", hangs_up), "imok");
            assert_eq!(hears(address, b"ruok\n", hangs_up), "imok");
            let srvr = hears(address, b"srvr", hangs_up);
            assert_eq!(srvr, format!("{}Reason: server 3 is missing\n", four_letter::NOT_SERVING));
        }
        assert_eq!(hears(address, b"stat", false), four_letter::NOT_SERVING);
        assert_eq!(hears(address, b"mntr", false), four_letter::not_whitelisted(Word::Mntr));
        assert_eq!(hears(address, b"\0\0\0\x2d\0\0\0\0", false), "", "a client's handshake");
    }
}
