//! The state that a plain read shows is no older than the serving lease (invariant 8b; ZooKeeper: timeliness).

use super::{CheckResult, violation};

#[derive(Debug, Default)]
pub(crate) struct Freshness {
    pub(crate) checks: u64,
}

impl Freshness {
    /// Checks a read that shows `zxid`. `floor` was committed one serving lease before the read was sent.
    pub(crate) fn read(&mut self, client: usize, zxid: i64, floor: i64) -> CheckResult {
        self.checks += 1;
        if zxid < floor {
            return violation!(
                Freshness,
                "client {client} reads {zxid:#x} although {floor:#x} was committed a serving lease before that"
            );
        }
        Ok(())
    }
}
