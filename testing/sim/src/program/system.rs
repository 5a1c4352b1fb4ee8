//! The simulated machine of a program: its clock and its connections.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use ostler_client::{AttemptError, Clock, Connecting, ServerAddress, Stream, Transport};
use ostler_wire::frame;
use parking_lot::Mutex;

/// A connection as seen by the program's machine.
#[derive(Debug, Default)]
pub(super) struct Line {
    /// The server's number.
    pub(super) server: usize,
    /// Set once the server has accepted the connection.
    pub(super) is_open: bool,
    /// The other end has closed, or the connection is broken.
    pub(super) has_ended: bool,
    /// Set once the program has dropped the connection.
    pub(super) is_dropped: bool,
    /// Bytes received and not yet read.
    pub(super) input: Vec<u8>,
    /// Bytes written and not yet sent.
    pub(super) output: Vec<u8>,
    /// Frames of which at least one byte was written since the last collection.
    pub(super) frames: Vec<Vec<u8>>,
    /// Free space in the send buffer.
    room: usize,
    /// Bytes of the last frame that have not been written.
    rest: usize,
    waker: Option<Waker>,
}

#[derive(Debug, Default)]
struct State {
    now: Duration,
    room: usize,
    opened: u64,
    lines: BTreeMap<u64, Line>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct System(Arc<Mutex<State>>);

impl System {
    /// Sets the machine's clock, and the free send buffer of each connection to `room` bytes.
    pub(super) fn begin_turn(&self, now: Duration, room: usize) {
        let mut state = self.0.lock();
        (state.now, state.room) = (now, room);
        for line in state.lines.values_mut() {
            line.room = room;
            wake(line);
        }
    }

    /// Modifies a connection, if it still exists, and wakes the tasks that wait for it.
    pub(super) fn change(&self, line: u64, change: impl FnOnce(&mut Line)) {
        if let Some(line) = self.0.lock().lines.get_mut(&line) {
            change(line);
            wake(line);
        }
    }

    /// Visits every connection, oldest first, and then removes the dropped ones.
    pub(super) fn end_turn(&self, mut look: impl FnMut(u64, &mut Line)) {
        let mut state = self.0.lock();
        state.lines.iter_mut().for_each(|(&number, line)| look(number, line));
        state.lines.retain(|_, line| !line.is_dropped);
    }
}

fn wake(line: &mut Line) {
    if let Some(waker) = line.waker.take() {
        waker.wake();
    }
}

impl Clock for System {
    fn now(&self) -> Duration {
        self.0.lock().now
    }
}

/// Returns the address of a server.
pub(super) fn address(server: usize) -> ServerAddress {
    ServerAddress { host: format!("s{}", server + 1), port: ostler_client::DEFAULT_PORT }
}

impl Transport for System {
    fn connect(&self, server: &ServerAddress) -> Connecting {
        let mut state = self.0.lock();
        state.opened += 1;
        let (number, room) = (state.opened, state.room);
        let at = server.host[1..].parse::<usize>().expect("it is one of `address`");
        state.lines.insert(number, Line { server: at - 1, room, ..Line::default() });
        let end = End { system: self.clone(), line: number };
        Box::pin(Attempt { end: Some(end), server: server.clone() })
    }
}

/// The program's end of a connection.
struct End {
    system: System,
    line: u64,
}

impl End {
    fn with<T>(&self, look: impl FnOnce(&mut Line) -> T) -> T {
        look(self.system.0.lock().lines.get_mut(&self.line).expect("it is there until it is dropped"))
    }
}

impl Drop for End {
    fn drop(&mut self) {
        self.with(|line| line.is_dropped = true);
    }
}

/// A connection that the server has not accepted yet.
struct Attempt {
    /// `None` once the future has completed.
    end: Option<End>,
    server: ServerAddress,
}

impl Future for Attempt {
    type Output = Result<Box<dyn Stream>, AttemptError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let end = self.end.take().expect("it is not polled after it is done");
        let (is_open, has_ended) = end.with(|line| {
            line.waker = Some(context.waker().clone());
            (line.is_open, line.has_ended)
        });
        if is_open {
            return Poll::Ready(Ok(Box::new(end)));
        }
        if has_ended {
            let error = io::ErrorKind::ConnectionRefused.into();
            return Poll::Ready(Err(AttemptError::Connect { server: self.server.clone(), error }));
        }
        self.end = Some(end);
        Poll::Pending
    }
}

impl Stream for End {
    fn try_read(&self, buffer: &mut Vec<u8>) -> io::Result<usize> {
        self.with(|line| {
            let count = line.input.len().min(buffer.capacity() - buffer.len());
            buffer.extend(line.input.drain(..count));
            if count == 0 && !line.has_ended { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(count) }
        })
    }

    fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        self.with(|line| {
            let count = line.room.min(bytes.len());
            if line.has_ended {
                return Err(io::ErrorKind::BrokenPipe.into());
            }
            if count == 0 {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            line.note_frames(bytes, count);
            line.room -= count;
            line.output.extend_from_slice(&bytes[..count]);
            Ok(count)
        })
    }

    fn poll_ready(&self, context: &mut Context<'_>, wants_to_write: bool) -> Poll<()> {
        self.with(|line| {
            if !line.input.is_empty() || line.has_ended || wants_to_write && line.room > 0 {
                return Poll::Ready(());
            }
            line.waker = Some(context.waker().clone());
            Poll::Pending
        })
    }
}

impl Line {
    /// Records the frames that start within the first `count` bytes of `offered`, which may begin with the rest of an
    /// earlier frame.
    fn note_frames(&mut self, offered: &[u8], count: usize) {
        let mut at = self.rest;
        while at < count {
            let length = offered[at..].first_chunk().map_or(0, |length| u32::from_be_bytes(*length));
            let end = at + frame::LENGTH_BYTES + length as usize;
            self.frames.push(offered[at..end].to_vec());
            at = end;
        }
        self.rest = at - count;
    }
}
