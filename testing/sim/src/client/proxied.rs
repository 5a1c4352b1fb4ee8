//! The facts about a client with which the decisions of its proxy are judged.

use ostler_wire::{OpCode, in_doubt};

use super::{Client, Purpose, Sent};
use crate::Micros;
use crate::promises::model::Model;
use crate::promises::proxy_moves::Unanswered;

/// Length of a request whose reply may exceed the 1 KiB that servers retain of a failed write.
const LONG_BYTES: usize = 1 << 10;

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
        // The record has the quota error of a multi only in ZooKeeper's form.
        let is_translated =
            |sent: &Sent| sent.op == OpCode::Multi && self.keeper.is_some() && model.rules.enforces_quota;
        Unanswered {
            oldest_us: self.pending.front().map_or(0, |sent| now - sent.at),
            has_unrepeatable: self.pending.iter().any(|sent| sent.op == OpCode::Reconfig)
                || writes().any(is_virtual),
            has_rejected: writes().any(|sent| matches!(sent.what, Purpose::Refused(_)) || sent.is_metered()),
            has_unrecorded: writes().any(|sent| sent.body.len() > LONG_BYTES || is_translated(sent)),
            written_since: model
                .transactions
                .range(self.shown + 1..)
                .map(|(_, write)| write.body.len())
                .sum(),
        }
    }
}
