//! An ephemeral lives exactly as long as its session: it exists until it is deleted or the session ends, and is removed
//! in the same transaction (invariant 9; ZooKeeper: ephemeral nodes).

use super::model::{End, Model};
use super::{CheckResult, violation};

#[derive(Debug, Default)]
pub(crate) struct Ephemerals {
    pub(crate) checks: u64,
}

impl Ephemerals {
    /// Checks a server that has applied the end of a session that owned `owned`. `exists` queries its state.
    pub(crate) fn ended(
        &mut self,
        end: End,
        owned: &[String],
        model: &Model,
        exists: impl Fn(&str) -> bool,
    ) -> CheckResult {
        self.checks += owned.len() as u64;
        for path in owned {
            let is_there_again = model.znodes.at(path, i64::MAX).is_some();
            if exists(path) && !is_there_again {
                return violation!(
                    Ephemerals,
                    "{path} still exists after its session ended at {:#x}",
                    end.zxid
                );
            }
        }
        Ok(())
    }
}
