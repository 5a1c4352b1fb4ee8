//! DER tag and length encoding.

use x509_parser::asn1_rs::{Any, FromDer};

pub(crate) const SEQUENCE: u8 = 0x30;

/// Returns the contents of a value, without its tag and length.
pub(crate) fn inside(value: &[u8]) -> Option<&[u8]> {
    let length = *value.get(1)?;
    let more = if length < 0x80 { 0 } else { usize::from(length & 0x7f) };
    value.get(2 + more..)
}

/// Returns the values that follow each other in `contents`, with their tags and lengths, up to the first that is malformed.
pub(crate) fn values(mut contents: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (rest, _) = Any::from_der(contents).ok()?;
        contents.split_off(..contents.len() - rest.len())
    })
}

/// Encodes a value from `parts`, which must total less than 4 GiB.
pub(crate) fn wrap(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let bytes = (length as u32).to_be_bytes();
    let unused = bytes.iter().take_while(|&&byte| byte == 0).count().min(3);
    let mut value = vec![tag];
    if length >= 0x80 {
        value.push(0x80 | (4 - unused) as u8);
    }
    value.extend_from_slice(&bytes[unused..]);
    parts.iter().for_each(|part| value.extend_from_slice(part));
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrap_and_inside_round_trip() {
        for length in [0, 1, 127, 128, 255, 256, 65_535, 65_536, 1 << 20] {
            let content = vec![7; length];
            assert_eq!(inside(&wrap(SEQUENCE, &[&content])), Some(&content[..]), "{length}");
        }
        assert_eq!(wrap(SEQUENCE, &[&[5]]), [0x30, 1, 5]);
        assert_eq!(wrap(SEQUENCE, &[&[0; 200]])[..3], [0x30, 0x81, 200]);
    }
}
