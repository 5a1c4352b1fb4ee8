//! The authentication schemes that an ACL can name. Excludes `world`, which needs no identity, `auth`, which is never
//! stored, and `super`, whose identities pass every check and are not valid in an ACL.

use super::{digest_scheme, ip_scheme, sasl_scheme, x509_scheme};

/// A scheme with a provider, in ZooKeeper's terms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scheme {
    /// User and password.
    Digest,
    /// Client address.
    Ip,
    /// Name in a client's certificate.
    X509,
    /// User of a SASL login.
    Sasl,
}

impl Scheme {
    pub(super) fn named(name: &str) -> Option<Scheme> {
        match name {
            "digest" => Some(Scheme::Digest),
            "ip" => Some(Scheme::Ip),
            "x509" => Some(Scheme::X509),
            "sasl" => Some(Scheme::Sasl),
            _ => None,
        }
    }

    /// The first [`Settings::feature_level`](crate::Settings) that supports the scheme. Below it, such identities are
    /// ignored, because servers of an earlier release may be members and would ignore them.
    pub(super) fn level(self) -> u32 {
        match self {
            Scheme::Digest | Scheme::Ip => 1,
            Scheme::X509 | Scheme::Sasl => 2,
        }
    }

    /// Whether identities of this scheme are authenticated, so that `auth` expands to them.
    pub(super) fn is_authenticated(self) -> bool {
        match self {
            Scheme::Digest | Scheme::X509 | Scheme::Sasl => true,
            Scheme::Ip => false,
        }
    }

    /// Whether an ACL may hold `id`.
    pub(super) fn accepts(self, id: &str) -> bool {
        match self {
            Scheme::Digest => digest_scheme::accepts(id),
            Scheme::Ip => ip_scheme::accepts(id),
            Scheme::X509 => x509_scheme::accepts(id),
            Scheme::Sasl => sasl_scheme::accepts(id),
        }
    }

    /// Whether a connection's `identity` matches an ACL's `id`.
    pub(super) fn matches(self, identity: &str, id: &str) -> bool {
        match self {
            Scheme::Digest | Scheme::X509 => identity == id,
            Scheme::Ip => ip_scheme::matches(identity, id),
            Scheme::Sasl => sasl_scheme::matches(identity, id),
        }
    }
}
