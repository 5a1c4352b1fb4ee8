//! Sequential names are unique and ordered by zxid, even with several creators and concurrent deletes (ZooKeeper:
//! sequence nodes have unique naming). Versions advance with the zxid, and are never -1.

use std::collections::BTreeMap;

use super::{CheckResult, violation};

#[derive(Debug, Default)]
pub(crate) struct Sequential {
    /// By parent: sequence number by zxid.
    known: BTreeMap<String, BTreeMap<i64, i32>>,
    /// By znode: data version and ACL version by zxid.
    versions: BTreeMap<String, BTreeMap<i64, [i32; 2]>>,
    pub(crate) checks: u64,
}

impl Sequential {
    /// Checks the response to a sequential create.
    pub(crate) fn created(&mut self, path: &str, zxid: i64) -> CheckResult {
        self.checks += 1;
        let digits = path.get(path.len().saturating_sub(10)..).unwrap_or_default();
        let (Ok(number), Some((parent, _))) = (digits.parse::<i32>(), path.rsplit_once('/')) else {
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

    /// Checks the response to a setData or setACL of a znode that is never deleted.
    pub(crate) fn changed(&mut self, path: &str, zxid: i64, versions: [i32; 2]) -> CheckResult {
        self.checks += 1;
        let known = self.versions.entry(path.to_owned()).or_default();
        known.insert(zxid, versions);
        // As in ZooKeeper, -2147483648 follows 2147483647.
        let precedes = |old: [i32; 2], new: [i32; 2]| {
            old != new && old.into_iter().zip(new).all(|(old, new)| new.wrapping_sub(old) >= 0)
        };
        if versions.contains(&-1)
            || known.range(..zxid).next_back().is_some_and(|(_, &old)| !precedes(old, versions))
            || known.range(zxid + 1..).next().is_some_and(|(_, &new)| !precedes(versions, new))
        {
            return violation!(Sequential, "{path} has the versions {versions:?} at zxid {zxid:#x}");
        }
        Ok(())
    }
}
