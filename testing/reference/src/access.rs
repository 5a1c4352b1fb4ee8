//! Permissions (`docs/reference/semantics.md`, "ACLs").

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::IpAddr;

use ostler_types::{Acl, AuthId, Perms};
use ostler_wire::AclEntry;

pub const READ: i32 = 1;
pub(crate) const WRITE: i32 = 2;
pub(crate) const CREATE: i32 = 4;
pub(crate) const DELETE: i32 = 8;
pub(crate) const ADMIN: i32 = 16;
pub(crate) const INVALID_ACL: i32 = -114;

/// Returns the ACL that grants all permissions to all clients.
pub(crate) fn open() -> Vec<Acl> {
    vec![Acl::new(Perms(31), "world", "anyone")]
}

/// The valid ACL schemes, each with the feature level that introduced it.
const SCHEMES: [(&str, u32); 4] = [("digest", 1), ("ip", 1), ("x509", 2), ("sasl", 2)];

/// Returns whether the log supports identities of this scheme.
fn is_known(scheme: &str, level: u32) -> bool {
    SCHEMES.iter().all(|&(known, since)| known != scheme || since <= level)
}

/// Returns the identities that are effective at a feature level.
pub(crate) fn known(who: &[AuthId], level: u32) -> Cow<'_, [AuthId]> {
    let counts = |identity: &&AuthId| is_known(&identity.scheme, level);
    if who.iter().all(|identity| counts(&identity)) {
        return Cow::Borrowed(who);
    }
    who.iter().filter(counts).cloned().collect()
}

/// Parses an address and its prefix length: an ACL entry may name a whole network.
fn network(id: &str) -> Option<(u128, u32, bool)> {
    let (address, bits) = id.split_once('/').map_or((id, None), |(address, bits)| (address, Some(bits)));
    let address: IpAddr = address.parse().ok()?;
    let (number, width, is_v4) = match address.to_canonical() {
        IpAddr::V4(v4) => (u128::from(v4.to_bits()), 32, true),
        IpAddr::V6(v6) => (v6.to_bits(), 128, false),
    };
    let bits = bits.map_or(Ok(width), str::parse::<u32>).ok().filter(|&bits| bits <= width)?;
    Some((number.checked_shr(width - bits).unwrap_or(0), width - bits, is_v4))
}

/// Returns whether an ACL entry matches this identity.
fn is_named(entry: &AuthId, identity: &AuthId) -> bool {
    if entry.scheme != identity.scheme {
        return false;
    }
    match &*entry.scheme {
        "ip" => network(&entry.id).is_some_and(|(number, shift, is_v4)| {
            network(&identity.id).is_some_and(|(own, _, own_v4)| {
                own_v4 == is_v4 && own.checked_shr(shift).unwrap_or(0) == number
            })
        }),
        "digest" | "x509" => entry.id == identity.id,
        "sasl" => entry.id == identity.id || identity.id == "super",
        _ => false,
    }
}

/// Whether a client with these identities has one of the permissions.
pub fn allows(acl: &[Acl], wanted: i32, who: &[AuthId]) -> bool {
    let names = |entry: &Acl| {
        (&*entry.id.scheme, &*entry.id.id) == ("world", "anyone")
            || who.iter().any(|identity| is_named(&entry.id, identity))
    };
    acl.is_empty()
        || who.iter().any(|identity| &*identity.scheme == "super")
        || acl.iter().any(|entry| entry.perms.0 & wanted != 0 && names(entry))
}

/// Returns the ACL that servers store for the ACL `sent`, or an error.
pub(crate) fn stored(sent: Option<&[AclEntry<'_>]>, who: &[AuthId], level: u32) -> Result<Vec<Acl>, i32> {
    let sent = sent.filter(|sent| !sent.is_empty()).ok_or(INVALID_ACL)?;
    let mut stored = Vec::new();
    // ACLs may be long.
    let mut seen = BTreeSet::new();
    for entry in sent {
        if !seen.insert((entry.perms.0, entry.scheme.as_deref(), entry.id.as_deref())) {
            continue;
        }
        let scheme = entry.scheme.as_deref().ok_or(INVALID_ACL)?;
        if scheme == "auth" {
            let own = who.iter().filter(|identity| matches!(&*identity.scheme, "digest" | "x509" | "sasl"));
            let own: Vec<Acl> =
                own.map(|identity| Acl { perms: entry.perms, id: identity.clone() }).collect();
            if own.is_empty() {
                return Err(INVALID_ACL);
            }
            stored.extend(own);
            continue;
        }
        let id = entry.id.as_deref().ok_or(INVALID_ACL)?;
        let is_valid = is_known(scheme, level)
            && match scheme {
                "world" => id == "anyone",
                "digest" => id.trim_end_matches(':').split(':').count() == 2,
                "ip" => network(id).is_some(),
                // Enough for plain names, such as CN=app,O=Example.
                "x509" => {
                    id.split(',').all(|part| part.split_once('=').is_some_and(|(key, _)| !key.is_empty()))
                }
                "sasl" => id
                    .split_once('@')
                    .is_none_or(|(name, realm)| name.matches('/').count() < 2 && !realm.contains(['/', '@'])),
                _ => false,
            };
        if !is_valid {
            return Err(INVALID_ACL);
        }
        stored.push(Acl::new(entry.perms, scheme, id));
    }
    Ok(stored)
}

/// Returns the ACL of a restore step, which is already in stored form.
pub(crate) fn stored_before(sent: &[AclEntry<'_>]) -> Result<Vec<Acl>, i32> {
    let acl =
        |entry: &AclEntry<'_>| Some(Acl::new(entry.perms, entry.scheme.as_deref()?, entry.id.as_deref()?));
    sent.iter().map(acl).collect::<Option<_>>().ok_or(INVALID_ACL)
}

/// Returns the ACL as a client sees it: hashes are shown only to clients that may change it.
pub(crate) fn shown(acl: &[Acl], who: &[AuthId], skips_acl: bool) -> Vec<Acl> {
    let is_admin = skips_acl || allows(acl, ADMIN, who);
    let mask = |entry: &Acl| match entry.id.id.split_once(':') {
        Some((user, _)) if &*entry.id.scheme == "digest" && !is_admin => {
            Acl::new(entry.perms, "digest", format!("{user}:x"))
        }
        _ => entry.clone(),
    };
    acl.iter().map(mask).collect()
}
