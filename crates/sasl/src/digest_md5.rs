//! DIGEST-MD5 (RFC 2831) as ZooKeeper uses it: one realm for all servers, no integrity or confidentiality protection
//! after the login, and no subsequent authentication with the same nonce.
//!
//! ```text
//! client                                    server
//!   an empty token                   -->
//!                                    <--    realm, nonce
//!   username, cnonce, response       -->
//!                                    <--    rspauth: it knows the password too
//! ```

pub(crate) mod client;
mod directives;
mod response;
pub(crate) mod server;

/// IANA name of the mechanism.
pub(crate) const NAME: &str = "DIGEST-MD5";

/// Realm that ZooKeeper uses for every server, regardless of host. It is an input to the digests.
const REALM: &str = "zk-sasl-md5";
const DIGEST_URI: &str = "zookeeper/zk-sasl-md5";

/// Maximum token sizes, from RFC 2831, sections 2.1.1 and 2.1.2.
const MAX_CHALLENGE_BYTES: usize = 2048;
const MAX_ANSWER_BYTES: usize = 4096;

/// 128 unpredictable random bits for one login.
pub type Nonce = [u8; 16];
