//! Server side of a SASL login, independent of the mechanism.

use std::sync::Arc;
use std::time::Duration;

use crate::digest_md5::{self, Nonce, server::Users};
#[cfg(feature = "gssapi")]
use crate::gssapi;
use crate::jaas::Section;
use crate::principal::PrincipalRules;
use crate::{Credential, Failure, SectionError};

/// The SASL mechanism of a server. All clients use the same one, because ZooKeeper's protocol has no negotiation.
#[derive(Clone, Debug)]
pub struct Mechanism(Kind, Arc<[String]>);

#[derive(Clone, Debug)]
enum Kind {
    DigestMd5(Arc<Users>),
    #[cfg(feature = "gssapi")]
    Gssapi(Arc<gssapi::server::Acceptor>),
}

/// Settings from `zoo.cfg` that supplement the server's JAAS section.
#[derive(Clone, Default)]
pub struct ServerSettings {
    /// `SASLAuthenticationProvider.superPassword`: replaces the password of the user `super`, if the section has that user.
    pub super_password: Option<String>,
    /// `security.auth_to_local`, if set: see [`PrincipalRules`].
    pub auth_to_local: Option<String>,
    /// `kerberos.removeHostFromPrincipal`
    pub remove_host: bool,
    /// `kerberos.removeRealmFromPrincipal`
    pub remove_realm: bool,
}

/// The server's next action after a token from the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Send this token and wait for the next.
    Continue(Vec<u8>),
    /// Send this token, or null, and give the connection the identity `sasl:user`.
    Done {
        /// The server's last token.
        token: Option<Vec<u8>>,
        /// The user who has logged in.
        user: String,
    },
    /// Report an authentication failure to the client, without the reason.
    Failed(Failure),
}

/// Server-side login state of one connection.
#[derive(Debug)]
pub struct ServerSession(Exchange);

#[derive(Debug)]
enum Exchange {
    DigestMd5(digest_md5::server::Exchange),
    #[cfg(feature = "gssapi")]
    Gssapi(gssapi::server::Exchange),
    /// With the [lifetime](ServerSession::lifetime).
    Ended(Option<Duration>, Credential),
}

impl Mechanism {
    /// Creates the mechanism configured in a section of the JAAS file, usually `Server`.
    pub fn of_server(section: &Section, settings: &ServerSettings) -> Result<Mechanism, SectionError> {
        let rules = settings.principal_rules()?;
        if section.kerberos().is_some() {
            return Mechanism::kerberos(section, rules);
        }
        let users = Users::of(section, settings.super_password.as_deref());
        if users.is_empty() {
            return Err(SectionError::NoUsers { section: section.name.clone() });
        }
        Ok(Mechanism(Kind::DigestMd5(Arc::new(users)), section.warnings().into()))
    }

    #[cfg(feature = "gssapi")]
    fn kerberos(section: &Section, rules: PrincipalRules) -> Result<Mechanism, SectionError> {
        Ok(Mechanism(Kind::Gssapi(Arc::new(gssapi::server::Acceptor::new(section, rules)?)), Arc::default()))
    }

    #[cfg(not(feature = "gssapi"))]
    fn kerberos(section: &Section, _rules: PrincipalRules) -> Result<Mechanism, SectionError> {
        Err(SectionError::NoKerberos { section: section.name.clone() })
    }

    /// Whether a login step may block on file or network I/O. Such steps must not delay other connections.
    pub fn may_wait(&self) -> bool {
        match self.0 {
            Kind::DigestMd5(_) => false,
            #[cfg(feature = "gssapi")]
            Kind::Gssapi(_) => true,
        }
    }

    /// Whether a login is valid only for a limited time.
    #[doc(hidden)]
    pub fn logins_expire(&self) -> bool {
        !matches!(self.0, Kind::DigestMd5(_))
    }

    /// Returns the credentials with which a user can log in, the current one first.
    #[doc(hidden)]
    pub fn credentials(&self, user: &str) -> Vec<Credential> {
        match &self.0 {
            Kind::DigestMd5(users) => users.keys(user).map(|key| Credential(Some(key))).collect(),
            #[cfg(feature = "gssapi")]
            Kind::Gssapi(_) => vec![Credential::default()],
        }
    }

    /// Returns a secret value that changes with any user or password.
    #[doc(hidden)]
    pub fn all_credentials(&self) -> Vec<u8> {
        match &self.0 {
            Kind::DigestMd5(users) => users.all_keys(),
            #[cfg(feature = "gssapi")]
            Kind::Gssapi(_) => gssapi::NAME.into(),
        }
    }

    /// Returns the [warnings](Section::warnings) of its section.
    #[doc(hidden)]
    pub fn warnings(&self) -> &[String] {
        &self.1
    }

    /// Returns the IANA name of the mechanism.
    pub fn name(&self) -> &'static str {
        match self.0 {
            Kind::DigestMd5(_) => digest_md5::NAME,
            #[cfg(feature = "gssapi")]
            Kind::Gssapi(_) => gssapi::NAME,
        }
    }
}

impl ServerSettings {
    fn principal_rules(&self) -> Result<PrincipalRules, SectionError> {
        let mut rules = PrincipalRules::parse(self.auth_to_local.as_deref().unwrap_or("DEFAULT"), "")?;
        rules.remove_host = self.remove_host;
        rules.remove_realm = self.remove_realm;
        Ok(rules)
    }
}

impl ServerSession {
    /// Starts the login of a connection that has not sent a token yet.
    pub fn new(mechanism: &Mechanism, nonce: Nonce) -> ServerSession {
        ServerSession(match &mechanism.0 {
            Kind::DigestMd5(users) => {
                Exchange::DigestMd5(digest_md5::server::Exchange::new(users.clone(), nonce))
            }
            #[cfg(feature = "gssapi")]
            Kind::Gssapi(acceptor) => Exchange::Gssapi(gssapi::server::Exchange::new(acceptor.clone())),
        })
    }

    /// Processes the client's next token; pass an empty token for null.
    pub fn step(&mut self, token: &[u8]) -> Step {
        let step = match &mut self.0 {
            Exchange::DigestMd5(exchange) => exchange.step(token),
            #[cfg(feature = "gssapi")]
            Exchange::Gssapi(exchange) => exchange.step(token),
            Exchange::Ended(..) => Err(Failure::AfterEnd),
        };
        if !matches!(step, Ok(Step::Continue(_))) {
            self.0 = Exchange::Ended(self.lifetime(), self.credential());
        }
        step.unwrap_or_else(Step::Failed)
    }

    /// The credential that a successful login has proved.
    #[doc(hidden)]
    pub fn credential(&self) -> Credential {
        match &self.0 {
            Exchange::DigestMd5(exchange) => exchange.credential,
            #[cfg(feature = "gssapi")]
            Exchange::Gssapi(_) => Credential::default(),
            Exchange::Ended(_, credential) => *credential,
        }
    }

    /// The time for which the client's credentials were still valid at the end of the login, unless they do not expire.
    pub fn lifetime(&self) -> Option<Duration> {
        match &self.0 {
            Exchange::DigestMd5(_) => None,
            #[cfg(feature = "gssapi")]
            Exchange::Gssapi(exchange) => Some(exchange.lifetime()),
            Exchange::Ended(lifetime, _) => *lifetime,
        }
    }
}
