//! One I/O worker: the sockets of one session frontend, on one thread.
//!
//! A turn of the loop waits for sockets, reads what they hold, lets the frontend decide, and writes what it
//! answered: one wake-up and one write per connection and turn, however many replies that is. Reading is
//! edge-triggered; an idle connection holds no buffer and costs no system call.
//!
//! With requests for the core it takes the core's turn itself if it can, and for a client that is alone it also writes the log.

use std::collections::VecDeque;
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, TryRecvError};
use std::time::Duration;

use mio::net::TcpStream;
use mio::{Interest, Poll, Token, Waker};
use ostler_engine::{ConnId, ConnectionEnd, Effect, Frontend, FrontendId, Millis, Output};
use ostler_platform::clock;
use ostler_platform::log_rate_limit::{self, Line};
use ostler_tree::EndCause;

use crate::client_io::logins::SlowStep;
use crate::client_io::tls::Handshakes;
use crate::combiner::{CoreSender, Turned};
use crate::disk::log_writer::LogSharer;
use crate::limits::admission::Place;
use crate::messages::{ArchiveEvent, Asker, CoreEvent};
pub use crate::messages::{Arrival, Question, WorkerHandle, WorkerMessage}; // TEMPORARY: make this a private import
use crate::session_log;
use crate::tls_stream::Encryption;

mod dealer;
mod encrypted;
mod farewells;
mod heard;
mod readers;
mod reads;
mod stand_in;
#[cfg(test)]
mod tests;
mod thread;
mod turns;

pub use dealer::Dealer;
use farewells::Farewells;
use heard::HeardThrough;
use readers::Readers;
use reads::LastReads;
pub use stand_in::StandIn;
pub use thread::serve;
use thread::{Next, Room};
use turns::Turns;

const WAKE: Token = Token(usize::MAX);
/// Bytes read from one socket before the others have their turn.
const READ_BYTES: usize = 64 << 10;
/// Readiness events taken at once.
const EVENTS: usize = 4 << 10;
/// The most sockets read, written besides those that were read, seen off, and taken over in one turn: a millisecond or
/// less each. When thousands of clients come or go at once, the others have their turn in between.
const READS_PER_TURN: usize = 128;
const FLUSHES_PER_TURN: usize = 64;
const FAREWELLS_PER_TURN: usize = 32;
const ACCEPTS_PER_TURN: usize = 64;
/// Bytes written to one socket before the others have their turn.
const FLUSH_BYTES: usize = 256 << 10;
/// With more writes than this in one turn, the core's work is left to its own thread: sockets are read meanwhile, and the next batch
/// becomes as large.
const BULK: usize = 64;
/// When stopping, a connection has this long to take its last bytes and close (design, "Graceful stop").
const LINGER_MS: Millis = 1_000;
/// A connection that is to be closed has this long to take what was sent before the end; a client that has
/// stopped reading would otherwise hold its output and its socket for good.
const LAST_OUTPUT_MS: Millis = 5_000;

struct Socket {
    stream: TcpStream,
    peer: SocketAddr,
    place: Place,
    is_linearizable: bool,
    /// `None` if it is plain text.
    encryption: Option<Box<Encryption>>,
    /// An edge was seen and the socket has not been read empty since.
    readable: bool,
    /// The peer has ended its side: an edge that is not repeated, so the socket is read until it says so.
    read_closed: bool,
    reads: LastReads,
    /// When it is closed whatever is left to be sent or read.
    close_by: Option<Millis>,
    /// The write side is shut; what is left is to wait for the peer.
    lingering: bool,
    /// There was more to write than the others wait for: it goes on when its turn comes, and not before.
    has_more: bool,
}

impl Socket {
    fn has_unsent(&self, output: &Output) -> bool {
        !output.unsent().is_empty()
            || self.encryption.as_ref().is_some_and(|encryption| encryption.has_unsent())
    }

    /// Writes once, at most so many bytes of `output`; returns how many the socket has taken.
    fn write(&mut self, output: &mut Output, most: usize, sealed: &mut [u8]) -> std::io::Result<usize> {
        if let Some(encryption) = &mut self.encryption {
            return encryption.write(&mut self.stream, output, sealed);
        }
        let unsent = output.unsent();
        let count = self.stream.write(&unsent[..unsent.len().min(most)])?;
        output.advance(count);
        Ok(count)
    }

    /// Whether it stays, and was [heard lately](LastReads::lately) so many times.
    fn is_active(&self, times: usize, now: Millis) -> bool {
        !self.read_closed && self.close_by.is_none() && self.reads.lately(now) >= times
    }
}

/// See the module's documentation.
pub struct Worker {
    poll: Poll,
    messages: Receiver<WorkerMessage>,
    frontend: Frontend,
    frontend_id: FrontendId,
    sockets: Vec<Option<Socket>>,
    /// Sockets with something left to read.
    ready: Turns<ConnId>,
    /// Sockets that had more than was read in this turn.
    unfinished: Vec<ConnId>,
    /// Connections with something to write.
    flushes: Turns<ConnId>,
    /// Connections with more to write than they may in one turn.
    unwritten: Vec<ConnId>,
    farewells: Farewells,
    /// Of the loop, counted.
    turn: u64,
    /// Whether messages are left for the next turn.
    has_messages: bool,
    /// Whether the frontend's inbox has something of which no wake-up tells.
    has_mail: bool,
    heard_through: HeardThrough,
    readers: Readers,
    core: CoreSender,
    log: LogSharer,
    questions: Sender<Question>,
    archive: Sender<ArchiveEvent>,
    logins: Sender<SlowStep>,
    /// For clients that begin with TLS where others speak plain text, if they may.
    handshakes: Option<Arc<Handshakes>>,
    /// Where records are made, and what was in those that have come.
    sealed: Box<[u8]>,
    opened: Vec<u8>,
    /// As in its handle.
    connections: Arc<AtomicUsize>,
    /// Connections on their way out, and when they are dropped: first those whose last output is not written
    /// yet, then those whose write side is shut. Each queue oldest first.
    last_output: VecDeque<(Millis, ConnId)>,
    lingering: VecDeque<(Millis, ConnId)>,
    stopping: bool,
    stop_by: Millis,
}

impl Worker {
    /// A worker and the handle to it.
    pub fn new(
        frontend_id: FrontendId,
        (core, log): (CoreSender, LogSharer),
        questions: Sender<Question>,
        (archive, logins): (Sender<ArchiveEvent>, Sender<SlowStep>),
        handshakes: Option<Arc<Handshakes>>,
        make_frontend: impl FnOnce(Millis) -> Frontend,
    ) -> std::io::Result<(Worker, WorkerHandle)> {
        let poll = Poll::new()?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKE)?);
        let (sender, messages) = std::sync::mpsc::channel();
        let connections = Arc::new(AtomicUsize::new(0));
        let worker = Worker {
            poll,
            messages,
            frontend: make_frontend(clock::now()),
            frontend_id,
            sockets: Vec::new(),
            ready: Turns::new(),
            unfinished: Vec::new(),
            flushes: Turns::new(),
            unwritten: Vec::new(),
            farewells: Farewells::default(),
            turn: 0,
            has_messages: false,
            has_mail: false,
            heard_through: HeardThrough::new(clock::now()),
            readers: Readers::default(),
            core,
            log,
            questions,
            archive,
            logins,
            handshakes,
            sealed: Box::default(),
            opened: Vec::new(),
            connections: connections.clone(),
            last_output: VecDeque::new(),
            lingering: VecDeque::new(),
            stopping: false,
            stop_by: Millis::MAX,
        };
        Ok((worker, WorkerHandle::new(sender, waker, connections)))
    }

    /// A turn of the loop.
    fn turn(&mut self, room: &mut Room, clock: impl Fn() -> Millis) -> Next {
        let Room { events, scratch } = room;
        self.turn += 1;
        let before = clock();
        let timeout = self.rest(before);
        if let Err(error) = self.poll.poll(events, Some(timeout))
            && error.kind() != ErrorKind::Interrupted
        {
            // Nothing a caller could do: the poll descriptor itself is broken.
            tracing::error!(%error, frontend = self.frontend_id.0, "cannot wait for sockets, stopping");
            ostler_platform::process::exit(ostler_platform::process::EXIT_FAILURE);
        }
        let now = clock();
        for event in &*events {
            if event.token() == WAKE {
                continue;
            }
            let id = ConnId(event.token().0 as u32);
            if event.is_writable() {
                self.flush(id, now);
            }
            if event.is_readable() || event.is_read_closed() || event.is_error() {
                self.mark_readable(id, event.is_read_closed() || event.is_error(), now);
            }
        }
        if events.iter().count() < events.capacity() {
            self.heard_through.found_all(before, &self.ready);
        }
        if self.take_messages(now).is_none() {
            return Next::End;
        }
        for taken in 0.. {
            let Some(id) = self.ready.next_of_batch(taken, READS_PER_TURN) else { break };
            self.read(id, scratch, now);
        }
        self.has_mail = false;
        self.frontend.process_inbox(now);
        self.frontend.tick(now);
        self.perform(now);
        self.end_closing(now);
        // Before those come again that have still more: they were read from, so they were heard.
        let heard_through = self.heard_through.after(&self.ready);
        for id in self.unfinished.drain(..) {
            self.ready.push(id, false);
        }
        let is_alone = self.readers.is_one_alone();
        let mut next = Next::Turn;
        if let Some(requests) = self.frontend.take_requests(heard_through, now) {
            let is_bulk = requests.commands.count() > BULK;
            if self.core.put(CoreEvent::Frontend(requests)).is_err() {
                return Next::End;
            }
            let turned = if is_bulk {
                self.core.see_to_it();
                Turned::default()
            } else {
                self.core.turn(Some(self.frontend_id))
            };
            self.has_mail = turned.has_mail;
            if turned.has_rounds && is_alone && self.log.is_quick() {
                next = Next::Write;
            } else if turned.has_rounds {
                self.log.wake();
            }
        }
        if self.stopping && self.finish_stopping(now) {
            self.log.wake();
            return Next::End;
        }
        next
    }

    /// How long it may wait for its sockets.
    fn rest(&self, now: Millis) -> Duration {
        if !self.is_idle() {
            return Duration::ZERO;
        }
        let closing = [&self.last_output, &self.lingering].map(|queue| queue.front());
        let closing =
            closing.into_iter().flatten().map(|&(until, _)| until).chain(self.farewells.due()).min();
        clock::until(self.frontend.next_deadline().min(closing.unwrap_or(Millis::MAX)), now)
    }

    /// Whether there is nothing to do until something happens.
    fn is_idle(&self) -> bool {
        let has_work = self.has_messages || self.has_mail || self.frontend.has_effects();
        self.ready.is_empty() && self.flushes.is_empty() && !has_work
    }

    fn take_messages(&mut self, now: Millis) -> Option<()> {
        let mut accepted = 0;
        loop {
            self.has_messages = accepted == ACCEPTS_PER_TURN;
            if self.has_messages {
                return Some(());
            }
            match self.messages.try_recv() {
                Ok(WorkerMessage::Accepted(arrival)) => {
                    accepted += 1;
                    self.accept(arrival, now);
                }
                Ok(WorkerMessage::Answer(token, text)) => self.frontend.answer_text(token, &text),
                Ok(WorkerMessage::Login(answer)) => self.frontend.answer_login(answer, now),
                Ok(WorkerMessage::Snapshot(token, answer)) => {
                    self.frontend.answer_snapshot(token, answer, now)
                }
                // Whoever asked may have given up.
                Ok(WorkerMessage::Connections(reply)) => {
                    let _ = reply.send(self.frontend.connection_facts(now));
                }
                Ok(WorkerMessage::Watches(reply)) => {
                    let _ = reply.send(self.frontend.watch_facts());
                }
                Ok(WorkerMessage::WatchersOf(path, reply)) => {
                    let _ = reply.send(self.frontend.watchers_of(&path));
                }
                Ok(WorkerMessage::WatchedMost(cursor, least, reply)) => {
                    let _ = reply.send(self.frontend.watched_most(cursor, least));
                }
                Ok(WorkerMessage::Paths(reply)) => {
                    let _ = reply.send(self.frontend.path_facts(now));
                }
                Ok(WorkerMessage::Encrypted(reply)) => {
                    let _ = reply.send(self.encrypted_peers());
                }
                Ok(WorkerMessage::ResetConnections(reply)) => {
                    self.frontend.reset_connection_stats();
                    let _ = reply.send(());
                }
                Ok(WorkerMessage::Pulse(reply)) => {
                    let _ = reply.send(());
                }
                Ok(WorkerMessage::Stop) => {
                    self.stopping = true;
                    self.stop_by = now + LINGER_MS * 2;
                    self.frontend.begin_shutdown();
                }
                Err(TryRecvError::Empty) => return Some(()),
                Err(TryRecvError::Disconnected) => return None,
            }
        }
    }

    fn accept(&mut self, arrival: Arrival, now: Millis) {
        if self.stopping {
            return self.is_gone();
        }
        let Arrival { stream, peer, place, is_linearizable, secured, identities } = arrival;
        let mut stream = TcpStream::from_std(stream);
        let id = if is_linearizable {
            self.frontend.open_linearizable(peer, now)
        } else {
            self.frontend.open(peer, now)
        };
        let interest = Interest::READABLE | Interest::WRITABLE;
        if let Err(error) = self.poll.registry().register(&mut stream, Token(id.0 as usize), interest) {
            if let Some(text) =
                log_rate_limit::due(Line::warning("cannot watch a new connection, closing it"))
            {
                tracing::warn!(%peer, %error, "{text}");
            }
            self.frontend.remove(id, ConnectionEnd::SocketError, now);
            return self.is_gone();
        }
        let slot = id.0 as usize;
        if self.sockets.len() <= slot {
            self.sockets.resize_with(slot + 1, || None);
        }
        self.sockets[slot] = Some(Socket {
            stream,
            peer,
            place,
            is_linearizable,
            encryption: None,
            readable: false,
            read_closed: false,
            reads: LastReads::default(),
            close_by: None,
            lingering: false,
            has_more: false,
        });
        if !self.frontend.identify(id, identities) {
            return self.drop_connection(id, ConnectionEnd::AuthFailed, now);
        }
        if let Some(secured) = secured {
            self.begin_encrypted(id, *secured, now);
        }
    }

    fn mark_readable(&mut self, id: ConnId, read_closed: bool, now: Millis) {
        if let Some(Some(socket)) = self.sockets.get_mut(id.0 as usize) {
            socket.read_closed |= read_closed;
            if !socket.readable {
                socket.readable = true;
                self.ready.push(id, socket.is_active(2, now));
            }
        }
    }

    fn read(&mut self, id: ConnId, scratch: &mut [u8], now: Millis) {
        let Some(Some(socket)) = self.sockets.get_mut(id.0 as usize) else { return };
        if socket.lingering {
            return self.read_lingering(id, scratch, now);
        }
        // The edge stays noted: reading goes on when the frontend lets it.
        if !self.frontend.wants_read(id) {
            return;
        }
        if socket.encryption.is_some() {
            return self.read_encrypted(id, scratch, now);
        }
        let most = self.frontend.read_limit(id).min(scratch.len());
        let scratch = &mut scratch[..most];
        match socket.stream.read(scratch) {
            Ok(0) if self.frontend.input_ended(id) => socket.readable = false,
            Ok(0) => self.drop_connection(id, ConnectionEnd::PeerClosed, now),
            Ok(count) => {
                let is_first = socket.reads.note(now, self.turn);
                if is_first && scratch[0] == ostler_platform::tls::FIRST_BYTE {
                    return self.begin_handshake(id, &scratch[..count], now);
                }
                if count < scratch.len() && !socket.read_closed {
                    // A short read of a stream socket has emptied it.
                    socket.readable = false;
                } else {
                    self.unfinished.push(id);
                }
                self.readers.note(id);
                self.frontend.receive(id, &scratch[..count], now);
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => socket.readable = false,
            Err(error) if error.kind() == ErrorKind::Interrupted => self.unfinished.push(id),
            Err(_) => self.drop_connection(id, ConnectionEnd::SocketError, now),
        }
    }

    /// Does what the frontend has decided; what it decides meanwhile waits for the next turn: a client that takes its answers
    /// as fast as they are made must not keep the others waiting.
    fn perform(&mut self, now: Millis) {
        let mut effects = self.frontend.take_effects();
        for effect in effects.drain(..) {
            match effect {
                Effect::Flush(id) => {
                    let Some(Some(socket)) = self.sockets.get(id.0 as usize) else { continue };
                    if socket.has_more {
                        continue;
                    }
                    // Answers to what was just read go out at once, as few as they are. The log may bring answers and
                    // events by the thousand, and the ends of sessions, which are more work than another write.
                    match self.frontend.end_of(id) {
                        Some(ConnectionEnd::SessionEnded(EndCause::Closed)) => self.farewells.push(id),
                        None if socket.reads.was_in(self.turn) => self.flush(id, now),
                        end => self.flushes.push(id, end.is_none() && socket.is_active(1, now)),
                    }
                }
                Effect::Resume(id) => {
                    if let Some(Some(socket)) = self.sockets.get(id.0 as usize)
                        && socket.readable
                    {
                        self.unfinished.push(id);
                    }
                }
                Effect::Text(connection, bytes) => {
                    let question = Question { frontend: self.frontend_id, connection, bytes };
                    // The reporter ends with the server.
                    let _ = self.questions.send(question);
                }
                Effect::Login(step) => {
                    // The threads for logins end with the workers.
                    let _ = self.logins.send((self.frontend_id, step));
                }
                Effect::LoginFailed(peer, failure) => session_log::login_failed(peer, &failure),
                Effect::Snapshot(connection, read) => {
                    let asker = Asker::Client { frontend: self.frontend_id, connection };
                    // Likewise.
                    let _ = self.archive.send(ArchiveEvent::Asked(asker, read));
                }
            }
        }
        self.frontend.recycle(effects);
        for taken in 0.. {
            let Some(id) = self.flushes.next_of_batch(taken, FLUSHES_PER_TURN) else { break };
            if let Some(Some(socket)) = self.sockets.get_mut(id.0 as usize) {
                socket.has_more = false;
            }
            self.flush(id, now);
        }
        for _ in 0..FAREWELLS_PER_TURN {
            // The slot may have a new user by now, whom it does no harm.
            let Some(id) = self.farewells.next(now) else { break };
            self.flush(id, now);
        }
        self.unwritten.sort_unstable();
        self.unwritten.dedup();
        self.unwritten.drain(..).for_each(|id| self.flushes.push(id, false));
    }

    fn flush(&mut self, id: ConnId, now: Millis) {
        let Some(Some(socket)) = self.sockets.get_mut(id.0 as usize) else { return };
        if socket.has_more {
            return;
        }
        let Some(output) = self.frontend.output(id) else { return };
        let mut broken = false;
        let mut left = FLUSH_BYTES;
        while socket.has_unsent(output) {
            if left == 0 {
                // No edge will come for a socket that takes more.
                socket.has_more = true;
                return self.unwritten.push(id);
            }
            match socket.write(output, left, &mut self.sealed) {
                Ok(count) => left = left.saturating_sub(count),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => {
                    broken = true;
                    break;
                }
            }
        }
        if broken {
            return self.drop_connection(id, ConnectionEnd::SocketError, now);
        }
        self.frontend.output_progress(id, now);
        if self.frontend.is_finished(id) && self.has_said_goodbye(id) {
            self.close(id, now);
        } else if self.frontend.is_closing(id)
            && let Some(Some(socket)) = self.sockets.get_mut(id.0 as usize)
            && socket.close_by.is_none()
        {
            let until = now + LAST_OUTPUT_MS;
            socket.close_by = Some(until);
            self.last_output.push_back((until, id));
        }
    }

    /// Closes a connection whose output is written. With unread input a plain close would reset the
    /// connection and could destroy what was just sent, so the write side is shut first and the peer gets a
    /// moment to close.
    fn close(&mut self, id: ConnId, now: Millis) {
        let Some(Some(socket)) = self.sockets.get_mut(id.0 as usize) else { return };
        if !socket.lingering {
            // An error here means that the peer is gone already.
            let _ = socket.stream.shutdown(Shutdown::Write);
            let until = now + LINGER_MS;
            (socket.lingering, socket.close_by) = (true, Some(until));
            self.lingering.push_back((until, id));
            // Otherwise an edge tells of what comes.
            if socket.readable || socket.read_closed || socket.encryption.is_some() {
                socket.readable = true;
                self.unfinished.push(id);
            }
        }
    }

    fn read_lingering(&mut self, id: ConnId, scratch: &mut [u8], now: Millis) {
        let Some(Some(socket)) = self.sockets.get_mut(id.0 as usize) else { return };
        match socket.stream.read(scratch) {
            // Once a turn, however fast the peer sends.
            Ok(count) if count > 0 => self.unfinished.push(id),
            Err(error) if error.kind() == ErrorKind::Interrupted => self.unfinished.push(id),
            Err(error) if error.kind() == ErrorKind::WouldBlock => socket.readable = false,
            Ok(_) | Err(_) => self.drop_connection(id, ConnectionEnd::PeerClosed, now),
        }
    }

    /// Drops the connections whose time to close is over.
    fn end_closing(&mut self, now: Millis) {
        let due = |queue: &mut VecDeque<_>| queue.pop_front_if(|&mut (until, _)| until <= now);
        while let Some((until, id)) = due(&mut self.last_output).or_else(|| due(&mut self.lingering)) {
            // The slot may have a new user by now, or the output has been written after all.
            if let Some(Some(socket)) = self.sockets.get(id.0 as usize)
                && socket.close_by == Some(until)
            {
                self.drop_connection(id, ConnectionEnd::PeerClosed, now);
            }
        }
    }

    fn drop_connection(&mut self, id: ConnId, end: ConnectionEnd, now: Millis) {
        let Some(socket) = self.sockets.get_mut(id.0 as usize).and_then(Option::take) else { return };
        self.is_gone();
        drop(socket);
        if let Some(closed) = self.frontend.remove(id, end, now) {
            session_log::connection_closed(&closed);
        }
    }

    fn is_gone(&self) {
        self.connections.fetch_sub(1, Ordering::Relaxed);
    }

    /// Whether every connection is gone, or has had its time.
    fn finish_stopping(&mut self, now: Millis) -> bool {
        if now >= self.stop_by {
            for id in self.frontend.connection_ids() {
                self.drop_connection(id, ConnectionEnd::Shutdown, now);
            }
        }
        self.sockets.iter().all(Option::is_none)
    }
}
