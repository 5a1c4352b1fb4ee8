//! Explains handshake failures to the operator.

use std::fmt;
use std::time::{Duration, SystemTime};

use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, Error, InvalidMessage, OtherError, PeerIncompatible};

use crate::certificate;
use crate::error::one_line;

/// The side on which the error occurred.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// A server; its peer is a client.
    Server,
    /// A client; its peer is a server.
    Client,
}

impl Side {
    pub(crate) fn peer(self) -> &'static str {
        match self {
            Self::Server => "client",
            Self::Client => "server",
        }
    }
}

/// Returns the cause and remedy of a failed handshake. `trust_store` is this side's trust store path, for the message.
pub fn explain(error: &Error, side: Side, trust_store: &str) -> String {
    let peer = side.peer();
    match error {
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => match side {
            Side::Server => "the client sent plaintext to the TLS port; enable TLS in the client, or use the plaintext port",
            Side::Client => "the server uses plaintext on this port; use its TLS port, or connect without TLS",
        }
        .to_owned(),
        Error::NoCertificatesPresented => "the client sent no certificate, and one is required; \
            give it a key store, or set clientAuth to want"
            .to_owned(),
        Error::InvalidCertificate(error) => {
            let (whose, own) = (format!("the {peer}'s certificate"), format!("the {peer}'s own"));
            not_accepted(error, peer, [&whose, &own], trust_store).to_string()
        }
        Error::AlertReceived(alert) => refused(*alert, side),
        Error::PeerIncompatible(
            PeerIncompatible::NoCipherSuitesInCommon | PeerIncompatible::NoKxGroupsInCommon,
        ) => format!("the {peer} has no cipher suite in common with this side; compare the cipher suites set on both"),
        Error::PeerIncompatible(reason) => format!(
            "the {peer} uses an incompatible TLS configuration ({reason:?}); TLSv1.2 or TLSv1.3 must be enabled on both"
        ),
        other => format!("the TLS handshake with the {peer} failed: {other}"),
    }
}

/// Explains a connection that its peer closed in the middle of a handshake, for which rustls has no error.
pub fn explain_closed(side: Side) -> &'static str {
    match side {
        Side::Server => {
            "the client closed the connection during the TLS handshake; see its log for the cause"
        }
        Side::Client => {
            "the server closed the connection during the TLS handshake; perhaps this is its plain port, or it is overloaded"
        }
    }
}

/// The reason why a certificate is not accepted.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub cause: String,
    /// Empty if there is none.
    pub remedy: String,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.cause)?;
        if self.remedy.is_empty() { Ok(()) } else { write!(f, "; {}", self.remedy) }
    }
}

/// The text calls the certificate `whose`, and in contrast to its authority's, `own`.
pub(crate) fn not_accepted(
    error: &CertificateError,
    peer: &str,
    [whose, own]: [&str; 2],
    trust_store: &str,
) -> Refusal {
    let (cause, remedy): (String, &str) = match error {
        CertificateError::UnknownIssuer => (
            format!("is signed by an authority that is not in the trust store {trust_store}"),
            &format!("import that authority's certificate, or {own}"),
        ),
        CertificateError::ExpiredContext { not_after, .. } => (format!("expired on {}", day(*not_after)), "renew it"),
        CertificateError::NotValidYetContext { not_before, .. } => {
            (format!("is not valid before {}", day(*not_before)), "compare the clocks of both machines")
        }
        CertificateError::BadSignature => (
            "or the handshake has an invalid signature".to_owned(),
            &format!("an authority in the trust store {trust_store} may have been recreated under its old name"),
        ),
        CertificateError::UnsupportedSignatureAlgorithmContext { .. } => (
            "or one in its chain has an unsupported signature or key type, such as SHA-1 or RSA with 1024 bits".to_owned(),
            "reissue it with SHA-256 and RSA with 2048 bits or P-256",
        ),
        CertificateError::Revoked => ("has been revoked".to_owned(), ""),
        CertificateError::InvalidPurpose => (
            format!("is not meant for a {peer}: its extended key usage lacks {peer} authentication"),
            "issue another",
        ),
        CertificateError::NotValidForNameContext { expected, presented } => (
            format!("is for {} and not for {}", some_of(presented), expected.to_str()),
            "connect by one of its names, or issue it for this one",
        ),
        CertificateError::Other(OtherError(reason))
            if matches!(reason.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity)) =>
        {
            (
                "is marked as a CA certificate (CA:TRUE)".to_owned(),
                &format!("issue it without that, or import it into the trust store {trust_store}"),
            )
        }
        CertificateError::Other(reason) => (format!("is not accepted: {reason}"), ""),
        other => (format!("is not accepted: {other}"), ""),
    };
    Refusal { cause: format!("{whose} {cause}"), remedy: remedy.to_owned() }
}

/// Formats the first few names. A certificate may contain thousands, with arbitrary content.
fn some_of(names: &[String]) -> String {
    const SHOWN: usize = 5;
    match names.len() {
        0 => "nobody".to_owned(),
        count if count > SHOWN => {
            format!("{} and {} more", one_line(&names[..SHOWN].join(", ")), count - SHOWN)
        }
        _ => one_line(&names.join(", ")),
    }
}

/// Explains an alert received from the peer.
fn refused(alert: AlertDescription, side: Side) -> String {
    let peer = side.peer();
    let own = match side {
        Side::Server => "this server's",
        Side::Client => "this client's",
    };
    match alert {
        AlertDescription::UnknownCA
        | AlertDescription::DecryptError
        | AlertDescription::CertificateUnknown
        | AlertDescription::BadCertificate => match side {
            Side::Server => "the client does not accept this server's certificate; its trust store needs that certificate or its \
                authority's, and the certificate must be for the name by which the client connects"
                .to_owned(),
            // Java sends this alert for a missing certificate too.
            Side::Client => "the server does not accept this client's certificate, or requires one and got none; \
                set a key store here, and import its certificate or its authority's into the server's trust store"
                .to_owned(),
        },
        AlertDescription::CertificateExpired => {
            format!("the {peer} reports that {own} certificate has expired; renew it")
        }
        AlertDescription::CertificateRevoked => {
            format!("the {peer} reports that {own} certificate has been revoked")
        }
        AlertDescription::CertificateRequired => {
            format!("the {peer} requires a certificate, and none was sent; set a key store")
        }
        AlertDescription::ProtocolVersion => {
            format!(
                "the {peer} accepts no protocol that this side offers; TLSv1.2 or TLSv1.3 must be enabled on both"
            )
        }
        AlertDescription::HandshakeFailure => format!(
            "the {peer} rejected the handshake: no common cipher suite or protocol, or it requires a certificate"
        ),
        other => format!("the {peer} aborted the TLS handshake: {other:?}"),
    }
}

fn day(time: UnixTime) -> String {
    certificate::day(SystemTime::UNIX_EPOCH + Duration::from_secs(time.as_secs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_from_a_certificate_stay_on_their_line() {
        let names: Vec<String> = (0..9).map(|number| format!("zk{number}\n\u{1b}[2J")).collect();
        assert_eq!(some_of(&names[..1]), "zk0\\n\\u{1b}[2J");
        assert!(some_of(&names).ends_with("zk4\\n\\u{1b}[2J and 4 more"));
        assert_eq!(some_of(&[]), "nobody");
    }
}
