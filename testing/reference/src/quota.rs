//! Quotas (`docs/reference/semantics.md`, "Quotas"). The model keeps no index: it looks the limits up in the znodes
//! each time.

use bytes::Bytes;

use super::znodes::{TransactionTime, Znodes};

pub(crate) const TOP: &str = "/zookeeper/quota";

/// The limits or the usage of a subtree; -1 means no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quota {
    pub count: i64,
    pub bytes: i64,
    pub hard_count: Option<i64>,
    pub hard_bytes: Option<i64>,
}

impl Quota {
    fn of(count: i64, bytes: i64) -> Quota {
        Quota { count, bytes, hard_count: None, hard_bytes: None }
    }

    fn read(text: &[u8]) -> Quota {
        let mut quota = Quota::of(-1, -1);
        for field in text.split(|byte| b",;".contains(byte)) {
            let mut sides = field.split(|&byte| byte == b'=');
            let (Some(key), Some(value)) = (sides.next(), sides.next()) else { continue };
            let value = std::str::from_utf8(value).ok().and_then(|value| value.parse().ok()).unwrap_or(-1);
            match key {
                b"count" => quota.count = value,
                b"bytes" => quota.bytes = value,
                b"countHardLimit" => quota.hard_count = Some(value),
                b"byteHardLimit" => quota.hard_bytes = Some(value),
                _ => {}
            }
        }
        quota
    }

    fn text(&self) -> String {
        let hard = |name: &str, limit: Option<i64>| limit.map(|limit| format!(";{name}={limit}"));
        let hard = [hard("byteHardLimit", self.hard_bytes), hard("countHardLimit", self.hard_count)];
        let hard: String = hard.into_iter().flatten().collect();
        let equals = if hard.is_empty() { "" } else { "=" };
        format!("count={},bytes={}{equals}{hard}", self.count, self.bytes)
    }
}

/// Returns the subtree that a znode called `name` below `/zookeeper/quota` refers to.
fn subtree_of<'a>(path: &'a str, name: &str) -> Option<&'a str> {
    let subtree = path.strip_prefix(TOP)?.strip_suffix(name)?.strip_suffix('/')?;
    subtree.starts_with('/').then_some(subtree)
}

pub(crate) fn limits_of(subtree: &str) -> String {
    format!("{TOP}{subtree}/zookeeper_limits")
}

pub(crate) fn stats_of(subtree: &str) -> String {
    format!("{TOP}{subtree}/zookeeper_stats")
}

impl Znodes {
    fn quota_in(&self, path: &str) -> Option<Quota> {
        Some(Quota::read(self.now(path)?.bytes()))
    }

    /// Returns every subtree that has limits, with its limits and usage.
    pub fn quotas(&self) -> impl Iterator<Item = (&str, Quota, Option<Quota>)> {
        self.below(TOP).filter_map(|(path, znode)| {
            let subtree = subtree_of(path, "zookeeper_limits")?;
            Some((subtree, Quota::read(znode.bytes()), self.quota_in(&stats_of(subtree))))
        })
    }

    /// The innermost subtree around a znode that has limits.
    fn governing<'p>(&self, path: &'p str) -> Option<&'p str> {
        if self.now(TOP).is_none_or(|top| top.stat.num_children == 0) {
            return None;
        }
        let ends = path.match_indices('/').map(|(at, _)| at).chain([path.len()]);
        let mut around = ends.filter(|&end| end > 0).map(|end| &path[..end]).rev();
        around.find(|subtree| self.now(&limits_of(subtree)).is_some())
    }

    /// Returns whether a write that adds `count` znodes and `bytes` exceeds a hard limit.
    pub(crate) fn is_over_quota(&self, path: &str, count: i64, bytes: i64) -> bool {
        let Some(subtree) = self.governing(path) else { return false };
        let (Some(limits), Some(used)) =
            (self.quota_in(&limits_of(subtree)), self.quota_in(&stats_of(subtree)))
        else {
            return false;
        };
        let is_over = |change: i64, used: i64, limit: Option<i64>| {
            change != 0 && limit.is_some_and(|limit| limit > -1 && used.saturating_add(change) > limit)
        };
        is_over(count, used.count, limits.hard_count) || is_over(bytes, used.bytes, limits.hard_bytes)
    }

    /// Adds a write to the usage.
    pub(crate) fn charge(&mut self, path: &str, count: i64, bytes: i64, at: TransactionTime) {
        let Some(stats) = self.governing(path).map(stats_of) else { return };
        let Some(mut used) = self.quota_in(&stats) else { return };
        used.count = used.count.saturating_add(count);
        used.bytes = used.bytes.saturating_add(bytes);
        self.rewrite(&stats, used, at);
    }

    /// Computes a subtree's usage if the new znode `path` is its stats znode.
    pub(crate) fn count_subtree(&mut self, path: &str, at: TransactionTime) {
        let Some(subtree) = subtree_of(path, "zookeeper_stats") else { return };
        let top = self.now(subtree).map(|top| (subtree, top));
        let (mut count, mut bytes) = (0, 0);
        for (_, znode) in top.into_iter().chain(self.below(subtree)) {
            (count, bytes) = (count + 1, bytes + znode.bytes().len() as i64);
        }
        self.rewrite(path, Quota::of(count, bytes), at);
    }

    /// Updates a stats znode without a transaction of its own.
    fn rewrite(&mut self, path: &str, used: Quota, at: TransactionTime) {
        let mut znode = self.now(path).expect("checked above").clone();
        let text = Bytes::from(used.text());
        znode.stat.data_length = text.len() as i32;
        znode.data = Some(text);
        self.put(at.zxid, path, Some(znode));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_read_and_counts_written_as_clients_do() {
        let text = "count=3,bytes=40=;byteHardLimit=9;countHardLimit=7";
        let quota = Quota { count: 3, bytes: 40, hard_count: Some(7), hard_bytes: Some(9) };
        assert_eq!((Quota::read(text.as_bytes()), quota.text()), (quota, text.to_owned()));
        assert_eq!(Quota::of(1, -1).text(), "count=1,bytes=-1");
        assert_eq!(Quota::read(b"nonsense"), Quota::of(-1, -1));
        assert_eq!(subtree_of("/zookeeper/quota/a/b/zookeeper_limits", "zookeeper_limits"), Some("/a/b"));
        assert_eq!(subtree_of("/zookeeper/quota/zookeeper_limits", "zookeeper_limits"), None);
    }
}
