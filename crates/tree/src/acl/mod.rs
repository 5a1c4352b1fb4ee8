//! Access control (semantics, "ACLs"): permission checks and validation of ACLs.

mod cache;
mod digest_scheme;
mod index;
mod ip_scheme;
mod sasl_scheme;
mod scheme;
mod x509_scheme;

use std::borrow::Cow;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use hashbrown::HashTable;
use ostler_types::{Acl, AuthId, ErrorCode, Perms};

pub(crate) use cache::{AclCache, AclId};
pub use digest_scheme::digest_auth_id;
use index::Index;
pub use ip_scheme::{Network, ip_auth_id};
use scheme::Scheme;

use crate::command::AclEntry;
use crate::digest;

/// Longer lists have an [`Index`].
const MAX_SCANNED_ENTRIES: usize = 16;

/// A znode's list. Cloning shares it.
#[derive(Clone, PartialEq, Eq)]
pub struct AclList(Arc<Shared>);

#[derive(PartialEq, Eq)]
struct Shared {
    entries: Box<[Acl]>,
    index: Option<Box<Index>>,
    /// The permissions of `world:anyone`.
    everyone: Perms,
    /// Estimated memory of the entries.
    bytes: usize,
}

impl AclList {
    /// Whether the identities `auth` have any of the permissions `wanted`. An empty list and the scheme `super` allow
    /// everything. Permissions are not inherited. `skipACL` is not checked here.
    #[inline]
    pub fn allows(&self, wanted: Perms, auth: &[AuthId]) -> bool {
        self.0.everyone.intersects(wanted) || self.allows_identity(wanted, auth)
    }

    /// Estimated memory of the entries, in constant time.
    pub(crate) fn bytes(&self) -> usize {
        self.0.bytes
    }

    fn allows_identity(&self, wanted: Perms, auth: &[AuthId]) -> bool {
        self.is_empty()
            || auth.iter().any(|id| id.scheme == "super")
            || match &self.0.index {
                Some(index) => index.grants(self, wanted, auth),
                None => scan(self, wanted, auth),
            }
    }

    /// The list as getACL shows it to `auth`: without ADMIN the hashes of digest ids are masked.
    pub(crate) fn shown_to(&self, auth: &[AuthId], skip_acl: bool) -> Vec<Acl> {
        if skip_acl || self.allows(Perms::ADMIN, auth) { self.to_vec() } else { self.masked() }
    }

    /// The list without the hashes of passwords.
    pub fn masked(&self) -> Vec<Acl> {
        let mut shown = self.to_vec();
        for entry in shown.iter_mut().filter(|entry| entry.id.scheme == "digest") {
            let user = entry.id.id.split(':').next().unwrap_or("");
            if user.len() < entry.id.id.len() {
                entry.id.id = format!("{user}:x");
            }
        }
        shown
    }
}

impl fmt::Debug for AclList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AclList").field(&self.0.entries).finish()
    }
}

impl Deref for AclList {
    type Target = [Acl];
    fn deref(&self) -> &[Acl] {
        &self.0.entries
    }
}

impl From<Vec<Acl>> for AclList {
    fn from(entries: Vec<Acl>) -> Self {
        let index = (entries.len() > MAX_SCANNED_ENTRIES).then(|| Box::new(Index::new(&entries)));
        let open = entries.iter().filter(|entry| names(&entry.id, &[]));
        let everyone = open.fold(Perms(0), |perms, entry| perms | entry.perms);
        let bytes = crate::footprint::of_acl(&entries) as usize;
        AclList(Arc::new(Shared { entries: entries.into(), index, everyone, bytes }))
    }
}

/// Whether any client can match the entry, which requires a provider for its scheme.
pub(crate) fn has_provider(entry: &AuthId) -> bool {
    matches!(&*entry.scheme, "world" | "super") || Scheme::named(&entry.scheme).is_some()
}

fn scan(entries: &[Acl], wanted: Perms, auth: &[AuthId]) -> bool {
    entries.iter().filter(|entry| entry.perms.intersects(wanted)).any(|entry| names(&entry.id, auth))
}

fn names(entry: &AuthId, auth: &[AuthId]) -> bool {
    if entry.scheme == "world" && entry.id == "anyone" {
        return true;
    }
    let Some(scheme) = Scheme::named(&entry.scheme) else { return false };
    auth.iter().any(|id| id.scheme == entry.scheme && scheme.matches(&id.id, &entry.id))
}

/// Returns the identities whose schemes are supported at this feature [level](Scheme::level).
pub(crate) fn known(auth: &[AuthId], level: u32) -> Cow<'_, [AuthId]> {
    let is_known = |id: &&AuthId| Scheme::named(&id.scheme).is_none_or(|scheme| scheme.level() <= level);
    match auth.iter().all(|id| is_known(&id)) {
        true => Cow::Borrowed(auth),
        false => auth.iter().filter(is_known).cloned().collect(),
    }
}

/// Validates and normalizes an ACL from a request: removes duplicates (keeping the first) and expands `auth` to the
/// requester's authenticated identities. Order is preserved.
///
/// # Errors
/// `InvalidAcl` for a null or empty list, a null string, an unknown scheme, an id its scheme rejects, and
/// `auth` without an authenticated identity. A scheme is unknown before its [level](Scheme::level). (A null id makes Apache ZooKeeper fail with MarshallingError, by
/// way of a NullPointerException.)
pub(crate) fn fix_up(
    entries: Option<&[AclEntry<'_>]>,
    auth: &[AuthId],
    level: u32,
) -> Result<Vec<Acl>, ErrorCode> {
    let entries = entries.filter(|entries| !entries.is_empty()).ok_or(ErrorCode::InvalidAcl)?;
    let mut fixed = Vec::new();
    for entry in distinct(entries) {
        let scheme = entry.scheme.ok_or(ErrorCode::InvalidAcl)?;
        if scheme == "auth" {
            let before = fixed.len();
            fixed.extend(
                auth.iter()
                    .filter(|id| Scheme::named(&id.scheme).is_some_and(Scheme::is_authenticated))
                    .map(|id| Acl { perms: entry.perms, id: id.clone() }),
            );
            if fixed.len() == before {
                return Err(ErrorCode::InvalidAcl);
            }
            continue;
        }
        let id = entry.id.ok_or(ErrorCode::InvalidAcl)?;
        let anyone = scheme == "world" && id == "anyone";
        let is_valid = |scheme: Scheme| scheme.level() <= level && scheme.accepts(id);
        if !anyone && !Scheme::named(scheme).is_some_and(is_valid) {
            return Err(ErrorCode::InvalidAcl);
        }
        fixed.push(Acl::new(entry.perms, scheme, id));
    }
    Ok(fixed)
}

/// Parses `scheme:id` into an entry with `perms`, if it is valid in an ACL: `world:anyone`, `digest:user:hash`,
/// `ip:address/bits`, `x509:name`, `sasl:user`.
///
/// ```
/// use ostler_types::Perms;
/// assert!(ostler_tree::acl::parse_entry("ip:10.0.0.0/8", Perms::ADMIN).is_some());
/// assert!(ostler_tree::acl::parse_entry("ip:somewhere", Perms::ADMIN).is_none());
/// ```
pub fn parse_entry(text: &str, perms: Perms) -> Option<Acl> {
    let (scheme, id) = text.split_once(':')?;
    fix_up(Some(&[AclEntry::new(perms, scheme, id)]), &[], u32::MAX).ok()?.pop()
}

/// The entries without exact repetitions. Linear, because a request may hold tens of thousands.
fn distinct<'e, 'a>(entries: &'e [AclEntry<'a>]) -> impl Iterator<Item = &'e AclEntry<'a>> {
    let mut seen: HashTable<&AclEntry<'_>> = HashTable::new();
    entries.iter().filter(move |&entry| {
        if entries.len() == 1 {
            return true;
        }
        let hash = digest::of_acl_entry(entry.perms, entry.scheme.unwrap_or(""), entry.id.unwrap_or(""));
        if seen.find(hash, |&other| other == entry).is_some() {
            return false;
        }
        seen.insert_unique(hash, entry, |&other| {
            digest::of_acl_entry(other.perms, other.scheme.unwrap_or(""), other.id.unwrap_or(""))
        });
        true
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry<'a>(perms: i32, scheme: Option<&'a str>, id: Option<&'a str>) -> AclEntry<'a> {
        AclEntry { perms: Perms(perms), scheme, id }
    }

    fn fixed(entries: &[AclEntry<'_>], auth: &[AuthId]) -> Result<String, ErrorCode> {
        let list = fix_up(Some(entries), auth, 1)?;
        let shown: Vec<String> =
            list.iter().map(|a| format!("{}:{}:{}", a.id.scheme, a.id.id, a.perms.0)).collect();
        Ok(shown.join(" "))
    }

    #[test]
    fn lists_are_fixed_up_as_zookeeper_does() {
        let auth = [AuthId::new("ip", "10.0.0.1"), AuthId::new("digest", "u:h"), AuthId::new("super", "")];
        let world = entry(31, Some("world"), Some("anyone"));
        let invalid = Err(ErrorCode::InvalidAcl);
        for (entries, auth, expected) in [
            (vec![world, world], &auth[..], Ok("world:anyone:31".to_owned())),
            (
                vec![world, entry(1, Some("world"), Some("anyone"))],
                &auth,
                Ok("world:anyone:31 world:anyone:1".to_owned()),
            ),
            (vec![entry(31, Some("world"), Some("all"))], &auth, invalid.clone()),
            (vec![entry(31, Some("super"), Some(""))], &auth, invalid.clone()),
            (vec![entry(31, None, Some("anyone"))], &auth, invalid.clone()),
            (vec![entry(31, Some("world"), None)], &auth, invalid.clone()),
            (vec![entry(3, Some("auth"), None)], &auth, Ok("digest:u:h:3".to_owned())),
            (vec![entry(3, Some("auth"), Some("x"))], &auth[..1], invalid.clone()),
            (
                vec![entry(3, Some("auth"), None), entry(3, Some("digest"), Some("u:h"))],
                &auth,
                Ok("digest:u:h:3 digest:u:h:3".to_owned()),
            ),
            (vec![entry(1, Some("digest"), Some("u:"))], &auth, invalid.clone()),
            (vec![entry(-1, Some("ip"), Some("10.0.0.0/8"))], &auth, Ok("ip:10.0.0.0/8:-1".to_owned())),
            (vec![entry(1, Some("x509"), Some("CN=a"))], &auth, invalid.clone()),
            (vec![], &auth, invalid.clone()),
        ] {
            assert_eq!(fixed(&entries, auth), expected, "{entries:?}");
        }
        assert_eq!(fix_up(None, &auth, 1), Err(ErrorCode::InvalidAcl));
    }

    #[test]
    fn certificates_count_from_the_second_level_on() {
        let auth = [AuthId::new("ip", "10.0.0.1"), AuthId::new("x509", "CN=a,O=b"), AuthId::new("super", "")];
        let list = [entry(1, Some("x509"), Some("CN=a,O=b")), entry(2, Some("auth"), None)];
        assert_eq!(fix_up(Some(&list), &known(&auth, 1), 1), Err(ErrorCode::InvalidAcl));
        assert_eq!(known(&auth, 1).len(), 2);
        let list = AclList::from(fix_up(Some(&list), &known(&auth, 2), 2).unwrap());
        assert!(list.iter().all(|entry| entry.id == auth[1]));
        assert!(list.allows(Perms::READ, &auth[1..2]));
        assert!(!list.allows(Perms::READ, &[AuthId::new("x509", "CN=a, O=b")]), "compared as text");
    }

    #[test]
    fn the_sasl_user_super_matches_every_sasl_entry() {
        let sasl_super = [AuthId::new("sasl", "super")];
        let allows = |scheme: &str, auth: &[AuthId]| {
            AclList::from(vec![Acl::new(Perms::ALL, scheme, "bob:x")]).allows(Perms::READ, auth)
        };
        assert!(allows("sasl", &sasl_super) && !allows("digest", &sasl_super));
        assert!(!allows("sasl", &[AuthId::new("sasl", "Bob:x")]));
    }

    #[test]
    fn permission_needs_a_matching_entry_with_one_of_the_bits() {
        let list = AclList::from(vec![
            Acl::new(Perms::READ, "world", "anyone"),
            Acl::new(Perms::WRITE | Perms::ADMIN, "digest", "u:h"),
            Acl::new(Perms::CREATE, "ip", "10.0.0.0/8"),
            Acl::new(Perms::DELETE, "other", "u"),
        ]);
        let user = [AuthId::new("digest", "u:h")];
        let host = [AuthId::new("ip", "10.9.9.9")];
        assert!(list.allows(Perms::READ, &[]));
        assert!(!list.allows(Perms::WRITE, &[]));
        assert!(list.allows(Perms::WRITE, &user));
        assert!(list.allows(Perms::WRITE | Perms::DELETE, &user), "any of the bits is enough");
        assert!(!list.allows(Perms::WRITE, &[AuthId::new("digest", "u:H")]));
        assert!(list.allows(Perms::CREATE, &host));
        assert!(!list.allows(Perms::DELETE, &[AuthId::new("other", "u")]), "no provider, no match");
        assert!(list.allows(Perms::DELETE, &[AuthId::new("super", "")]));
        assert!(AclList::from(vec![]).allows(Perms::ADMIN, &[]));
    }

    #[test]
    fn digest_hashes_are_masked_without_admin() {
        let list = AclList::from(vec![
            Acl::new(Perms::ADMIN, "digest", "u:hash"),
            Acl::new(Perms::READ, "world", "anyone"),
        ]);
        let ids = |shown: Vec<Acl>| shown.into_iter().map(|a| a.id.id).collect::<Vec<_>>();
        assert_eq!(ids(list.shown_to(&[], false)), ["u:x", "anyone"]);
        assert_eq!(ids(list.shown_to(&[], true)), ["u:hash", "anyone"]);
        assert_eq!(ids(list.shown_to(&[AuthId::new("digest", "u:hash")], false)), ["u:hash", "anyone"]);
    }

    /// Clients cannot set such entries, but imported lists may have them.
    #[test]
    fn an_invalid_entry_never_matches_and_is_shown_unchanged() {
        for (scheme, id) in [("world", "all"), ("digest", "anyone")] {
            let list = AclList::from(vec![Acl::new(Perms::ALL, scheme, id)]);
            assert!(!list.allows(Perms::READ, &[]), "{scheme}:{id}");
            assert_eq!(list.masked(), list.to_vec());
        }
    }

    #[test]
    fn an_entry_is_read_from_text_if_a_list_may_hold_it() {
        let expected = Acl::new(Perms::ADMIN, "digest", "u:h");
        assert_eq!(parse_entry("digest:u:h", Perms::ADMIN), Some(expected));
        for text in ["digest", "digest:u", "auth:", "other:u"] {
            assert_eq!(parse_entry(text, Perms::ADMIN), None, "{text}");
        }
    }
}
