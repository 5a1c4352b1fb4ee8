//! A multi is atomic (ZooKeeper: atomicity of multi). Clients create and write a pair of znodes only through multis
//! that do the same to both, so a client that reads the pair at one zxid must find them equal.

use ostler_wire::multi::OpResult;

use super::{CheckResult, violation};

#[derive(Debug, Default)]
pub(crate) struct Multi {
    pub(crate) checks: u64,
}

impl Multi {
    /// Checks a pair that one multiRead has returned.
    pub(crate) fn read(&mut self, client: usize, zxid: i64, pair: &[OpResult]) -> CheckResult {
        self.checks += 1;
        match pair {
            [OpResult::GetData { data: one, stat: s1 }, OpResult::GetData { data: other, stat: s2 }]
                if one == other && (s1.mzxid, s1.version) == (s2.mzxid, s2.version) =>
            {
                Ok(())
            }
            [OpResult::Error(one), OpResult::Error(other)] if one == other => Ok(()),
            _ => violation!(Multi, "client {client} reads, at {zxid:#x}, half of a multi: {pair:?}"),
        }
    }
}
