//! Server side of GSSAPI.

use std::sync::Arc;
use std::time::Duration;

use libgssapi::context::{SecurityContext, ServerCtx};
use libgssapi::credential::{Cred, CredUsage};
use libgssapi::name::Name;
use libgssapi::oid::{GSS_MECH_KRB5, GSS_NT_KRB5_PRINCIPAL, OidSet};

use super::{MAX_TOKEN_BYTES, NAME, NO_LAYER, check_file, message};
use crate::jaas::Section;
use crate::principal::PrincipalRules;
use crate::{Failure, SectionError, Step};

/// Maximum number of tokens for establishing the context. Kerberos needs one.
const MAX_TOKENS: usize = 4;

/// The server's Kerberos credentials and principal rules.
#[derive(Debug)]
pub(crate) struct Acceptor {
    key: Cred,
    rules: PrincipalRules,
}

/// Login state of one connection.
#[derive(Debug)]
pub(crate) struct Exchange {
    acceptor: Arc<Acceptor>,
    context: ServerCtx,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    /// The security context is being established. Holds the number of tokens received.
    Agreeing(usize),
    /// Both sides are authenticated.
    Agreed,
    /// The security layers have been offered to the client.
    Offered,
}

impl Acceptor {
    pub(crate) fn new(section: &Section, mut rules: PrincipalRules) -> Result<Acceptor, SectionError> {
        let module = section.kerberos().expect("the caller checked for a Kerberos module");
        let principal = module.option("principal").unwrap_or_default();
        if !principal.contains('/') {
            return Err(SectionError::NoPrincipal { section: section.name.clone() });
        }
        check_file(&section.name, module.option("keyTab"), "KRB5_KTNAME")?;
        let (key, name) = key(principal).map_err(|error| SectionError::NoKey {
            section: section.name.clone(),
            problem: message(&error),
        })?;
        // Java reads the default realm from krb5.conf. Use the server's realm: with any other default, clients would
        // have to name the realm everywhere.
        if let Some((_, realm)) = name.rsplit_once('@') {
            rules.set_default_realm(realm);
        }
        Ok(Acceptor { key, rules })
    }
}

/// Returns the server's credentials and its full principal. `principal` may omit the realm.
fn key(principal: &str) -> Result<(Cred, String), libgssapi::error::Error> {
    let name = Name::new(principal.as_bytes(), Some(GSS_NT_KRB5_PRINCIPAL))?;
    let mechanisms = OidSet::singleton(GSS_MECH_KRB5)?;
    let key = Cred::acquire(Some(&name), None, CredUsage::Accept, Some(&mechanisms))?;
    let name = String::from_utf8_lossy(&key.name()?.display_name()?).into_owned();
    Ok((key, name))
}

impl Exchange {
    pub(crate) fn new(acceptor: Arc<Acceptor>) -> Exchange {
        let context = ServerCtx::new(Some(acceptor.key.clone()));
        Exchange { acceptor, context, phase: Phase::Agreeing(0) }
    }

    pub(crate) fn step(&mut self, token: &[u8]) -> Result<Step, Failure> {
        Failure::check_length(token, MAX_TOKEN_BYTES)?;
        match self.phase {
            Phase::Agreeing(0) if token.is_empty() => Err(Failure::OtherMechanism { mechanism: NAME }),
            Phase::Agreeing(MAX_TOKENS) => Err("too many tokens".into()),
            Phase::Agreeing(tokens) => {
                let answer = self.context.step(token, None)?;
                match (self.context.is_complete(), &answer) {
                    (true, None) => return self.offer(),
                    (true, Some(_)) => self.phase = Phase::Agreed,
                    (false, _) => self.phase = Phase::Agreeing(tokens + 1),
                }
                Ok(Step::Continue(answer.map(|answer| answer.to_vec()).unwrap_or_default()))
            }
            Phase::Agreed => self.offer(),
            Phase::Offered => {
                let choice = self.context.unwrap(token)?;
                if choice.first() != Some(&NO_LAYER[0]) {
                    return Err("a security layer was requested, but none was offered".into());
                }
                // Ignore the authorization id that follows the choice. Only the authenticated identity is used.
                Ok(Step::Done { token: None, user: self.user()? })
            }
        }
    }

    /// The time until the client's ticket expires.
    pub(crate) fn lifetime(&self) -> Duration {
        self.context.lifetime().unwrap_or_default()
    }

    fn offer(&mut self) -> Result<Step, Failure> {
        self.phase = Phase::Offered;
        Ok(Step::Continue(self.context.wrap(false, &NO_LAYER)?.to_vec()))
    }

    fn user(&self) -> Result<String, Failure> {
        let name = self.context.source_name()?.display_name()?;
        let principal = String::from_utf8_lossy(&name).into_owned();
        self.acceptor.rules.user(&principal).ok_or(Failure::NoRule { principal })
    }
}
