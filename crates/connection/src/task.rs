//! The task that owns a connection's socket.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ostler_types::{ErrorCode, Xid, Zxid};
use ostler_wire::{OpCode, Request, Response};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::client::{ConnectOptions, Event, Reply};
use crate::error::{Error, LossCause};
use crate::exchange::{Exchange, Incoming};
use crate::frames::FrameBuffer;
use crate::handshake::Established;
use crate::ping_timer::PingTimer;
use crate::stream::{Stream, ready};

/// A request from a handle to its connection.
#[derive(Debug)]
pub(crate) enum Command {
    /// Send `frame` after filling in its xid.
    Request { op: OpCode, frame: Vec<u8>, reply: oneshot::Sender<Result<Reply, Error>> },
    /// Close the connection.
    Disconnect,
}

/// The task's ends of the channels to the client handles.
pub(crate) struct TaskChannels {
    pub(crate) commands: mpsc::Receiver<Command>,
    pub(crate) events: mpsc::UnboundedSender<Event>,
    pub(crate) last_zxid_seen: watch::Sender<Zxid>,
    pub(crate) end: watch::Sender<Option<LossCause>>,
}

/// Bytes to read at a time.
const READ_CHUNK: usize = 64 << 10;
/// Stop taking commands while this many bytes wait to be written.
const MAX_UNWRITTEN: usize = 1 << 20;
/// Position of the xid in a frame.
const XID_AT: std::ops::Range<usize> = 4..8;

pub(crate) fn spawn(established: Established, options: &ConnectOptions, channels: TaskChannels) {
    let Established { stream, input, session } = established;
    let now = Instant::now();
    let mut connection = Connection {
        stream,
        input,
        output: Vec::new(),
        written: 0,
        written_total: 0,
        exchange: Exchange::new(options.first_xid, options.last_zxid_seen.unwrap_or(Zxid::ZERO)),
        events: channels.events,
        last_zxid_seen: channels.last_zxid_seen,
        arrivals: 0,
        pings: PingTimer::new(now),
        session_timeout: options.keep_alive.then_some(session.timeout),
        max_outstanding: options.max_outstanding,
    };
    let mut commands = channels.commands;
    tokio::spawn(async move {
        let cause = connection.run(&mut commands).await;
        connection.end(cause.clone());
        // From here on `start` fails immediately. Requests queued earlier are failed below.
        channels.end.send_replace(Some(cause.clone()));
        commands.close();
        while let Some(command) = commands.recv().await {
            if let Command::Request { reply, .. } = command {
                let _ = reply.send(Err(Error::NotSent(cause.clone())));
            }
        }
    });
}

/// The caller of a request.
struct Waiter {
    /// `None` for the connection's own heartbeats.
    reply: Option<oneshot::Sender<Result<Reply, Error>>>,
    /// Number of bytes sent on the connection before the request.
    starts_at: u64,
}

struct Connection {
    stream: Box<dyn Stream>,
    input: FrameBuffer,
    /// Encoded requests; the first `written` bytes are sent.
    output: Vec<u8>,
    written: usize,
    /// Number of bytes sent so far.
    written_total: u64,
    exchange: Exchange<Waiter>,
    events: mpsc::UnboundedSender<Event>,
    last_zxid_seen: watch::Sender<Zxid>,
    arrivals: u64,
    pings: PingTimer<Instant>,
    /// `None` turns off heartbeats and the detection of silence.
    session_timeout: Option<Duration>,
    max_outstanding: usize,
}

impl Connection {
    /// Runs until the connection closes.
    async fn run(&mut self, commands: &mut mpsc::Receiver<Command>) -> LossCause {
        let mut batch = Vec::new();
        loop {
            let capacity = self.max_outstanding.saturating_sub(self.exchange.waiting());
            let take_commands = capacity > 0 && self.output.len() - self.written < MAX_UNWRITTEN;
            let deadline = self.next_deadline();
            let outcome = tokio::select! {
                () = ready(&*self.stream, self.written < self.output.len()) => {
                    let written = self.write();
                    // The server may have sent data before it closed.
                    self.read().and(written)
                }
                taken = commands.recv_many(&mut batch, capacity.min(1024)), if take_commands => {
                    if taken == 0 {
                        return LossCause::ClosedHere;
                    }
                    self.take(&mut batch)
                }
                () = sleep_until(deadline) => self.on_deadline(),
            };
            if let Err(cause) = outcome {
                return cause;
            }
        }
    }

    /// When the next timer is due.
    fn next_deadline(&self) -> Option<Instant> {
        let timeout = self.session_timeout?;
        let ping_at = self.pings.ping_at(timeout);
        Some(ping_at.map_or(self.pings.silent_at(timeout), |at| at.min(self.pings.silent_at(timeout))))
    }

    fn on_deadline(&mut self) -> Result<(), LossCause> {
        let (Some(timeout), now) = (self.session_timeout, Instant::now()) else { return Ok(()) };
        if self.pings.take_due(timeout, now) {
            let mut frame = Vec::new();
            Request::Ping.encode(Xid::PING, &mut frame);
            self.enqueue(OpCode::Ping, &mut frame, None);
            return self.write();
        }
        if now >= self.pings.silent_at(timeout) {
            // After a stall, received bytes may be waiting in the socket.
            self.read()?;
            if now >= self.pings.silent_at(timeout) {
                return Err(LossCause::Silence(now - self.pings.last_received()));
            }
        }
        Ok(())
    }

    fn take(&mut self, batch: &mut Vec<Command>) -> Result<(), LossCause> {
        let mut outcome = Ok(());
        for command in batch.drain(..) {
            match command {
                Command::Request { reply, .. } if outcome.is_err() => {
                    let _ = reply.send(Err(Error::NotSent(LossCause::ClosedHere)));
                }
                Command::Request { op, mut frame, reply } => self.enqueue(op, &mut frame, Some(reply)),
                Command::Disconnect => outcome = Err(LossCause::ClosedHere),
            }
        }
        outcome?;
        self.write()
    }

    fn enqueue(
        &mut self,
        op: OpCode,
        frame: &mut [u8],
        reply: Option<oneshot::Sender<Result<Reply, Error>>>,
    ) {
        let starts_at = self.written_total + (self.output.len() - self.written) as u64;
        let xid = self.exchange.send(op, Waiter { reply, starts_at });
        frame[XID_AT].copy_from_slice(&xid.0.to_be_bytes());
        self.output.extend_from_slice(frame);
    }

    /// Writes as much as the socket takes.
    fn write(&mut self) -> Result<(), LossCause> {
        while self.written < self.output.len() {
            match self.stream.try_write(&self.output[self.written..]) {
                Ok(count) => {
                    self.written += count;
                    self.written_total += count as u64;
                    self.pings.sent(Instant::now());
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(LossCause::Io(Arc::new(error))),
            }
        }
        self.output.clear();
        self.written = 0;
        Ok(())
    }

    /// Reads up to a chunk from the socket, and handles every complete frame.
    fn read(&mut self) -> Result<(), LossCause> {
        self.input.compact();
        self.input.bytes.reserve(READ_CHUNK);
        match self.stream.try_read(&mut self.input.bytes) {
            Ok(0) => return Err(LossCause::ClosedByServer),
            Ok(_) => {
                self.pings.received(Instant::now());
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => {
                return Err(LossCause::ClosedByServer);
            }
            Err(error) => return Err(LossCause::Io(Arc::new(error))),
        }
        while let Some(range) = self.input.next_frame().map_err(LossCause::Protocol)? {
            let arrival = self.arrivals;
            self.arrivals += 1;
            match self.exchange.receive(&self.input.bytes[range]).map_err(LossCause::Protocol)? {
                Incoming::Event { zxid, event } => {
                    let event = Event { zxid, kind: event.kind, path: event.path.into_owned(), arrival };
                    // The receiver may have been dropped.
                    let _ = self.events.send(event);
                }
                Incoming::Reply { tag, op, header, body } => {
                    let result = match (header.err, ErrorCode::from_code(header.err)) {
                        (0, _) => Response::decode(op, body)
                            .map(|response| Reply { zxid: header.zxid, response, arrival })
                            .map_err(Error::Reply),
                        (_, Some(code)) => Err(Error::Server(code)),
                        (code, None) => Err(Error::ServerCode(code)),
                    };
                    let zxid = self.exchange.last_zxid_seen();
                    self.last_zxid_seen.send_if_modified(|seen| std::mem::replace(seen, zxid) != zxid);
                    if let Some(reply) = tag.reply {
                        // The caller may have stopped waiting.
                        let _ = reply.send(result);
                    }
                }
            }
        }
        Ok(())
    }

    /// Fails every request that has no reply.
    fn end(self, cause: LossCause) {
        let written = self.written_total;
        for (_, waiter) in self.exchange.into_waiting() {
            if let Some(reply) = waiter.reply {
                let error = if waiter.starts_at < written { Error::OutcomeUnknown } else { Error::NotSent };
                let _ = reply.send(Err(error(cause.clone())));
            }
        }
    }
}

async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
