//! PEM: keys and certificates as text, several in one file.

use rustls::pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer, PrivateSec1KeyDer,
};

use super::{Contents, pkcs12, unknown_format};
use crate::error::Problem;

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
    pem::parse_many(Vec::from_iter(lines).join("\n")).map_err(|error| {
        let cause = match error {
            pem::PemError::InvalidData(_) => "the text between a BEGIN and an END line is not Base64",
            _ => "a BEGIN line has no matching END line",
        };
        Problem::Damaged(format!("{cause}; copy the file again"))
    })
}

/// Whether the last section has no end, which [`sections`] ignores.
pub(crate) fn is_truncated(bytes: &[u8]) -> bool {
    let has_end =
        |section: &str| section.split_once("-----END").is_some_and(|(_, rest)| rest.contains("-----"));
    ostler_values::text::decode(bytes).rsplit_once("-----B").is_some_and(|(_, last)| !has_end(last))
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
            // The second is a legacy OpenSSL label.
            "CERTIFICATE" | "X509 CERTIFICATE" => contents.certificates.push(CertificateDer::from(der)),
            tag => contents.keys.extend(key(tag, der, password).transpose()?),
        }
    }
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
