//! The identities of a connection (semantics, "ACLs") and client authentication.

mod failed_resumes;

use std::net::IpAddr;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ostler_sasl::{Credential, Mechanism};
use ostler_tree::acl::AclList;
use ostler_types::{AuthId, Perms, java};
pub use ostler_values::digest::DigestAlgorithm;

pub use self::failed_resumes::FailedResumes;
pub(crate) use self::failed_resumes::Resume;

/// Authentication settings. Does not implement `Debug`, because the super user's hash must not be printed.
#[derive(Clone)]
pub struct AuthSettings {
    /// Whether the `digest` scheme is accepted.
    pub digest_enabled: bool,
    /// Whether the schemes `x509` and `sasl` are accepted, because clients can authenticate by certificate or SASL.
    pub names_enabled: bool,
    /// The hash algorithm of the `digest` scheme.
    pub digest_algorithm: DigestAlgorithm,
    /// `user:hash` for each password of the super user
    /// (`zookeeper.DigestAuthenticationProvider.superDigest`).
    pub super_digests: Vec<String>,
    /// SASL settings, if SASL is enabled.
    pub sasl: Option<SaslSettings>,
    /// A client needs an identity of one of these schemes before it may send requests (`enforce.auth.schemes`). If
    /// empty, none is required.
    pub required: Vec<String>,
    /// Users besides the super user who may read session records (`ostler.admins`). This is the ACL of
    /// /zookeeper/ostler.
    pub admins: AclList,
    /// The clients that do not get such an identity with these settings.
    pub failed_resumes: Arc<FailedResumes>,
}

/// Settings for SASL authentication.
#[derive(Clone, Debug)]
pub struct SaslSettings {
    /// The SASL mechanism with its users and credentials.
    pub mechanism: Mechanism,
    /// SASL users with super user rights (`superUser`).
    pub super_users: Vec<String>,
    /// Whether a connection whose login fails is served without a user (`allowSaslFailedClients`).
    pub allows_failed_clients: bool,
}

impl Default for AuthSettings {
    fn default() -> Self {
        AuthSettings {
            digest_enabled: true,
            names_enabled: true,
            digest_algorithm: DigestAlgorithm::Sha1,
            super_digests: Vec::new(),
            sasl: None,
            required: Vec::new(),
            admins: Vec::new().into(),
            failed_resumes: Arc::default(),
        }
    }
}

impl AuthSettings {
    /// The scheme of the name that a caller on the local socket has in the audit log. No ACL can contain it.
    pub const LOCAL_SCHEME: &str = "unix";

    /// Whether these identities satisfy `enforce.auth.schemes`.
    pub fn admits(&self, auth: &[AuthId]) -> bool {
        self.required.is_empty()
            || auth.iter().any(|id| id.scheme == Self::LOCAL_SCHEME || self.required.contains(&id.scheme))
    }

    /// Returns the identities that an authentication packet adds, or `None` if it is rejected.
    pub fn authenticate(&self, scheme: &str, auth: &[u8], peer: IpAddr) -> Option<Vec<AuthId>> {
        match scheme {
            "digest" if self.digest_enabled => {
                // ZooKeeper decodes the packet to a Java string before hashing, so the hashes in its ACLs are of that
                // text.
                let text = java::text(auth);
                let mut ids = vec![self.digest_id(text.as_bytes())];
                if text.as_bytes() != auth {
                    // The first Ostler release hashed the raw bytes, and ACLs created with it contain those hashes.
                    ids.push(self.digest_id(auth));
                }
                if self.makes_super(&ids) {
                    ids.insert(0, AuthId::new("super", ""));
                }
                Some(ids)
            }
            // The argument is ignored: the identity is the peer address.
            "ip" => Some(vec![peer_id(peer)]),
            _ => None,
        }
    }

    /// Whether a client with these identities may read session records.
    pub fn is_admin(&self, auth: &[AuthId]) -> bool {
        let is_super = auth.iter().any(|id| id.scheme == "super");
        // An empty list would allow everything.
        is_super || (!self.admins.is_empty() && self.admins.allows(Perms::ADMIN, auth))
    }

    /// Returns the credentials with which a SASL user can log in, the current one first.
    pub fn credentials(&self, user: &str) -> Vec<Credential> {
        self.sasl.as_ref().map(|sasl| sasl.mechanism.credentials(user)).unwrap_or_default()
    }

    /// Whether a client has got one of these identities under the `old` settings, and could not get it under these.
    pub(crate) fn withdraws(&self, old: &AuthSettings, auth: &[AuthId]) -> bool {
        auth.iter().any(|id| match &*id.scheme {
            "sasl" => self.credentials(&id.id).is_empty(),
            "super" => old.makes_super(auth) && !self.makes_super(auth),
            _ => false,
        })
    }

    /// Returns the `digest` identities that a setting names.
    pub fn named_digests(&self) -> Vec<String> {
        let admins = self.admins.iter().filter(|entry| entry.id.scheme == "digest").map(|entry| &entry.id.id);
        self.super_digests.iter().chain(admins).cloned().collect()
    }

    /// Whether some password could give this `user:hash`.
    pub fn is_digest(&self, id: &str) -> bool {
        id.split_once(':')
            .is_some_and(|(user, _)| self.digest_id(format!("{user}:x").as_bytes()).id.len() == id.len())
    }

    fn makes_super(&self, auth: &[AuthId]) -> bool {
        auth.iter().any(|id| match &*id.scheme {
            "digest" => self.super_digests.contains(&id.id),
            "sasl" => self.sasl.as_ref().is_some_and(|sasl| sasl.super_users.contains(&id.id)),
            _ => false,
        })
    }

    fn digest_id(&self, credentials: &[u8]) -> AuthId {
        match self.digest_algorithm {
            DigestAlgorithm::Sha1 => ostler_tree::acl::digest_auth_id(credentials),
            DigestAlgorithm::Sha224 => digest_id::<sha2::Sha224>(credentials),
            DigestAlgorithm::Sha256 => digest_id::<sha2::Sha256>(credentials),
            DigestAlgorithm::Sha384 => digest_id::<sha2::Sha384>(credentials),
            DigestAlgorithm::Sha512 => digest_id::<sha2::Sha512>(credentials),
            DigestAlgorithm::Sha512_224 => digest_id::<sha2::Sha512_224>(credentials),
            DigestAlgorithm::Sha512_256 => digest_id::<sha2::Sha512_256>(credentials),
            DigestAlgorithm::Sha3_224 => digest_id::<sha3::Sha3_224>(credentials),
            DigestAlgorithm::Sha3_256 => digest_id::<sha3::Sha3_256>(credentials),
            DigestAlgorithm::Sha3_384 => digest_id::<sha3::Sha3_384>(credentials),
            DigestAlgorithm::Sha3_512 => digest_id::<sha3::Sha3_512>(credentials),
            DigestAlgorithm::Md5 => digest_id::<md5::Md5>(credentials),
        }
    }
}

/// `user:hash` as ZooKeeper forms it: base64 of the hash over all of `user:password`.
fn digest_id<D: sha2::Digest>(credentials: &[u8]) -> AuthId {
    let user = credentials.split(|&byte| byte == b':').next().unwrap_or_default();
    let hash = BASE64.encode(D::digest(credentials));
    AuthId::new("digest", format!("{}:{hash}", String::from_utf8_lossy(user)))
}

/// The identity every connection starts with.
pub fn peer_id(peer: IpAddr) -> AuthId {
    ostler_tree::acl::ip_auth_id(peer.to_canonical())
}

/// The `ip` identity of a peer, unless its address is unspecified. That address stands for an HTTP client behind a proxy.
pub fn address_identity(peer: IpAddr) -> Option<AuthId> {
    (!peer.is_unspecified()).then(|| peer_id(peer))
}

/// Returns the hash of a session secret, as stored in the log and in snapshots.
pub fn hash_secret(secret: &[u8; 16]) -> [u8; 32] {
    <sha2::Sha256 as sha2::Digest>::digest(secret).into()
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn sha3_has_the_hash_of_openssl() {
        let settings =
            AuthSettings { digest_algorithm: DigestAlgorithm::Sha3_256, ..AuthSettings::default() };
        assert_eq!(settings.digest_id(b"a:b").id, "a:ejvga8z66+WtMLJrmlP4mB2ikyi0ZnEdX7dJ2QqhVbg=");
    }

    #[test]
    fn a_password_that_is_not_utf8_has_the_hashes_of_java_and_of_the_first_release() {
        let ids = AuthSettings::default().authenticate("digest", b"u:\xe4\xf6", Ipv4Addr::LOCALHOST.into());
        let hashes = ["u:tBXHUAUzZXYCqAcMeZihzl82Xwo=", "u:evNurclUsW05W4EtHF/3vt3JUI0="];
        assert_eq!(ids, Some(hashes.map(|id| AuthId::new("digest", id)).into()));
    }

    #[test]
    fn an_identity_is_the_user_and_the_configured_hash_of_user_and_password() {
        for (digest_algorithm, hash) in [
            (DigestAlgorithm::Sha1, "EYXFEV9aApPD3KKCbSfRkMYZNy4="),
            (DigestAlgorithm::Sha224, "Gl6uFkkwhGQWfTAW4B+nZaReVdfaZwn0Vxuk/g=="),
            (DigestAlgorithm::Sha256, "CdZk5rE3CvKu2fxyECBIK/vfOaEdfNhQRnIXeKCNtxo="),
            (DigestAlgorithm::Sha384, "3sybb9sgZZ7iHWw01Dy9tApOmnLgLyDCiy6mN6YWnZ9PxNLUOusPNuRezgCKCs6o"),
            (
                DigestAlgorithm::Sha512,
                "DsuTZIbBwnARyWsd6Btu9cJF7M3cyJ9bJyVtQXtg/PWzGMs8VxV79jNlPuRpsHo3hywIjL0mwDTFzlBVvHDRpA==",
            ),
        ] {
            let settings = AuthSettings { digest_algorithm, ..AuthSettings::default() };
            let ids = settings.authenticate("digest", b"ann:a:b", Ipv4Addr::LOCALHOST.into());
            assert_eq!(ids, Some(vec![AuthId::new("digest", format!("ann:{hash}"))]));
        }
    }

    #[test]
    fn without_digests_a_client_has_only_its_ip_identity() {
        let settings = AuthSettings { digest_enabled: false, ..AuthSettings::default() };
        let peer = Ipv4Addr::new(10, 0, 0, 7).into();
        assert_eq!(settings.authenticate("digest", b"ann:secret", peer), None);
        assert_eq!(settings.authenticate("ip", b"10.0.0.1", peer), Some(vec![AuthId::new("ip", "10.0.0.7")]));
    }
}
