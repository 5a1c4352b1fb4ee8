//! Paths and text format of ZooKeeper's quota znodes.

use std::fmt;

use ostler_client::{Client, Error, ErrorCode, Version};
use serde::Serialize;

use crate::shell::failure::{At, Failure, Result};
use crate::shell::session::Session;

const TOP: &str = "/zookeeper/quota";
pub(super) const LIMITS: &str = "zookeeper_limits";
const STATS: &str = "zookeeper_stats";

/// Limits or usage. An absent value is -1 in ZooKeeper's text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Quota {
    pub(super) count: Option<i64>,
    pub(super) bytes: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) count_hard_limit: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) bytes_hard_limit: Option<i64>,
    /// Set for usage, which is printed without hard limits.
    #[serde(skip)]
    pub(super) is_usage: bool,
}

impl Quota {
    pub(super) fn read(data: &[u8]) -> Quota {
        let mut quota = Quota { is_usage: true, ..Quota::default() };
        for pair in String::from_utf8_lossy(data).split([',', ';']) {
            // The extra `=` in `bytes=5=` makes old servers ignore the remaining fields.
            let mut parts = pair.split('=');
            let (name, value) = (parts.next(), parts.next().and_then(|value| value.parse::<i64>().ok()));
            let value = value.filter(|&value| value >= 0);
            match name {
                Some("count") => quota.count = value,
                Some("bytes") => quota.bytes = value,
                Some("countHardLimit") => (quota.count_hard_limit, quota.is_usage) = (value, false),
                Some("byteHardLimit") => (quota.bytes_hard_limit, quota.is_usage) = (value, false),
                _ => {}
            }
        }
        quota
    }
}

impl fmt::Display for Quota {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = |value: Option<i64>| value.unwrap_or(-1);
        write!(f, "count={},bytes={}", number(self.count), number(self.bytes))?;
        if !self.is_usage {
            let (bytes, count) = (number(self.bytes_hard_limit), number(self.count_hard_limit));
            write!(f, "=;byteHardLimit={bytes};countHardLimit={count}")?;
        }
        Ok(())
    }
}

/// Returns the znode that holds the quota of `path`, the parent of its limits and stats znodes.
pub(super) fn place(path: &str) -> String {
    format!("{TOP}{}", path.trim_end_matches('/'))
}

pub(super) fn limits(path: &str) -> String {
    format!("{}/{LIMITS}", place(path))
}

pub(super) fn stats(path: &str) -> String {
    format!("{}/{STATS}", place(path))
}

/// Returns the path that the quota znode `place` applies to.
pub(super) fn owner(place: &str) -> &str {
    place.strip_prefix(TOP).filter(|path| !path.is_empty()).unwrap_or("/")
}

/// Returns the session's client. Fails if the session has a chroot.
pub(super) fn client(session: &Session) -> Result<Client> {
    if session.chroot().is_some() {
        let text = "quota commands do not work in a chroot: reconnect without the chroot path";
        return Err(Failure::Message(text.to_owned()));
    }
    session.client()
}

/// The limits of `path`, if it has a quota.
pub(super) async fn read_limits(client: &Client, path: &str) -> Result<Option<(Quota, Version)>> {
    match client.get_data(&limits(path)).await {
        Ok((data, stat)) => {
            Ok(Some((Quota { is_usage: false, ..Quota::read(&data) }, Version::Exactly(stat.version))))
        }
        Err(Error::Server { code: ErrorCode::NoNode, .. }) => Ok(None),
        Err(error) => Err(error).at(path),
    }
}

pub(super) fn none(path: &str) -> Failure {
    Failure::Message(format!("quota for {path} does not exist."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_and_usage_are_written_as_zookeeper_does() {
        for text in [
            "count=3,bytes=-1=;byteHardLimit=-1;countHardLimit=-1",
            "count=-1,bytes=100=;byteHardLimit=200;countHardLimit=5",
            "count=5,bytes=11",
        ] {
            assert_eq!(Quota::read(text.as_bytes()).to_string(), text);
        }
        assert_eq!(Quota::read(b"count=x,,=\xff").to_string(), "count=-1,bytes=-1");
    }

    #[test]
    fn quota_paths() {
        assert_eq!(limits("/a/b"), "/zookeeper/quota/a/b/zookeeper_limits");
        assert_eq!(limits("/"), "/zookeeper/quota/zookeeper_limits");
        assert_eq!((owner(&place("/a/b")), owner(&place("/"))), ("/a/b", "/"));
    }
}
