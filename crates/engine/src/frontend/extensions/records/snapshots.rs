//! Snapshot downloads by clients (protocol, "Snapshots"). The frontend checks permissions and keeps the reply in
//! request order; the server reads the files.

use std::fmt;

use ostler_types::time::MonoTime;
use ostler_types::{ErrorCode, LogIndex, Stat, Zxid};
use ostler_wire::{OpCode, ReplyWriter};

use crate::frontend::request::ClientRequest;
use crate::frontend::request::request_queue::Wait;
use crate::frontend::stats::audit;
use crate::frontend::{Effect, Frontend};
use crate::{ConnId, ConnToken};

/// Identifies a snapshot file of a server. Two snapshots at the same index are different files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotName {
    /// Index of the last log entry in the snapshot.
    pub index: LogIndex,
    /// Start time of the snapshot, in milliseconds since the Unix epoch.
    pub created_ms: u64,
}

impl fmt::Display for SnapshotName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}-{:x}", self.index.0, self.created_ms)
    }
}

/// A super user's request for this server's snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotRead {
    /// Write a snapshot of the current state and describe it.
    New,
    /// Read a part of a file.
    Part {
        /// The file.
        name: SnapshotName,
        /// The part number, from 0.
        part: u64,
    },
}

impl SnapshotRead {
    /// Parses a name below `/zookeeper/ostler/snapshots`.
    pub(in crate::frontend) fn parse(name: &str) -> Option<SnapshotRead> {
        if name == "new" {
            return Some(SnapshotRead::New);
        }
        let (file, part) = name.split_once('/')?;
        let (index, created_ms) = file.split_once('-')?;
        let number = |digits: &str, radix| {
            // `from_str_radix` would accept a sign.
            let is_number = digits.bytes().all(|byte| byte.is_ascii_hexdigit());
            u64::from_str_radix(digits, radix).ok().filter(|_| is_number)
        };
        let name = SnapshotName { index: LogIndex(number(index, 16)?), created_ms: number(created_ms, 16)? };
        Some(SnapshotRead::Part { name, part: number(part, 10)? })
    }
}

impl Frontend {
    /// Requests a snapshot read from the server.
    pub(in crate::frontend) fn fetch_snapshot(
        &mut self,
        id: ConnId,
        request: &ClientRequest<'_>,
        read: SnapshotRead,
    ) {
        if read == SnapshotRead::New {
            audit::snapshot(&self.connections[id], &self.settings);
        }
        self.delegate(id, request, Effect::Snapshot(self.connections[id].token, read));
    }

    /// Leaves the reply to the server. The connection's later requests wait behind this one.
    pub(in crate::frontend) fn delegate(&mut self, id: ConnId, request: &ClientRequest<'_>, effect: Effect) {
        handle!(self, id).update_queue(|queue| queue.begin_reply(request.released(0), Wait::Snapshot));
        self.effects.push(effect);
    }

    /// Delivers the result of an [`Effect::Snapshot`], an [`Effect::Api`] or an [`Effect::Connections`].
    pub fn answer_snapshot(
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
                handle!(self, id).update_queue(|queue| queue.end_reply(Wait::Snapshot))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_understood_as_they_are_given() {
        let name = SnapshotName { index: LogIndex(0x1f), created_ms: u64::MAX };
        let read = SnapshotRead::Part { name, part: 10 };
        assert_eq!(SnapshotRead::parse(&format!("{name}/10")), Some(read));
        assert_eq!(SnapshotRead::parse("new"), Some(SnapshotRead::New));
        for wrong in ["", "new/1", "1-2", "1-2/", "1-2/a", "1-2/3/4", "1/2", "+1-2/3", "1-2/+3", "-/0"] {
            assert_eq!(SnapshotRead::parse(wrong), None, "{wrong}");
        }
    }
}
