//! JKS, Java's own format until Java 8: `JavaKeyStore.java` of OpenJDK.
//!
//! All numbers are big-endian. The header is a four-byte magic, a version and an entry count. Each entry has a tag, a
//! name and a date, followed by either an encrypted key and its chain, or one trusted certificate. The trailer is a
//! SHA-1 of the password, a fixed phrase and all preceding bytes.

use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use sha1::{Digest, Sha1};
use x509_parser::asn1_rs::{Any, FromDer};

use super::Contents;
use crate::error::Problem;

const DIGEST_BYTES: usize = 20;
const PHRASE: &[u8] = b"Mighty Aphrodite";

pub(super) fn parse(bytes: &[u8], password: &str) -> Result<Contents, Problem> {
    let password: Vec<u8> = password.encode_utf16().flat_map(u16::to_be_bytes).collect();
    let (body, digest) = bytes.split_last_chunk::<DIGEST_BYTES>().ok_or_else(truncated)?;
    if hash(&[&password, PHRASE, body]) != *digest {
        return Err(Problem::WrongPassword);
    }
    entries(Reader(&body[4..]), &password)
}

fn entries(mut reader: Reader<'_>, password: &[u8]) -> Result<Contents, Problem> {
    let version = reader.number()?;
    if !(1..=2).contains(&version) {
        return Err(Problem::Damaged(format!("unsupported JKS version {version}; expected 1 or 2")));
    }
    let mut contents = Contents::default();
    for _ in 0..reader.number()? {
        let kind = reader.number()?;
        reader.short_text()?;
        reader.take(8)?; // the date
        match kind {
            1 => {
                contents.keys.push(decrypt(reader.block()?, password)?);
                for _ in 0..reader.number()? {
                    contents.certificates.push(reader.certificate(version)?);
                }
            }
            2 => {
                let certificate = reader.certificate(version)?;
                contents.certificates.push(certificate.clone());
                contents.trusted.push(certificate);
            }
            other => return Err(Problem::Damaged(format!("unknown entry type {other}"))),
        }
    }
    Ok(contents)
}

/// Decrypts the format of `KeyProtector.java`: salt, key XOR a hash chain, then a hash of password and key.
fn decrypt(encrypted: &[u8], password: &[u8]) -> Result<PrivateKeyDer<'static>, Problem> {
    let protected = protected_key(encrypted).ok_or_else(|| corrupt_key("the encoding"))?;
    let (salt, rest) = protected.split_first_chunk::<DIGEST_BYTES>().ok_or_else(truncated)?;
    let (hidden, digest) = rest.split_last_chunk::<DIGEST_BYTES>().ok_or_else(truncated)?;
    let mut key = hidden.to_vec();
    let mut stream = *salt;
    for chunk in key.chunks_mut(DIGEST_BYTES) {
        stream = hash(&[password, &stream]);
        chunk.iter_mut().zip(stream).for_each(|(byte, mask)| *byte ^= mask);
    }
    if hash(&[password, &key]) != *digest {
        return Err(Problem::Unsupported {
            what: "its private key has a different password than the store",
            remedy: "use the same password for both: keytool -keypasswd -keystore FILE -alias NAME",
        });
    }
    Ok(PrivatePkcs8KeyDer::from(key).into())
}

/// The octets in `SEQUENCE { algorithm, OCTET STRING }`.
fn protected_key(encrypted: &[u8]) -> Option<&[u8]> {
    let (_, outer) = Any::from_der(encrypted).ok()?;
    let (rest, _algorithm) = Any::from_der(outer.data).ok()?;
    let (_, octets) = Any::from_der(rest).ok()?;
    Some(octets.data)
}

fn hash(parts: &[&[u8]]) -> [u8; DIGEST_BYTES] {
    parts.iter().fold(Sha1::new(), |hash, part| hash.chain_update(part)).finalize().into()
}

fn truncated() -> Problem {
    Problem::Damaged("the file is truncated in the middle of an entry".to_owned())
}

fn corrupt_key(what: &str) -> Problem {
    Problem::Damaged(format!("{what} of the private key is corrupt"))
}

/// The unread input. Lengths come from the file, so each is checked against the remaining bytes.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, bytes: usize) -> Result<&'a [u8], Problem> {
        let (taken, rest) = self.0.split_at_checked(bytes).ok_or_else(truncated)?;
        self.0 = rest;
        Ok(taken)
    }

    fn number(&mut self) -> Result<u32, Problem> {
        let (number, rest) = self.0.split_first_chunk().ok_or_else(truncated)?;
        self.0 = rest;
        Ok(u32::from_be_bytes(*number))
    }

    fn block(&mut self) -> Result<&'a [u8], Problem> {
        let length = self.number()?;
        self.take(length as usize)
    }

    fn short_text(&mut self) -> Result<&'a [u8], Problem> {
        let length = self.take(2)?;
        self.take(usize::from(length[0]) << 8 | usize::from(length[1]))
    }

    /// Reads a certificate. In version 2 it is preceded by its type, X.509.
    fn certificate(&mut self, version: u32) -> Result<CertificateDer<'static>, Problem> {
        if version == 2 && self.short_text()? != b"X.509" {
            return Err(Problem::Damaged("a certificate that is not X.509".to_owned()));
        }
        Ok(CertificateDer::from(self.block()?.to_vec()))
    }
}
