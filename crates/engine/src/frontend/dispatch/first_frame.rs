//! Tells the kinds of first frames apart: a handshake, a four-letter word, or a proxy's status request or report.

use ostler_tree::State;
use ostler_types::time::MonoTime;
use ostler_wire::host_report::{self, HostReport};
use ostler_wire::proxy::STATUS_REQUEST;
use ostler_wire::xid_report::{self, XidReport};
use ostler_wire::{frame, inquiry, keeper};

use crate::ConnId;
use crate::frontend::connection::ConnectionEnd;
use crate::frontend::extensions::proxied::inquiry::answer_inquiry;
use crate::frontend::{Effect, Frontend};

/// Largest ConnectRequest accepted: the record is 45 bytes with a 16-byte password.
const MAX_CONNECT_REQUEST: usize = 1024;
/// Length of a four-letter word. Only `stmk` has an argument, of 8 bytes.
const WORD_BYTES: usize = 4;
const WORD_WITH_ARGUMENT: (&[u8], usize) = (b"stmk", 12);
/// The request with which a command finds out whether a port speaks HTTP. It is expected, so it must not cause a warning.
const HTTP_PROBE: &[u8] = b"GET /api/v1/whoami ";

/// Whether these first bytes are a four-letter word. Read as the length of a frame, four letters would be more than a
/// gigabyte.
fn is_four_letter_word(bytes: &[u8]) -> bool {
    bytes.get(..WORD_BYTES).is_some_and(|word| word.iter().all(u8::is_ascii_lowercase))
}

impl Frontend {
    /// Handles the first frame, or a four-letter word, at the start of `rest`.
    pub(super) fn take_first_frame(
        &mut self,
        id: ConnId,
        rest: &[u8],
        state: &State,
        now: MonoTime,
    ) -> Option<usize> {
        if rest.len() < WORD_BYTES {
            return None;
        }
        if is_four_letter_word(rest) {
            let lacks_argument =
                &rest[..WORD_BYTES] == WORD_WITH_ARGUMENT.0 && rest.len() < WORD_WITH_ARGUMENT.1;
            if lacks_argument && self.settings.takes_trace_mask {
                return None;
            }
            self.take_four_letter_word(id, rest.to_vec());
            return Some(rest.len());
        }
        if rest.starts_with(HTTP_PROBE) {
            self.close(id, ConnectionEnd::TextAnswered);
            return Some(rest.len());
        }
        if rest.starts_with(STATUS_REQUEST) {
            self.proxies.write_status(&mut self.connections[id], &self.settings, state, now);
            handle!(self, id).flush();
            return Some(STATUS_REQUEST.len());
        }
        if rest.starts_with(host_report::PREFIX) {
            self.settings.recorder.proxy_probed(self.connections[id].peer.ip(), HostReport::decode(rest)?);
            return Some(host_report::BYTES);
        }
        if rest.starts_with(xid_report::PREFIX) {
            self.settings.recorder.proxy_counted(
                self.connections[id].peer.ip(),
                XidReport::decode(rest)?,
                now,
            );
            return Some(xid_report::BYTES);
        }
        if rest.starts_with(inquiry::PREFIX) {
            return answer_inquiry(handle!(self, id), &self.settings, rest, state, now);
        }
        match keeper::Handshake::scan(rest) {
            keeper::Handshake::Other => {}
            keeper::Handshake::Partial => return None,
            keeper::Handshake::Whole { dialect, request, len } => {
                self.connections[id].begin_transport(dialect, &rest[len..]);
                self.handle_connect(id, &request, state, now);
                return Some(rest.len());
            }
        }
        match frame::scan(rest, MAX_CONNECT_REQUEST) {
            frame::Scan::NeedMore(_) => None,
            frame::Scan::Frame(range) => {
                let end = range.end;
                self.handle_connect(id, &rest[range], state, now);
                Some(end)
            }
            frame::Scan::Negative(_) | frame::Scan::TooLong { .. } => {
                self.close(id, ConnectionEnd::BadHandshake);
                Some(rest.len())
            }
        }
    }

    fn take_four_letter_word(&mut self, id: ConnId, bytes: Vec<u8>) {
        if self.connections[id].proxy.is_surplus() {
            return handle!(self, id).refuse_surplus(&*self.settings.admission);
        }
        let connection = &mut self.connections[id];
        connection.session.begin_text();
        connection.stats.received += 1;
        let (token, peer) = (connection.token, connection.peer.ip());
        self.effects.push(Effect::Text(token, bytes, peer));
    }

    /// Handles a half-close by the client. Returns whether the client still gets a response. That is the case after a
    /// four-letter word: `nc` closes its side at the end of its input, and then reads.
    pub fn input_ended(&mut self, id: ConnId) -> bool {
        let Some(connection) = self.connections.get_mut(id) else { return false };
        if connection.session.is_fresh() && is_four_letter_word(connection.decoder.buffer()) {
            // No argument will follow.
            let word = connection.decoder.take_buffer();
            self.take_four_letter_word(id, word);
        }
        self.connections[id].session.is_text()
    }
}
