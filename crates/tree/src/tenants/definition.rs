//! A tenant's definition, and its text: lines of `key=value`. Apply rejects invalid text, so any change to what is
//! valid needs a new feature level.

use std::collections::BTreeSet;
use std::sync::Arc;

use ostler_types::{AuthId, Perms, ZnodePath};

use super::{TENANTS_ROOT, TenantError};
use crate::acl::{self, Network};
use crate::quota::{LIMITS, STATS};

/// Maximum length of a name, in bytes. Names are metric labels.
const MAX_NAME_BYTES: usize = 64;
/// Maximum length of a subtree's path, in bytes. It bounds the work of a lookup by path.
pub(super) const MAX_SUBTREE_BYTES: usize = 512;
/// Maximum size of the text, in bytes: room for about a thousand identities.
const MAX_TEXT_BYTES: usize = 64 << 10;

/// A named subtree with a weight and limits. Its limits on znodes and bytes are in its quota.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tenant {
    pub name: Arc<str>,
    pub subtree: Arc<str>,
    /// From 1 to 100.
    pub weight: u32,
    pub max_sessions: Option<u64>,
    pub max_watches: Option<u64>,
    /// At least 1.
    pub max_writes_per_second: Option<u64>,
    /// Clients with one of these identities, or in one of these networks, belong to the tenant on any path.
    pub identities: Vec<AuthId>,
    pub networks: Vec<Network>,
}

impl Tenant {
    /// The version of the text. Version 1 has no `version` line, because 0.3.0 rejects one and all members must agree.
    /// A later version starts with `version=N`, from the feature level that introduces it.
    pub const VERSION: u32 = 1;

    /// A tenant of weight 1 without limits.
    pub fn new(name: &str, subtree: &str) -> Tenant {
        Tenant {
            name: name.into(),
            subtree: subtree.into(),
            weight: 1,
            max_sessions: None,
            max_watches: None,
            max_writes_per_second: None,
            identities: Vec::new(),
            networks: Vec::new(),
        }
    }

    /// Parses and validates the data of a tenant's znode.
    pub fn parse(name: &str, data: &[u8]) -> Result<Tenant, TenantError> {
        check_length(data.len())?;
        let text = str::from_utf8(data).map_err(|_| invalid("definition of", name, "UTF-8"))?;
        let (mut tenant, mut seen) = (Tenant::new(name, ""), BTreeSet::new());
        for line in text.lines() {
            let (key, value) = line.split_once('=').ok_or_else(|| invalid("line", line, "KEY=VALUE"))?;
            let no_number = |_| invalid("line", line, "a number");
            match key {
                "identity" => tenant.identities.push(Tenant::parse_identity(value)?),
                "network" => tenant.networks.push(Tenant::parse_network(value)?),
                _ if !seen.insert(key) => return Err(invalid("line", line, "this key only once")),
                "version" => return Err(invalid("line", line, "version 1, which has no such line")),
                "subtree" => tenant.subtree = value.into(),
                "weight" => tenant.weight = value.parse().map_err(no_number)?,
                "maxSessions" => tenant.max_sessions = Some(value.parse().map_err(no_number)?),
                "maxWatches" => tenant.max_watches = Some(value.parse().map_err(no_number)?),
                "maxWritesPerSecond" => {
                    tenant.max_writes_per_second = Some(value.parse().map_err(no_number)?)
                }
                _ => return Err(invalid("line", line, "a known key")),
            }
        }
        tenant.validate().map(|()| tenant)
    }

    /// Parses `scheme:id` as in an ACL, for the schemes that authenticate.
    pub fn parse_identity(text: &str) -> Result<AuthId, TenantError> {
        let is_valid = |id: &AuthId| match &*id.scheme {
            // A password in place of the Base64 of a SHA-1 would never match.
            "digest" => {
                id.id.split_once(':').is_some_and(|(_, hash)| hash.len() == 28 && hash.ends_with('='))
            }
            "sasl" | "x509" => !id.id.is_empty(),
            _ => false,
        };
        let id = acl::parse_entry(text, Perms::ALL).map(|entry| entry.id);
        id.filter(|id| is_valid(id) && !text.contains(char::is_control)).ok_or_else(|| {
            invalid("identity", text, "sasl:USER, x509:NAME or digest:USER:HASH, as in an ACL")
        })
    }

    /// Parses `address/bits`, or one address.
    pub fn parse_network(text: &str) -> Result<Network, TenantError> {
        Network::parse(text).ok_or_else(|| invalid("network", text, "an IP address or ADDRESS/BITS"))
    }

    /// The path of the tenant's znode.
    pub fn path(&self) -> String {
        format!("{TENANTS_ROOT}/{}", self.name)
    }

    /// The data of the tenant's znode.
    pub fn text(&self) -> String {
        let mut text = format!("subtree={}\nweight={}\n", self.subtree, self.weight);
        let limits = [
            ("maxSessions", self.max_sessions),
            ("maxWatches", self.max_watches),
            ("maxWritesPerSecond", self.max_writes_per_second),
        ];
        text.extend(limits.into_iter().filter_map(|(key, limit)| Some(format!("{key}={}\n", limit?))));
        text.extend(self.identities.iter().map(|id| format!("identity={}:{}\n", id.scheme, id.id)));
        text.extend(self.networks.iter().map(|network| format!("network={network}\n")));
        text
    }

    pub(super) fn validate(&self) -> Result<(), TenantError> {
        let Tenant { name, subtree, weight, .. } = self;
        let is_name = name.len() <= MAX_NAME_BYTES
            && name.starts_with(|first: char| first.is_ascii_alphanumeric())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
        if !is_name {
            let expected = "up to 64 letters, digits, '.', '_' and '-', beginning with a letter or digit";
            return Err(invalid("name", name, expected));
        }
        if subtree.len() > MAX_SUBTREE_BYTES || ZnodePath::parse(subtree).is_err() {
            return Err(invalid("subtree", subtree, "a znode path of up to 512 bytes, such as /kafka"));
        }
        if matches!(subtree.split('/').nth(1), Some("" | "zookeeper")) {
            return Err(invalid("subtree", subtree, "a path below / and outside /zookeeper"));
        }
        if subtree.split('/').any(|name| name == LIMITS || name == STATS) {
            return Err(invalid("subtree", subtree, "a path without the names of quota znodes"));
        }
        if !(1..=100).contains(weight) {
            return Err(invalid("weight", weight, "1 to 100"));
        }
        if self.max_writes_per_second == Some(0) {
            return Err(invalid("write rate", 0, "at least 1 per second"));
        }
        check_length(self.text().len())
    }
}

fn check_length(bytes: usize) -> Result<(), TenantError> {
    if bytes > MAX_TEXT_BYTES {
        return Err(invalid("size of the definition", bytes, "at most 64 KiB of identities and networks"));
    }
    Ok(())
}

pub(super) fn invalid(what: &'static str, value: impl ToString, expected: &'static str) -> TenantError {
    TenantError::Invalid { what, value: value.to_string(), expected }
}
