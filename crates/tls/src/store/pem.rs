//! PEM: keys and certificates as text, several in one file.

use rustls::pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer, PrivateSec1KeyDer,
};

use super::{Contents, pkcs12, unknown_format};
use crate::error::Problem;

const BEGIN: &str = "-----BEGIN ";

/// The labels of a certificate. The second is a legacy of OpenSSL.
pub(crate) const CERTIFICATE: [&str; 2] = ["CERTIFICATE", "X509 CERTIFICATE"];
pub(crate) const REVOCATION_LIST: &str = "X509 CRL";

/// The first lines of the descriptions that OpenSSL and GnuTLS print before a section.
const DESCRIPTIONS: [&str; 4] =
    ["Certificate Revocation List (CRL):", "Certificate:", "Bag Attributes", "X.509 Certificate "];
/// The lines in those descriptions that are not indented.
const HEADINGS: [&str; 5] = [
    "Revoked Certificates:",
    "No Revoked Certificates.",
    "Key Attributes",
    "Signature",
    "Other Information:",
];
/// The beginnings of comments, and of OpenSSL's descriptions of one line.
const REMARKS: [&str; 6] = ["#", "subject=", "issuer=", "lastUpdate=", "nextUpdate=", "crlNumber="];

/// Returns the sections of a file. Like Java, ignores empty lines. The library's errors are not passed on, because they quote the file.
pub(crate) fn sections(bytes: &[u8]) -> Result<Vec<pem::Pem>, Problem> {
    let text = ostler_values::text::decode(bytes);
    if text.lines().any(|line| line.trim_start().starts_with("DEK-Info:")) {
        return Err(Problem::Unsupported {
            what: "its private key uses legacy OpenSSL encryption",
            remedy: "convert it: openssl pkcs8 -topk8 -in FILE -out NEW",
        });
    }
    let is_header = |line: &str| line.contains(':') && !line.contains("-----");
    let lines = text.split(['\r', '\n']).map(str::trim).filter(|line| !line.is_empty() && !is_header(line));
    // The library misses a BEGIN line after one more dash, and stops without an error at a damaged one.
    let text = Vec::from_iter(lines).join("\n").replace(BEGIN, &format!("\n{BEGIN}"));
    let complete = text.split(BEGIN).skip(1).filter_map(after_end).count();
    let cause = match pem::parse_many(text) {
        Ok(sections) if sections.len() == complete => return Ok(sections),
        Err(pem::PemError::InvalidData(_)) => "the text between a BEGIN and an END line is not Base64",
        _ => "a BEGIN line has no matching END line",
    };
    Err(Problem::Damaged(format!("{cause}; copy the file again")))
}

/// Returns the text after the END line of a section.
fn after_end(section: &str) -> Option<&str> {
    Some(section.split_once("-----END ")?.1.split_once("-----")?.1)
}

/// Data that [`sections`] ignores, with its line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Skipped {
    #[error("the section from line {0} on is truncated; copy the file again")]
    Truncated(usize),
    #[error(
        "line {0} has binary data; convert each part of the file to PEM, with `openssl crl` or `openssl x509`"
    )]
    Binary(usize),
    #[error("line {0} has Base64 outside of a section; copy the file again")]
    Base64(usize),
    /// Such as the error page of a failed download. Only a file of revocation lists is refused for it.
    #[error(
        "line {0} has text in place of a revocation list; download the list again, or begin the line with #"
    )]
    Text(usize),
}

/// A part of a trust store that ZooKeeper ignores too, although it was meant to count.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Ignored {
    #[error("its revocation list is not used; name the file in the setting crlFile too")]
    RevocationList,
    #[error("its section {0} is not used; convert it to plain certificates")]
    Section(String),
    #[error("a part is not used: {0}")]
    Damage(Skipped),
}

/// Returns the damage between and after the sections.
pub(crate) fn skipped(bytes: &[u8]) -> Vec<Skipped> {
    let is_base64 = |word: &str| {
        word.len() >= 60
            && word.contains(char::is_lowercase)
            && word.contains(char::is_uppercase)
            && word.contains(char::is_numeric)
    };
    let text = ostler_values::text::decode(bytes);
    let (mut found, mut line, mut parts) = (Vec::new(), 1, text.split(BEGIN));
    let mut outside = parts.next().unwrap_or_default();
    loop {
        let (section, mut is_described) = (parts.next(), false);
        for (number, text) in (line..).zip(outside.split('\n')) {
            let words = text.trim_start_matches(|c: char| !c.is_ascii_graphic() || c == '-');
            // A second description shows that the section of the first is missing.
            let begins =
                !is_described && section.is_some() && DESCRIPTIONS.iter().any(|it| words.starts_with(it));
            is_described |= begins;
            let describes = begins
                || is_described
                    && (text.starts_with([' ', '\t']) || HEADINGS.iter().any(|it| words.starts_with(it)));
            // Some Windows programs end a file with Ctrl-Z.
            if text.contains(|c: char| c.is_ascii_control() && !c.is_whitespace() && c != '\x1a') {
                found.push(Skipped::Binary(number));
            } else if text.split(|c: char| !c.is_ascii_alphanumeric() && !"+/".contains(c)).any(is_base64) {
                found.push(Skipped::Base64(number));
            } else if !describes && !words.is_empty() && !REMARKS.iter().any(|it| words.starts_with(it)) {
                found.push(Skipped::Text(number));
            }
        }
        line += outside.matches('\n').count();
        let Some(section) = section else { break };
        outside = after_end(section).unwrap_or_else(|| {
            found.push(Skipped::Truncated(line));
            ""
        });
        line += section[..section.len() - outside.len()].matches('\n').count();
    }
    let last = outside.rsplit('\n').next().unwrap_or_default();
    if !last.is_empty() && BEGIN.starts_with(last) || last.ends_with(BEGIN.trim_end()) {
        found.push(Skipped::Truncated(line));
    }
    found
}

pub(super) fn parse(bytes: &[u8], password: &str) -> Result<Contents, Problem> {
    let sections = sections(bytes)?;
    if sections.is_empty() {
        return Err(unknown_format());
    }
    let mut contents = Contents::default();
    for section in sections {
        let der = section.contents().to_vec();
        match section.tag() {
            tag if CERTIFICATE.contains(&tag) => contents.certificates.push(CertificateDer::from(der)),
            REVOCATION_LIST => contents.ignored.push(Ignored::RevocationList),
            tag @ ("TRUSTED CERTIFICATE" | "PKCS7") => {
                contents.ignored.push(Ignored::Section(tag.to_owned()))
            }
            tag => contents.keys.extend(key(tag, der, password).transpose()?),
        }
    }
    let damage = skipped(bytes).into_iter().find(|it| !matches!(it, Skipped::Text(_)));
    contents.ignored.extend(damage.map(Ignored::Damage));
    contents.trusted = contents.certificates.clone();
    Ok(contents)
}

/// Parses the key in a section with this label, if it is usable for TLS.
fn key(tag: &str, der: Vec<u8>, password: &str) -> Option<Result<PrivateKeyDer<'static>, Problem>> {
    Some(Ok(match tag {
        "PRIVATE KEY" => PrivatePkcs8KeyDer::from(der).into(),
        "RSA PRIVATE KEY" => PrivatePkcs1KeyDer::from(der).into(),
        "EC PRIVATE KEY" => PrivateSec1KeyDer::from(der).into(),
        "ENCRYPTED PRIVATE KEY" if password.is_empty() => return Some(Err(Problem::PasswordMissing)),
        "ENCRYPTED PRIVATE KEY" => return Some(pkcs12::decrypt_key(&der, password)),
        _ => return None,
    }))
}
