//! SASL authentication for ZooKeeper clients and servers. The crate consumes and produces tokens; it opens no sockets
//! or files.
//!
//! Users and passwords come from a [JAAS file](jaas). The `Server` section configures a [`Mechanism`], from which each
//! connection gets a [`ServerSession`]. The `Client` section provides [`Credentials`] for a [`ClientSession`]. Tokens
//! are sent in requests of type 102 and their replies.
//!
//! The mechanism is DIGEST-MD5: a name and a password. With the feature `gssapi` and a section for `Krb5LoginModule` it is
//! GSSAPI: Kerberos.
//!
//! ```
//! use ostler_sasl::jaas::JaasFile;
//! use ostler_sasl::{ClientSession, ClientStep, Credentials, Mechanism, ServerSession, ServerSettings, Step};
//!
//! let file = JaasFile::parse(
//!     r#"Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_bob="secret"; };
//!        Client { org.apache.zookeeper.server.auth.DigestLoginModule required username="bob" password="secret"; };"#,
//!     &|_property| None,
//! )?;
//! let mechanism = Mechanism::of_server(file.section("Server").unwrap(), &ServerSettings::default())?;
//! let credentials = Credentials::of_client(file.section("Client").unwrap())?;
//!
//! // Each side has 16 random bytes of its own for each login.
//! let mut server = ServerSession::new(&mechanism, [1; 16]);
//! let mut client = ClientSession::new(&credentials, "zk1.example.com", [2; 16]);
//! let mut answer = Vec::new();
//! while let ClientStep::Send(token) = client.step(&answer) {
//!     answer = match server.step(&token) {
//!         Step::Continue(token) => token,
//!         Step::Done { token, user } => {
//!             assert_eq!(user, "bob");
//!             token.unwrap_or_default()
//!         }
//!         Step::Failed(failure) => panic!("{failure}"),
//!     };
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod client;
mod credential;
mod digest_md5;
mod failure;
#[cfg(feature = "gssapi")]
mod gssapi;
pub mod jaas;
pub mod principal;
mod section;
mod server;

pub use client::{ClientSession, ClientStep, Credentials};
pub use credential::Credential;
pub use digest_md5::Nonce;
pub use failure::Failure;
pub use section::SectionError;
pub use server::{Mechanism, ServerSession, ServerSettings, Step};
