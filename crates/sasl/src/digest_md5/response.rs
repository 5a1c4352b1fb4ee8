//! The digests of RFC 2831, section 2.1.2.1, for the quality of protection `auth`.

use md5::{Digest, Md5};

/// Hash of user name, realm and password. Both sides derive their digests from it.
pub(super) type Key = [u8; 16];

/// Returns the keys for both text encodings that clients use. The RFC and Java use ISO 8859-1 if it can represent the
/// text (first key); kazoo always uses UTF-8. The keys differ for letters such as `ü`.
pub(super) fn keys(user: &str, realm: &str, password: &str) -> [Key; 2] {
    let key = |form: fn(&str) -> Vec<u8>| md5(&[&form(user), b":", &form(realm), b":", &form(password)]);
    [key(|text| latin1(text).unwrap_or_else(|| text.into())), key(|text| text.into())]
}

/// Encodes `text` as ISO 8859-1, if possible.
pub(super) fn latin1(text: &str) -> Option<Vec<u8>> {
    text.chars().map(|c| u8::try_from(c).ok()).collect()
}

/// Inputs to the digests, other than the key.
pub(super) struct Inputs<'a> {
    pub(super) nonce: &'a [u8],
    pub(super) cnonce: &'a [u8],
    pub(super) authzid: Option<&'a [u8]>,
    pub(super) digest_uri: &'a [u8],
}

impl Inputs<'_> {
    /// Computes the client's digest.
    pub(super) fn response(&self, key: &Key) -> [u8; 32] {
        self.digest(key, b"AUTHENTICATE:")
    }

    /// Computes the server's digest (`rspauth`).
    pub(super) fn response_auth(&self, key: &Key) -> [u8; 32] {
        self.digest(key, b":")
    }

    fn digest(&self, key: &Key, method: &[u8]) -> [u8; 32] {
        let (separator, authzid): (&[u8], _) =
            self.authzid.map_or((b"", &b""[..]), |authzid| (b":", authzid));
        let a1 = hex(&md5(&[key, b":", self.nonce, b":", self.cnonce, separator, authzid]));
        let a2 = hex(&md5(&[method, self.digest_uri]));
        hex(&md5(&[&a1, b":", self.nonce, b":00000001:", self.cnonce, b":auth:", &a2]))
    }
}

fn md5(parts: &[&[u8]]) -> [u8; 16] {
    let mut hash = Md5::new();
    parts.iter().for_each(|part| hash.update(part));
    hash.finalize().into()
}

/// `bytes` in lower-case hexadecimal digits.
pub(super) fn hex(bytes: &[u8; 16]) -> [u8; 32] {
    let digit = |at: usize| b"0123456789abcdef"[usize::from(bytes[at / 2] >> (4 * (1 - at % 2)) & 15)];
    std::array::from_fn(digit)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 2831, section 4: a login to an IMAP server.
    #[test]
    fn the_example_of_the_standard() {
        let inputs = Inputs {
            nonce: b"OA6MG9tEQGm2hh",
            cnonce: b"OA6MHXh6VqTrRk",
            authzid: None,
            digest_uri: b"imap/elwood.innosoft.com",
        };
        for key in keys("chris", "elwood.innosoft.com", "secret") {
            assert_eq!(&inputs.response(&key), b"d388dad90d4bbd760a152321f2143af7");
            assert_eq!(&inputs.response_auth(&key), b"ea40f60335c427b5527b84dbabcdfffd");
        }
    }
}
