//! Tells the passwords of one user apart.

use std::fmt;

/// A secret hash of a user's name and password. It is empty for Kerberos.
#[doc(hidden)]
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Credential(pub(crate) Option<[u8; 16]>);

impl Credential {
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_slice().as_flattened()
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credential(hidden)")
    }
}
