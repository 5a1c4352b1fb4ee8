//! Tenants (`docs/reference/semantics.md`, "Tenants"). The model keeps no index: it reads the definitions each time.
//!
//! It knows the definitions that simulated clients write, which have no identities, no shared networks and no nested quotas.

use ostler_types::{Acl, AuthId, Perms};

use super::access::allows;
use super::quota::{self, limits_of, stats_of};
use super::writes::{BAD_ARGUMENTS, NO_AUTH, Writer};
use super::znodes::{Znode, Znodes};

pub const TENANTS: &str = "/zookeeper/tenants";
/// The first feature level with tenants.
const LEVEL: u32 = 5;

/// A change of a znode.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Edit<'a> {
    Create { data: &'a [u8], is_persistent: bool },
    SetData(&'a [u8]),
    SetAcl,
    Delete,
}

/// Returns the ACL that servers give to a definition.
pub(crate) fn definition_acl() -> Vec<Acl> {
    vec![Acl::new(Perms::ALL, "super", ""), Acl::new(Perms::READ, "world", "anyone")]
}

fn is_definition(znode: &Znode) -> bool {
    znode.acl.first().is_some_and(|entry| entry.id.scheme == "super")
}

fn is_within(path: &str, subtree: &str) -> bool {
    path.strip_prefix(subtree).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns the subtree and the weight of a valid definition.
fn parse(data: &[u8]) -> Option<(&str, u32)> {
    let (mut subtree, mut weight) = (None, 1);
    for line in std::str::from_utf8(data).ok()?.lines() {
        match line.split_once('=')? {
            ("subtree", path) => subtree = Some(path),
            ("weight", number) => weight = number.parse().ok().filter(|weight| (1..=100).contains(weight))?,
            ("maxSessions" | "maxWatches" | "maxWritesPerSecond" | "network", _) => {}
            _ => return None,
        }
    }
    Some((subtree?, weight))
}

impl Znode {
    /// Whether a client may make a read that needs one of these permissions. A definition with a network is only the super user's.
    pub fn may_read(&self, wanted: i32, who: &[AuthId]) -> bool {
        let has_network =
            || String::from_utf8_lossy(self.bytes()).lines().any(|it| it.starts_with("network="));
        allows(if is_definition(self) && has_network() { &self.acl[..1] } else { &self.acl }, wanted, who)
    }
}

impl Znodes {
    /// Returns the name, subtree and weight of each tenant, by name.
    pub fn tenants(&self) -> impl Iterator<Item = (&str, &str, u32)> {
        self.below(TENANTS).filter(|(_, znode)| is_definition(znode)).filter_map(|(path, znode)| {
            let (subtree, weight) = parse(znode.bytes())?;
            Some((&path[TENANTS.len() + 1..], subtree, weight))
        })
    }

    pub(crate) fn is_in_tenant(&self, path: &str) -> bool {
        self.tenants().any(|(_, subtree, _)| is_within(path, subtree))
    }

    /// Checks an edit against the rules for definitions and their quotas. Returns the subtree that it gives to a tenant.
    pub(crate) fn check_tenants<'a>(
        &self,
        by: Writer<'_>,
        path: &str,
        edit: Edit<'a>,
    ) -> Result<Option<&'a str>, i32> {
        let is_quota = path.strip_prefix(quota::TOP).is_some_and(|path| self.is_in_tenant(path));
        if by.rules.level < LEVEL || !is_quota && !is_within(path, TENANTS) {
            return Ok(None);
        }
        if !by.who.iter().any(|identity| identity.scheme == "super") {
            return Err(NO_AUTH);
        }
        if is_quota || path == TENANTS {
            return match (path.rsplit('/').next(), edit) {
                (_, Edit::SetAcl) | (Some("zookeeper_limits"), Edit::SetData(_)) => Ok(None),
                (Some("zookeeper_limits" | "zookeeper_stats"), _) => Err(BAD_ARGUMENTS),
                _ => Ok(None),
            };
        }
        let data = match edit {
            Edit::Delete => return Ok(None),
            Edit::Create { data, is_persistent: true } => data,
            Edit::SetData(data) if self.now(path).is_some_and(is_definition) => data,
            _ => return Err(BAD_ARGUMENTS),
        };
        let (subtree, _) = parse(data).ok_or(BAD_ARGUMENTS)?;
        let overlaps = self.tenants().any(|(name, other, _)| {
            name != &path[TENANTS.len() + 1..] && (is_within(subtree, other) || is_within(other, subtree))
        });
        let has_quota = [limits_of(subtree), stats_of(subtree)].iter().all(|path| self.now(path).is_some());
        if has_quota && !overlaps { Ok(Some(subtree)) } else { Err(BAD_ARGUMENTS) }
    }
}
