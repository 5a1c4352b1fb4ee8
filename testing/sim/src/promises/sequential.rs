//! Sequential names are unique and ordered by zxid, even with several creators and concurrent deletes (ZooKeeper:
//! sequence nodes have unique naming).

use std::collections::BTreeMap;

use super::{CheckResult, violation};

#[derive(Debug, Default)]
pub(crate) struct Sequential {
    /// By parent: sequence number by zxid.
    known: BTreeMap<String, BTreeMap<i64, u64>>,
    pub(crate) checks: u64,
}

impl Sequential {
    /// Checks the response to a sequential create.
    pub(crate) fn created(&mut self, path: &str, zxid: i64) -> CheckResult {
        self.checks += 1;
        let digits = path.get(path.len().saturating_sub(10)..).unwrap_or_default();
        let (Ok(number), Some((parent, _))) = (digits.parse::<u64>(), path.rsplit_once('/')) else {
            return violation!(Sequential, "{path} is not a sequential name");
        };
        let known = self.known.entry(parent.to_owned()).or_default();
        if known.insert(zxid, number).is_some() {
            return violation!(Sequential, "two sequential znodes of zxid {zxid:#x}");
        }
        let before = known.range(..zxid).next_back();
        let after = known.range(zxid + 1..).next();
        if before.is_some_and(|(_, &other)| other >= number)
            || after.is_some_and(|(_, &other)| other <= number)
        {
            return violation!(Sequential, "{path}, of zxid {zxid:#x}, is out of order");
        }
        Ok(())
    }
}
