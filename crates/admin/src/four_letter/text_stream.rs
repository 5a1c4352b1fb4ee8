//! Sends the response to a four-letter word in parts, as fast as its client reads.

use std::io;
use std::time::{Duration, Instant};

use ostler_engine::ConnToken;
use ostler_runtime::messages::{WorkerHandle, WorkerMessage};

use crate::handle::QUERY_TIMEOUT;

/// Size of a part, and the unsent bytes above which the next part waits.
const PART_BYTES: usize = 256 << 10;
/// Interval at which a full connection is checked.
const POLL: Duration = Duration::from_millis(2);
/// A client that reads nothing for this long does not get the rest. Other lists wait meanwhile.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct TextStream<'a> {
    worker: &'a WorkerHandle,
    connection: ConnToken,
    buffer: Vec<u8>,
}

impl TextStream<'_> {
    pub(crate) fn new(worker: &WorkerHandle, connection: ConnToken) -> TextStream<'_> {
        TextStream { worker, connection, buffer: Vec::new() }
    }

    /// Sends the end of the response, and closes the connection.
    pub(crate) fn finish(mut self, mut end: Vec<u8>) {
        end.splice(..0, self.buffer.drain(..));
        self.worker.send(WorkerMessage::Answer(self.connection, end));
    }

    /// Returns the connection's unsent bytes.
    fn send(&self, part: Vec<u8>) -> io::Result<usize> {
        let connection = self.connection;
        let unsent = self.worker.run_step(move |frontend| frontend.answer_text_part(connection, &part));
        unsent.recv_timeout(QUERY_TIMEOUT).ok().flatten().ok_or(io::ErrorKind::BrokenPipe.into())
    }
}

impl io::Write for TextStream<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == PART_BYTES {
            self.flush()?;
        }
        let taken = bytes.len().min(PART_BYTES - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        let part = std::mem::take(&mut self.buffer);
        let (mut unsent, mut progress) = (self.send(part)?, Instant::now());
        while unsent > PART_BYTES {
            if progress.elapsed() > STALL_TIMEOUT {
                return Err(io::ErrorKind::TimedOut.into());
            }
            std::thread::sleep(POLL);
            let before = std::mem::replace(&mut unsent, self.send(Vec::new())?);
            if unsent < before {
                progress = Instant::now();
            }
        }
        Ok(())
    }
}
