//! Protocols and cipher suites, by their Java names.

use std::sync::Arc;

use rustls::crypto::ring::kx_group::{SECP256R1, X25519};
use rustls::crypto::{CryptoProvider, ring};
use rustls::version::{TLS12, TLS13};
use rustls::{CipherSuite, SupportedCipherSuite, SupportedProtocolVersion};

use crate::error::TlsError;
use crate::p521;

/// Insecure protocols that Java recognizes and rustls does not support.
const OLD_PROTOCOLS: [&str; 5] = ["TLSv1.1", "TLSv1", "SSLv3", "SSLv2", "SSLv2Hello"];

/// Returns the protocols with these names, or both if the list is empty. Obsolete protocols are skipped with a warning,
/// because configurations often list them next to newer ones.
pub(crate) fn protocols(
    names: &[String],
    warnings: &mut Vec<String>,
) -> Result<Vec<&'static SupportedProtocolVersion>, TlsError> {
    let mut chosen = Vec::new();
    for name in names.iter().map(|name| name.trim()) {
        match name {
            "TLSv1.3" => chosen.push(&TLS13),
            "TLSv1.2" => chosen.push(&TLS12),
            old if OLD_PROTOCOLS.contains(&old) => {
                warnings.push(format!("the protocol {old} is not offered: it is insecure"))
            }
            other => {
                return Err(TlsError::Setting(format!(
                    "unknown protocol {other:?}; TLSv1.2 and TLSv1.3 can be enabled"
                )));
            }
        }
    }
    match (names, chosen.is_empty()) {
        ([], _) => Ok(vec![&TLS13, &TLS12]),
        (_, false) => Ok(chosen),
        (_, true) => Err(TlsError::Setting(format!(
            "none of the enabled protocols ({}) is supported; enable TLSv1.2 or TLSv1.3",
            names.join(", ")
        ))),
    }
}

/// Returns the `ring` provider, which is small, builds quickly and needs only an ordinary C compiler. rustls deprecates
/// it for lacking post-quantum key exchange; `aws-lc-rs` has that, at the cost of a larger and slower build.
#[expect(deprecated)]
pub fn cryptography() -> CryptoProvider {
    // Omit P-384, which is slow and which rustls would prefer. Java and OpenSSL support it but send a key share for
    // another group, so selecting it costs a second round trip.
    let kx_groups = vec![X25519, SECP256R1];
    CryptoProvider {
        kx_groups,
        signature_verification_algorithms: *p521::ALGORITHMS,
        ..ring::default_provider()
    }
}

/// Returns the provider restricted to the named cipher suites, if any, in that order. Suites that rustls lacks (CBC,
/// static RSA, finite-field Diffie-Hellman) are skipped with a warning, because ZooKeeper's documented list includes
/// some.
pub(crate) fn provider(
    names: &[String],
    warnings: &mut Vec<String>,
) -> Result<Arc<CryptoProvider>, TlsError> {
    let mut provider = cryptography();
    if names.is_empty() {
        return Ok(Arc::new(provider));
    }
    let mut chosen: Vec<SupportedCipherSuite> = Vec::new();
    for name in names.iter().map(|name| name.trim()) {
        match provider.cipher_suites.iter().find(|suite| java_name(suite.suite()) == Some(name)) {
            Some(suite) => chosen.push(*suite),
            None if is_known(name) => {
                warnings.push(format!("the cipher suite {name} is not offered: it is not supported"))
            }
            None => {
                return Err(TlsError::Setting(format!(
                    "unknown cipher suite {name:?}; {}",
                    offer(&provider)
                )));
            }
        }
    }
    if chosen.is_empty() {
        let named = names.join(", ");
        return Err(TlsError::Setting(format!(
            "none of the cipher suites set ({named}) is supported; {}",
            offer(&provider)
        )));
    }
    provider.cipher_suites = chosen;
    Ok(Arc::new(provider))
}

fn offer(provider: &CryptoProvider) -> String {
    let names: Vec<&str> =
        provider.cipher_suites.iter().filter_map(|suite| java_name(suite.suite())).collect();
    format!("supported suites: {}", names.join(", "))
}

/// Returns the Java name of a suite. Unlike Java, rustls marks TLS 1.3 suites in their names.
fn java_name(suite: CipherSuite) -> Option<&'static str> {
    let name = suite.as_str()?;
    Some(match name.strip_prefix("TLS13_") {
        Some("AES_128_GCM_SHA256") => "TLS_AES_128_GCM_SHA256",
        Some("AES_256_GCM_SHA384") => "TLS_AES_256_GCM_SHA384",
        Some("CHACHA20_POLY1305_SHA256") => "TLS_CHACHA20_POLY1305_SHA256",
        _ => name,
    })
}

/// Whether `name` is a cipher suite in rustls's registry or one that Java still prefixes with SSL.
fn is_known(name: &str) -> bool {
    name.starts_with("SSL_")
        || (0..=u16::MAX).any(|number| CipherSuite::from(number).as_str().is_some_and(|known| known == name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn every_suite_has_javas_name() {
        let names: Vec<_> =
            cryptography().cipher_suites.iter().map(|suite| java_name(suite.suite()).unwrap()).collect();
        assert!(names.iter().all(|name| name.starts_with("TLS_")), "{names:?}");
        assert_eq!(names.len(), 9);
    }

    #[test]
    fn zookeepers_documented_list_is_taken_but_for_cbc() {
        let names = texts(&[
            "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
            " TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
            "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
            "TLS_AES_256_GCM_SHA384",
        ]);
        let mut warnings = Vec::new();
        assert_eq!(provider(&names, &mut warnings).unwrap().cipher_suites.len(), 3);
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(warnings[0].contains("CBC"), "{warnings:?}");
    }

    #[test]
    fn a_list_without_any_supported_suite_is_refused() {
        for (name, reason) in [
            ("TLS_RSA_WITH_AES_128_CBC_SHA", "none of the cipher suites"),
            ("TLS_RSA_WITH_AES_128_CBC_SHAH", "unknown cipher suite \"TLS_RSA"),
        ] {
            let error = provider(&texts(&[name]), &mut Vec::new()).unwrap_err().to_string();
            assert!(error.contains(reason) && error.contains("TLS_AES_128_GCM_SHA256"), "{error}");
        }
    }

    #[test]
    fn protocols_have_javas_names() {
        let mut warnings = Vec::new();
        assert_eq!(protocols(&[], &mut warnings).unwrap().len(), 2);
        assert_eq!(protocols(&texts(&["TLSv1.1", "TLSv1.2"]), &mut warnings).unwrap(), [&TLS12]);
        assert_eq!(warnings.len(), 1);
        assert!(
            protocols(&texts(&["TLSv1"]), &mut warnings).unwrap_err().to_string().contains("none of the")
        );
        assert!(
            protocols(&texts(&["1.3"]), &mut warnings).unwrap_err().to_string().contains("unknown protocol")
        );
    }
}
