//! ACL entries that ZooKeeper rejects but the state machine would accept.
//!
//! The state machine follows the same rules on every server, regardless of configuration and release. So the frontend
//! removes the scheme from such an entry. The state machine then rejects the ACL, with the right precedence among the
//! request's other errors.

use ostler_wire::multi::WriteOp;
use ostler_wire::{AclEntry, Create, Request};

use crate::auth::AuthSettings;
use crate::frontend::request::write_request::WriteRequest;

/// Removes the scheme from entries that must be rejected. Returns whether there were any.
#[inline]
pub(super) fn invalidate_acls(write: &mut WriteRequest<'_>, auth: &AuthSettings) -> bool {
    match write {
        WriteRequest::ZooKeeper(Request::Create(Create { acl, .. }) | Request::SetAcl { acl, .. }) => {
            invalidate_entries(acl.iter_mut().flatten(), auth)
        }
        WriteRequest::ZooKeeper(Request::Multi(operations)) => {
            let acls = operations.iter_mut().filter_map(|operation| match operation {
                WriteOp::Create(Create { acl, .. }) => acl.as_mut(),
                _ => None,
            });
            invalidate_entries(acls.flatten(), auth)
        }
        WriteRequest::Keeper(_, writes) => invalidate_entries(writes.acls_mut().flatten(), auth),
        WriteRequest::ZooKeeper(_) | WriteRequest::NullPath(_) => false,
    }
}

fn invalidate_entries<'e, 'a: 'e>(
    entries: impl Iterator<Item = &'e mut AclEntry<'a>>,
    auth: &AuthSettings,
) -> bool {
    let mut has_invalid = false;
    for entry in entries.filter(|entry| is_refused(entry, auth)) {
        entry.scheme = None;
        has_invalid = true;
    }
    has_invalid
}

fn is_refused(entry: &AclEntry<'_>, auth: &AuthSettings) -> bool {
    let id = entry.id.as_deref().unwrap_or_default();
    match entry.scheme.as_deref() {
        // ZooKeeper rejects a scheme whose provider is not enabled.
        Some("digest") => !auth.digest_enabled,
        Some("x509" | "sasl") => !auth.names_enabled,
        // ZooKeeper rejects IPv6 addresses with an embedded IPv4 part.
        Some("ip") => id.contains(':') && id.contains('.'),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use ostler_types::{Acl, Perms};

    use super::*;

    #[test]
    fn entries_that_zookeeper_rejects_lose_their_scheme() {
        let entries = [
            ("digest", "u:h", false),
            ("ip", "::ffff:10.0.0.1", true),
            ("ip", "::10.0.0.0/104", true),
            ("ip", "10.0.0.1", false),
            ("ip", "::1", false),
            ("world", "anyone", false),
            ("x509", "CN=a", false),
            ("sasl", "a", false),
        ];
        let list = entries.map(|(scheme, id, _)| Acl::new(Perms::READ, scheme, id));
        for digest_enabled in [true, false] {
            let acl = Some(list.iter().map(AclEntry::from).collect());
            let mut request =
                WriteRequest::ZooKeeper(Request::SetAcl { path: "/a".into(), acl, version: -1 });
            let auth =
                AuthSettings { digest_enabled, names_enabled: digest_enabled, ..AuthSettings::default() };
            assert!(invalidate_acls(&mut request, &auth));
            let WriteRequest::ZooKeeper(Request::SetAcl { acl: Some(acl), .. }) = request else { panic!() };
            for (entry, (scheme, id, is_refused)) in acl.iter().zip(entries) {
                let is_refused =
                    is_refused || ["digest", "x509", "sasl"].contains(&scheme) && !digest_enabled;
                assert_eq!(entry.scheme.is_none(), is_refused, "{scheme}:{id}");
            }
        }
    }
}
