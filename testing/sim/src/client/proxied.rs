//! The facts about a client with which the decisions of its proxy are judged.

use ostler_wire::{OpCode, in_doubt};

use super::{Client, Purpose, Sent};
use crate::Micros;
use crate::promises::model::Model;
use crate::promises::proxy_moves::Unanswered;

impl Client {
    /// The time at which the client abandons its connection, unless it receives something.
    pub(crate) fn gives_up_at(&self) -> Micros {
        self.last_heard + self.timeout_us() * 2 / 3
    }

    /// The largest zxid that the client has received.
    pub(crate) fn shown(&self) -> i64 {
        self.shown
    }

    pub(crate) fn may_read_only(&self) -> bool {
        self.may_read_only
    }

    pub(crate) fn unanswered(&self, model: &Model, now: Micros) -> Unanswered {
        let writes = || self.pending.iter().filter(|sent| in_doubt::is_remembered(sent.op));
        let is_virtual =
            |sent: &Sent| sent.body.get(4..).is_some_and(|path| path.starts_with(b"/zookeeper/ostler"));
        let oldest_us = self.pending.front().map_or(0, |sent| now - sent.at);
        // Neither credentials nor the writes that follow a closeSession are among the pending requests.
        let has_later = self.pending.len() > 1
            || self.identified_at + oldest_us >= now
            || self.pending.iter().any(|sent| sent.op == OpCode::CloseSession);
        Unanswered {
            oldest_us,
            is_overdue: has_later && oldest_us + 1_000 >= self.timeout_us() / 4,
            has_unrepeatable: self.pending.iter().any(|sent| sent.op == OpCode::Reconfig)
                || writes().any(is_virtual),
            has_rejected: writes().any(|sent| matches!(sent.what, Purpose::Refused(_)) || sent.is_metered()),
            written_since: model
                .transactions
                .range(self.shown + 1..)
                .map(|(_, write)| write.body.len())
                .sum(),
        }
    }
}
