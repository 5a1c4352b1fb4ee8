//! The authors of changes as clients see them (docs/reference/history.md, "Change history").
//!
//! `addauth digest` accepts any name with any password, and any client can put the result into the ACL of a new znode. Only the
//! configuration can therefore vouch for a name. Other names get a fingerprint, which tells their passwords apart.

use std::sync::Arc;

use ostler_types::AuthId;
use ostler_wire::changes::Author;
use parking_lot::RwLock;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::identities::display_name;
use crate::report::cause_name;

/// The scheme of the entry that follows a `digest` name for which no setting vouches. No client can have an identity of this scheme.
const UNVERIFIED: &str = "unverified";
/// Length of a fingerprint. A forger who compares fingerprints needs about 2^48 logins to match one.
const FINGERPRINT_BYTES: usize = 6;

/// Decides who sees the identities of authors, and in which form.
#[derive(Clone, Default)]
pub struct Authors {
    /// Whether only administrators see identities (`ostler.changeHistoryPublicAuthors`).
    pub need_admin: bool,
    /// The `user:hash` of the super user and of the users in `ostler.admins`. Clones share it, because it is reloaded.
    pub verified: Arc<RwLock<Vec<String>>>,
    /// A random secret of this process. Without it, a fingerprint is of no use for guessing a password.
    pub key: [u8; 16],
}

impl std::fmt::Debug for Authors {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authors").field("need_admin", &self.need_admin).finish_non_exhaustive()
    }
}

impl Authors {
    /// Returns an author without credentials, and without identities unless the viewer may see them.
    pub fn shown(&self, author: &ostler_tree::Author, is_admin: bool) -> Author {
        match *author {
            ostler_tree::Author::Request(session, ref identities) => {
                let visible = identities.iter().filter(|_| is_admin || !self.need_admin);
                let shown = visible.flat_map(|id| {
                    let name = AuthId::new(&*id.scheme, display_name(&id.scheme, &id.id));
                    std::iter::once(name).chain(self.unverified(id))
                });
                Author::Client { session, identities: shown.collect() }
            }
            ostler_tree::Author::SessionEnd(session, cause) => {
                Author::SessionEnd { session, cause: cause_name(Some(cause)).to_owned() }
            }
            ostler_tree::Author::Ensemble => Author::Ensemble,
        }
    }

    /// Returns `unverified:NAME#FINGERPRINT` for an identity whose name is only a claim.
    pub fn unverified(&self, identity: &AuthId) -> Option<AuthId> {
        if identity.scheme != "digest" || self.verified.read().contains(&identity.id) {
            return None;
        }
        // The truncation rules out length extension, so the prefixed key makes this a MAC.
        let hash = Sha256::new().chain_update(self.key).chain_update(&identity.id).finalize();
        let fingerprint: String =
            hash[..FINGERPRINT_BYTES].iter().map(|byte| format!("{byte:02x}")).collect();
        Some(AuthId::new(UNVERIFIED, format!("{}#{fingerprint}", display_name("digest", &identity.id))))
    }
}

/// Returns an author in the format of the HTTP API.
pub fn author_json(author: &Author) -> Value {
    match author {
        Author::Client { session, identities } => {
            let identities: Vec<_> =
                identities.iter().map(|id| json!({ "scheme": id.scheme, "id": id.id })).collect();
            json!({ "kind": "client", "session": session.to_string(), "identities": identities })
        }
        Author::SessionEnd { session, cause } => {
            json!({ "kind": "session_end", "session": session.to_string(), "cause": cause })
        }
        _ => json!({ "kind": "ensemble" }),
    }
}

#[cfg(test)]
mod tests {
    use ostler_tree::acl::digest_auth_id;
    use ostler_types::SessionId;

    use super::*;

    fn shown(authors: &Authors, credentials: &str, is_admin: bool) -> Vec<String> {
        let identities = [AuthId::new("ip", "10.0.0.7"), digest_auth_id(credentials)];
        let author = ostler_tree::Author::Request(SessionId(7), identities.into());
        let Author::Client { identities, .. } = authors.shown(&author, is_admin) else { panic!() };
        identities.iter().map(|id| format!("{}:{}", id.scheme, id.id)).collect()
    }

    #[test]
    fn a_name_with_another_password_is_another_author() {
        let authors = Authors {
            verified: Arc::new(vec![digest_auth_id("root:secret").id].into()),
            ..Authors::default()
        };
        assert_eq!(shown(&authors, "root:secret", false), ["ip:10.0.0.7", "digest:root"]);
        assert!(shown(&authors, "root:wrong", false)[2].starts_with("unverified:root#"));

        let alice = shown(&authors, "alice:secret", false);
        assert_eq!(alice, shown(&authors, "alice:secret", false));
        assert_ne!(alice, shown(&authors, "alice:wrong", false));
        let other_key = Authors { key: [1; 16], ..authors };
        assert_ne!(alice, shown(&other_key, "alice:secret", false), "the password alone does not decide");
    }

    #[test]
    fn identities_can_need_an_administrator() {
        let authors = Authors { need_admin: true, ..Authors::default() };
        assert_eq!([false, true].map(|is_admin| shown(&authors, "alice:secret", is_admin).len()), [0, 3]);
    }
}
