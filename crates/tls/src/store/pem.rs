//! PEM: keys and certificates as text, several in one file.

use rustls::pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer, PrivateSec1KeyDer,
};

use super::{Contents, pkcs12, unknown_format};
use crate::error::{Problem, one_line};

pub(super) fn parse(bytes: &[u8], password: &str) -> Result<Contents, Problem> {
    let sections = pem::parse_many(bytes).map_err(|error| Problem::Damaged(one_line(&error.to_string())))?;
    if sections.is_empty() {
        return Err(unknown_format());
    }
    let mut contents = Contents::default();
    for section in sections {
        let der = section.contents().to_vec();
        match section.tag() {
            // The second is a legacy OpenSSL label.
            "CERTIFICATE" | "X509 CERTIFICATE" => contents.certificates.push(CertificateDer::from(der)),
            tag if tag.ends_with("PRIVATE KEY") => {
                if section.headers().get("DEK-Info").is_some() {
                    return Err(Problem::Unsupported {
                        what: "its private key uses legacy OpenSSL encryption",
                        remedy: "convert it: openssl pkcs8 -topk8 -in FILE -out NEW",
                    });
                }
                contents.keys.extend(key(tag, der, password).transpose()?);
            }
            _ => {}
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
