//! Scheme `digest`: `user:base64(SHA-1("user:password"))`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ostler_types::AuthId;
use sha1::{Digest, Sha1};

/// Returns the identity for `user:password`. Any bytes are accepted: without a colon the whole input is the user name.
/// Invalid UTF-8 is replaced only in the name.
///
/// ```
/// let id = ostler_tree::acl::digest_auth_id("user:pass");
/// assert_eq!(id.id, "user:smGaoVKd/cQkjm7b88GyorAUz20=");
/// ```
pub fn digest_auth_id(credentials: impl AsRef<[u8]>) -> AuthId {
    let credentials = credentials.as_ref();
    let user = credentials.split(|&byte| byte == b':').next().unwrap_or_default();
    let hash = STANDARD.encode(Sha1::digest(credentials));
    AuthId::new("digest", format!("{}:{hash}", String::from_utf8_lossy(user)))
}

/// `user:hash`: two parts once trailing colons are gone, as Java's `split(":")` counts them.
pub(super) fn accepts(id: &str) -> bool {
    id.trim_end_matches(':').matches(':').count() == 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_hashes() {
        for (credentials, expected) in [
            ("super:admin", "super:xQJmxLMiHGwaqBvst5y6rkB6HQs="),
            ("user:pass", "user:smGaoVKd/cQkjm7b88GyorAUz20="),
        ] {
            assert_eq!(digest_auth_id(credentials), AuthId::new("digest", expected));
        }
        assert!(digest_auth_id("a:b:c").id.starts_with("a:"));
    }

    #[test]
    fn ids_have_two_parts() {
        for (id, accepted) in [
            ("user:hash", true),
            (":hash", true),
            ("user:hash:", true),
            ("user:", false),
            ("user", false),
            ("a:b:c", false),
            (":", false),
            ("", false),
        ] {
            assert_eq!(accepts(id), accepted, "{id:?}");
        }
    }
}
