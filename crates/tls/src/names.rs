//! Host name verification by Java's rules for HTTPS (`HostnameChecker.java` of OpenJDK), which ZooKeeper's client uses.
//!
//! A host name must match one of the DNS names. If there are none, the most specific Common Name is used, because
//! `keytool` and ZooKeeper's instructions produce certificates without alternative names. An IP address must match one
//! of the addresses.

use std::net::IpAddr;

use rustls::pki_types::{CertificateDer, ServerName};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

use crate::certificate;

/// Whether the certificate is valid for a server reached by `name`.
pub(crate) fn is_for_server(certificate: &X509Certificate<'_>, name: &ServerName<'_>) -> bool {
    match name {
        ServerName::DnsName(name) => {
            let mut names = dns_names(certificate).peekable();
            match names.peek() {
                Some(_) => names.any(|pattern| matches(name.as_ref(), pattern)),
                None => common_name(certificate).is_some_and(|pattern| matches(name.as_ref(), pattern)),
            }
        }
        ServerName::IpAddress(address) => has_address(certificate, IpAddr::from(*address)),
        _ => false,
    }
}

/// Whether the certificate is valid for a client at `address`: ZooKeeper's `clientHostnameVerification`. `host` is the
/// reverse DNS name of the address, if the caller is allowed to resolve it.
///
/// The rules are those of `ZKHostnameVerifier.java`: the address or the name must be among the alternative names. If
/// there are none, both are compared with the Common Name.
pub fn is_for_client(certificate: &CertificateDer<'_>, address: IpAddr, host: Option<&str>) -> bool {
    let Ok(certificate) = certificate::parse(certificate) else { return false };
    let address = address.to_canonical();
    let mut names = certificate::alternative_names(&certificate)
        .filter(|name| matches!(name, GeneralName::DNSName(_) | GeneralName::IPAddress(_)));
    if names.next().is_none() {
        let name = common_name(&certificate).unwrap_or_default();
        return name.parse() == Ok(address) || host.is_some_and(|host| matches(host, name));
    }
    has_address(&certificate, address)
        || host.is_some_and(|host| dns_names(&certificate).any(|pattern| matches(host, pattern)))
}

/// Whether the certificate is valid for the server at `host`, a name or an address, by the rules of [`is_for_client`].
/// That server may be the connecting side.
pub fn is_for_host(certificate: &CertificateDer<'_>, host: &str) -> bool {
    if let Ok(address) = host.parse() {
        return is_for_client(certificate, address, None);
    }
    let Ok(certificate) = certificate::parse(certificate) else { return false };
    all(&certificate).iter().any(|pattern| matches(host, pattern))
}

/// Whether the certificate allows server authentication, explicitly or by not restricting its usage. The same authority
/// often signs client certificates too.
pub fn may_be_server(certificate: &CertificateDer<'_>) -> bool {
    certificate::parse(certificate).is_ok_and(|certificate| match certificate.extended_key_usage() {
        Ok(usage) => usage.is_none_or(|usage| usage.value.server_auth || usage.value.any),
        Err(_) => false,
    })
}

/// The hosts and addresses that a certificate is for.
pub fn host_names(certificate: &CertificateDer<'_>) -> Vec<String> {
    certificate::parse(certificate).map(|certificate| all(&certificate)).unwrap_or_default()
}

/// Returns the names that the certificate is valid for, for use in messages.
pub(crate) fn all(certificate: &X509Certificate<'_>) -> Vec<String> {
    let names = certificate::alternative_names(certificate).filter_map(|name| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => address(bytes).map(|address| address.to_string()),
        _ => None,
    });
    let names: Vec<String> = names.collect();
    if names.is_empty() { common_name(certificate).into_iter().map(str::to_owned).collect() } else { names }
}

fn dns_names<'a>(certificate: &'a X509Certificate<'_>) -> impl Iterator<Item = &'a str> {
    certificate::alternative_names(certificate).filter_map(|name| match name {
        GeneralName::DNSName(name) => Some(*name),
        _ => None,
    })
}

/// Returns the most specific Common Name, which is the last in a certificate.
fn common_name<'a>(certificate: &'a X509Certificate<'_>) -> Option<&'a str> {
    certificate.subject().iter_common_name().last()?.as_str().ok()
}

fn has_address(certificate: &X509Certificate<'_>, wanted: IpAddr) -> bool {
    certificate::alternative_names(certificate)
        .any(|name| matches!(name, GeneralName::IPAddress(bytes) if address(bytes) == Some(wanted)))
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// Compares label by label. A `*` matches a label or part of one, except in the last label.
fn matches(name: &str, pattern: &str) -> bool {
    let name = name.strip_suffix('.').unwrap_or(name);
    let last_is_plain = pattern.rsplit('.').next().is_some_and(|label| !label.contains('*'));
    last_is_plain
        && name.split('.').count() == pattern.split('.').count()
        && name.split('.').zip(pattern.split('.')).all(|(label, pattern)| label_matches(label, pattern))
}

fn label_matches(label: &str, pattern: &str) -> bool {
    let (label, pattern) = (label.to_ascii_lowercase(), pattern.to_ascii_lowercase());
    match pattern.split_once('*') {
        None => label == pattern,
        Some((before, after)) => {
            label.len() > before.len() + after.len() && label.starts_with(before) && label.ends_with(after)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_as_in_java() {
        for (name, pattern, expected) in [
            ("zk1.example.com", "zk1.example.com", true),
            ("ZK1.Example.com", "zk1.eXample.com", true),
            ("zk1.example.com.", "zk1.example.com", true),
            ("zk1.example.com", "*.example.com", true),
            ("zk1.example.com", "zk*.example.com", true),
            ("zk1.example.com", "a*.example.com", false),
            ("a.zk1.example.com", "*.example.com", false),
            ("example.com", "*.example.com", false),
            ("com", "*", false),
            ("example.com", "example.*", false),
            ("localhost", "localhost", true),
            ("zk1.example.com", "", false),
            ("", "", true),
        ] {
            assert_eq!(matches(name, pattern), expected, "{name} {pattern}");
        }
    }
}
