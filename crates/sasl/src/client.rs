//! Client side of a SASL login, independent of the mechanism.

use std::sync::Arc;

use crate::digest_md5::{self, Nonce, client::Login};
#[cfg(feature = "gssapi")]
use crate::gssapi;
use crate::jaas::Section;
use crate::{Failure, SectionError};

/// Credentials that a client logs in with.
#[derive(Clone, Debug)]
pub struct Credentials(Kind);

#[derive(Clone, Debug)]
enum Kind {
    DigestMd5(Arc<Login>),
    #[cfg(feature = "gssapi")]
    Gssapi(Arc<gssapi::client::Login>),
}

/// The client's next action after a reply from the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientStep {
    /// Send this token, which may be empty but not null, and wait for the reply.
    Send(Vec<u8>),
    /// The login succeeded.
    Done,
    /// The login failed.
    Failed(Failure),
}

/// Client-side login state of one connection.
#[derive(Debug)]
pub struct ClientSession(Exchange);

#[derive(Debug)]
enum Exchange {
    DigestMd5(digest_md5::client::Exchange),
    #[cfg(feature = "gssapi")]
    Gssapi(gssapi::client::Exchange),
    Ended,
}

impl Credentials {
    /// Creates credentials from a user name and password listed in the server's JAAS file.
    pub fn password(user: &str, password: &str) -> Credentials {
        Credentials(Kind::DigestMd5(Arc::new(Login { user: user.to_owned(), password: password.to_owned() })))
    }

    /// Reads the credentials from a section of a JAAS file, usually `Client`.
    pub fn of_client(section: &Section) -> Result<Credentials, SectionError> {
        if section.kerberos().is_some() {
            return Credentials::kerberos(section);
        }
        let mut modules = section.modules.iter();
        let login = modules.find_map(|module| Some((module.option("username")?, module.option("password")?)));
        let (user, password) =
            login.ok_or_else(|| SectionError::NoPassword { section: section.name.clone() })?;
        Ok(Credentials::password(user, password))
    }

    #[cfg(feature = "gssapi")]
    fn kerberos(section: &Section) -> Result<Credentials, SectionError> {
        Ok(Credentials(Kind::Gssapi(Arc::new(gssapi::client::Login::new(section)?))))
    }

    #[cfg(not(feature = "gssapi"))]
    fn kerberos(section: &Section) -> Result<Credentials, SectionError> {
        Err(SectionError::NoKerberos { section: section.name.clone() })
    }
}

impl ClientSession {
    /// Starts the login of a new connection to `host`. Only Kerberos uses `host`, which must be a host name (not an
    /// address) or a full principal such as `zookeeper/host.example.com@EXAMPLE.COM`.
    #[cfg_attr(not(feature = "gssapi"), allow(unused_variables))]
    pub fn new(credentials: &Credentials, host: &str, nonce: Nonce) -> ClientSession {
        ClientSession(match &credentials.0 {
            Kind::DigestMd5(login) => {
                Exchange::DigestMd5(digest_md5::client::Exchange::new(login.clone(), nonce))
            }
            #[cfg(feature = "gssapi")]
            Kind::Gssapi(login) => Exchange::Gssapi(gssapi::client::Exchange::new(login.clone(), host)),
        })
    }

    /// Processes the token from the server's reply; pass an empty token for null. The first call takes an empty token
    /// and returns the initial token to send.
    pub fn step(&mut self, token: &[u8]) -> ClientStep {
        let step = match &mut self.0 {
            Exchange::DigestMd5(exchange) => exchange.step(token),
            #[cfg(feature = "gssapi")]
            Exchange::Gssapi(exchange) => exchange.step(token),
            Exchange::Ended => Err(Failure::AfterEnd),
        };
        if !matches!(step, Ok(ClientStep::Send(_))) {
            self.0 = Exchange::Ended;
        }
        step.unwrap_or_else(ClientStep::Failed)
    }
}
