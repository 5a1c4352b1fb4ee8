//! Sends the replies that the server provides: those to four-letter words, and to reads of snapshots, of the list of clients and of the API.

use ostler_types::time::MonoTime;
use ostler_types::{ErrorCode, Stat, Zxid};
use ostler_wire::{OpCode, ReplyWriter};

use crate::ConnToken;
use crate::frontend::Frontend;
use crate::frontend::connection::ConnectionEnd;
use crate::frontend::request::ClientRequest;
use crate::frontend::request::request_queue::Wait;

impl Frontend {
    /// Sends the response to a four-letter word and closes the connection.
    pub fn answer_text(&mut self, connection: ConnToken, text: &[u8]) {
        if self.connections.is_current(connection) {
            self.connections[connection.id].output.bytes().extend_from_slice(text);
            self.close(connection.id, ConnectionEnd::TextAnswered);
        }
    }

    /// Sends a part of the response to a four-letter word, which [`answer_text`](Self::answer_text) ends. Returns the number
    /// of unsent bytes, or `None` if the connection has closed.
    pub fn answer_text_part(&mut self, connection: ConnToken, text: &[u8]) -> Option<usize> {
        if !self.connections.is_open(connection) {
            return None;
        }
        self.connections[connection.id].output.bytes().extend_from_slice(text);
        handle!(self, connection.id).flush();
        Some(self.connections[connection.id].output.len())
    }

    /// Delivers the result of the [effects](crate::Effect) `Snapshot`, `Api` and `Connections`.
    pub fn answer_delegated(
        &mut self,
        connection: ConnToken,
        answer: Result<Vec<u8>, ErrorCode>,
        now: MonoTime,
    ) {
        self.serve_locked(now, |frontend, state| {
            frontend.finish_delegated(connection, answer, state.last_zxid(), now)
        });
    }

    fn finish_delegated(
        &mut self,
        connection: ConnToken,
        answer: Result<Vec<u8>, ErrorCode>,
        zxid: Zxid,
        now: MonoTime,
    ) {
        let id = connection.id;
        // The client may have disconnected in the meantime.
        if self.connections.is_open(connection)
            && !handle!(self, id).close_if_lease_ended(&self.settings.lease, now)
            && let Some(ClientRequest { xid, .. }) =
                handle!(self, id).update_queue(|queue| queue.end_reply(Wait::Delegated))
        {
            let output = self.connections[id].output.bytes();
            let mut reply = ReplyWriter::begin(output, xid, zxid, answer.as_ref().err().copied());
            if let Ok(bytes) = &answer {
                reply
                    .data_and_stat(Some(bytes), &Stat { data_length: bytes.len() as i32, ..Stat::default() });
            }
            drop(reply);
            // The work of other threads does not count as latency.
            self.answered(id, OpCode::GetData, xid, zxid, now, now);
            handle!(self, id).make_runnable();
        }
    }
}
