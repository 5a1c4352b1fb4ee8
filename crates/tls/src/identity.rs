//! Client identity: the subject of its certificate, formatted as in Java.
//!
//! ACLs of the `x509` scheme are compared with this text, so it must match exactly. The rules are those of
//! `X500Principal.getName()`: RFC 2253 with additional escapes (`AVA.java` of OpenJDK, `toRFC2253String`).

use rustls::pki_types::CertificateDer;
use x509_parser::asn1_rs::{Tag, ToDer};
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

use crate::certificate;

/// Returns the `x509` identity for this certificate, such as `CN=app,O=Example,C=DE`, like ZooKeeper's
/// `X509AuthenticationProvider`. Returns `None` if the bytes are not a certificate, which cannot happen after a
/// handshake.
pub fn x509_id(certificate: &CertificateDer<'_>) -> Option<String> {
    certificate::parse(certificate).ok().map(|certificate| name(certificate.subject()))
}

/// Formats a name with the most specific part first, the reverse of the order in the certificate.
pub(crate) fn name(name: &X509Name<'_>) -> String {
    let parts: Vec<&_> = name.iter_rdn().collect();
    let text = |part: &&_| {
        let part: &x509_parser::x509::RelativeDistinguishedName<'_> = part;
        part.iter().map(attribute).collect::<Vec<_>>().join("+")
    };
    parts.iter().rev().map(text).collect::<Vec<_>>().join(",")
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let oid = attribute.attr_type().to_id_string();
    let value = attribute.attr_value();
    let is_text = [
        Tag::PrintableString,
        Tag::T61String,
        Tag::Ia5String,
        Tag::GeneralString,
        Tag::BmpString,
        Tag::Utf8String,
    ]
    .contains(&value.tag());
    match keyword(&oid) {
        Some(keyword) if is_text => format!("{keyword}={}", escape(&String::from_utf8_lossy(value.data))),
        keyword => {
            let der = value.to_der_vec().unwrap_or_default();
            let hex: String = der.iter().map(|byte| format!("{byte:02x}")).collect();
            format!("{}=#{hex}", keyword.unwrap_or(&oid))
        }
    }
}

fn keyword(oid: &str) -> Option<&'static str> {
    Some(match oid {
        "2.5.4.3" => "CN",
        "2.5.4.6" => "C",
        "2.5.4.7" => "L",
        "2.5.4.8" => "ST",
        "2.5.4.9" => "STREET",
        "2.5.4.10" => "O",
        "2.5.4.11" => "OU",
        "0.9.2342.19200300.100.1.25" => "DC",
        "0.9.2342.19200300.100.1.1" => "UID",
        _ => return None,
    })
}

fn escape(value: &str) -> String {
    let is_blank = |c| c == ' ' || c == '\r';
    let first = value.len() - value.trim_start_matches(is_blank).len();
    let last = value.trim_end_matches(is_blank).len();
    let mut escaped = String::with_capacity(value.len());
    for (at, c) in value.char_indices() {
        if c == '\0' {
            escaped.push_str("\\00");
            continue;
        }
        if at < first || at >= last || ",=+<>#;\"\\".contains(c) {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}
