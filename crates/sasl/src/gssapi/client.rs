//! Client side of GSSAPI.

use std::sync::Arc;

use libgssapi::context::{ClientCtx, CtxFlags, SecurityContext};
use libgssapi::credential::{Cred, CredUsage};
use libgssapi::name::Name;
use libgssapi::oid::{GSS_MECH_KRB5, GSS_NT_KRB5_PRINCIPAL, OidSet};

use super::{MAX_TOKEN_BYTES, NO_LAYER, check_file};
use crate::jaas::Section;
use crate::{ClientStep, Failure, SectionError};

/// The client's identity: a named principal, or the default of the ticket cache.
#[derive(Debug)]
pub(crate) struct Login {
    principal: Option<String>,
}

/// Login state of one connection.
#[derive(Debug)]
pub(crate) struct Exchange {
    login: Arc<Login>,
    server: String,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    Begun,
    /// The security context is being established.
    Agreeing(ClientCtx),
    /// The security layer has been chosen.
    Chosen,
}

impl Login {
    pub(crate) fn new(section: &Section) -> Result<Login, SectionError> {
        let module = section.kerberos().expect("the caller checked for a Kerberos module");
        check_file(&section.name, module.option("keyTab"), "KRB5_CLIENT_KTNAME")?;
        check_file(&section.name, module.option("ticketCache"), "KRB5CCNAME")?;
        Ok(Login { principal: module.option("principal").map(str::to_owned) })
    }
}

impl Exchange {
    pub(crate) fn new(login: Arc<Login>, host: &str) -> Exchange {
        let server = if host.contains('/') { host.to_owned() } else { format!("zookeeper/{host}") };
        Exchange { login, server, phase: Phase::Begun }
    }

    pub(crate) fn step(&mut self, token: &[u8]) -> Result<ClientStep, Failure> {
        Failure::check_length(token, MAX_TOKEN_BYTES)?;
        match &mut self.phase {
            Phase::Begun => {
                let mut context = self.context()?;
                let ticket = context.step(None, None)?.map(|ticket| ticket.to_vec());
                self.phase = Phase::Agreeing(context);
                Ok(ClientStep::Send(ticket.unwrap_or_default()))
            }
            Phase::Agreeing(_) if token.is_empty() => Err(Failure::NoLogins),
            Phase::Agreeing(context) if !context.is_complete() => {
                let answer = context.step(Some(token), None)?;
                Ok(ClientStep::Send(answer.map(|answer| answer.to_vec()).unwrap_or_default()))
            }
            Phase::Agreeing(context) => {
                let offer = context.unwrap(token)?;
                if offer.first().is_none_or(|layers| layers & NO_LAYER[0] == 0) {
                    return Err(
                        "the server requires a security layer, which ZooKeeper does not support".into()
                    );
                }
                let choice = context.wrap(false, &NO_LAYER)?.to_vec();
                self.phase = Phase::Chosen;
                Ok(ClientStep::Send(choice))
            }
            Phase::Chosen => Ok(ClientStep::Done),
        }
    }

    fn context(&self) -> Result<ClientCtx, Failure> {
        let name = |principal: &str| Name::new(principal.as_bytes(), Some(GSS_NT_KRB5_PRINCIPAL));
        let client = self.login.principal.as_deref().map(name).transpose()?;
        let mechanisms = OidSet::singleton(GSS_MECH_KRB5)?;
        // Tickets expire and are renewed, so acquire credentials for each login.
        let ticket = Cred::acquire(client.as_ref(), None, CredUsage::Initiate, Some(&mechanisms))?;
        let flags = CtxFlags::GSS_C_MUTUAL_FLAG | CtxFlags::GSS_C_INTEG_FLAG;
        Ok(ClientCtx::new(Some(ticket), name(&self.server)?, flags, Some(GSS_MECH_KRB5)))
    }
}
