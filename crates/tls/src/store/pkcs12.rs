//! PKCS#12, as `keytool` and `openssl pkcs12` write it.

use p12_keystore::Pkcs12Archive;
use p12_keystore::error::Error;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use super::Contents;
use crate::der::{SEQUENCE, wrap};
use crate::error::Problem;

pub(super) fn parse(bytes: &[u8], password: &str) -> Result<Contents, Problem> {
    let archive = Pkcs12Archive::from_pkcs12(bytes, password).map_err(problem)?;
    // Java marks trusted certificates. `openssl pkcs12 -export -nokeys` does not, but they are meant to be trusted too.
    let all_count = archive.keys.is_empty() && !archive.certs.iter().any(|bag| bag.trusted);
    let der = |bag: &p12_keystore::CertificateBag| CertificateDer::from(bag.cert.as_der().to_vec());
    let pkcs8 = |key: &[u8]| PrivateKeyDer::from(PrivatePkcs8KeyDer::from(key.to_vec()));
    Ok(Contents {
        keys: archive.keys.iter().map(|bag| pkcs8(bag.key.as_der())).collect(),
        certificates: archive.certs.iter().map(der).collect(),
        trusted: archive.certs.iter().filter(|bag| bag.trusted || all_count).map(der).collect(),
        ignored: Vec::new(),
    })
}

fn problem(error: Error) -> Problem {
    match error {
        // Without a MAC, a wrong password shows up as a decryption error.
        Error::MacError(_) | Error::Pkcs5Error(_) | Error::UnpadError => Problem::WrongPassword,
        Error::UnsupportedEncryptionScheme | Error::UnsupportedMacAlgorithm => Problem::Unsupported {
            what: "uses an unsupported encryption or MAC algorithm",
            remedy: "convert it: keytool -importkeystore -srckeystore FILE -deststoretype PKCS12 \
                     -destkeystore NEW.p12",
        },
        other => Problem::Damaged(other.to_string()),
    }
}

/// Decrypts a key from a PEM file by wrapping it in a minimal PKCS#12 store, which uses the same structure. The library
/// then handles both current (PBES2) and legacy (PBES1) OpenSSL encryption, and bounds the work.
pub(super) fn decrypt_key(encrypted: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, Problem> {
    /// Object identifiers, tag and length included: `data` of PKCS#7, and the bag for an encrypted key.
    const DATA: &[u8] = &[0x06, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 7, 1];
    const ENCRYPTED_KEY: &[u8] = &[0x06, 11, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 12, 10, 1, 2];
    const OCTETS: u8 = 0x04;
    const EXPLICIT_0: u8 = 0xa0;
    let content = |octets: &[u8]| wrap(SEQUENCE, &[DATA, &wrap(EXPLICIT_0, &[&wrap(OCTETS, &[octets])])]);
    let bag = wrap(SEQUENCE, &[ENCRYPTED_KEY, &wrap(EXPLICIT_0, &[encrypted])]);
    let safe = content(&wrap(SEQUENCE, &[&bag]));
    let store = wrap(SEQUENCE, &[&[0x02, 1, 3], &content(&wrap(SEQUENCE, &[&safe]))]);
    match parse(&store, password) {
        Ok(mut contents) => contents.keys.pop().ok_or(Problem::NoKey),
        Err(Problem::WrongPassword) => Err(Problem::WrongPassword),
        Err(_) => Err(Problem::Unsupported {
            what: "its private key is corrupt or uses unsupported encryption",
            remedy: "convert it: openssl pkcs8 -topk8 -in FILE -out NEW",
        }),
    }
}
