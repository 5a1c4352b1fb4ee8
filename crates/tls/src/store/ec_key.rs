//! Adds the public key to an EC private key, where it is optional (RFC 5915).

use x509_parser::asn1_rs::{Any, FromDer};

use crate::der::{SEQUENCE, wrap};

const BIT_STRING: u8 = 0x03;
const OCTET_STRING: u8 = 0x04;
/// The field `publicKey`.
const PUBLIC_KEY: u8 = 0xa1;

/// Returns the PKCS#8 key with the public key `point` added, or `None` if the key cannot be parsed.
pub(super) fn with_public_key(pkcs8: &[u8], point: &[u8]) -> Option<Vec<u8>> {
    let (_, outer) = Any::from_der(pkcs8).ok()?;
    let (version_and_algorithm, rest) = first_two(outer.data)?;
    let (_, octets) = Any::from_der(rest).ok()?;
    let (_, key) = Any::from_der(octets.data).ok()?;
    let (version_and_secret, _) = first_two(key.data)?;
    // Its first byte is the number of unused bits.
    let public = wrap(PUBLIC_KEY, &[&wrap(BIT_STRING, &[&[0], point])]);
    let key = wrap(SEQUENCE, &[version_and_secret, &public]);
    Some(wrap(SEQUENCE, &[version_and_algorithm, &wrap(OCTET_STRING, &[&key])]))
}

/// Splits off the first two complete elements and returns them with the rest.
fn first_two(fields: &[u8]) -> Option<(&[u8], &[u8])> {
    let (rest, _) = Any::from_der(fields).ok()?;
    let (rest, _) = Any::from_der(rest).ok()?;
    Some(fields.split_at(fields.len() - rest.len()))
}
