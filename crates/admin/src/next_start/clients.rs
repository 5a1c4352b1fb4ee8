//! Tries whether the clients that are connected now could connect again after a restart.

use std::sync::Arc;

use ostler_config::{ClientTls, ServerConfig};
use ostler_diagnosis::health::reason::Reason;
use ostler_engine::AuthSettings;
use ostler_platform::tls::{Audience, Keys};
use ostler_runtime::bootstrap::start_files::StartFiles;
use ostler_runtime::client_io::logins;
use ostler_tls::{ClientAuth, Side, Stores, is_for_client};
use ostler_types::AuthId;

use crate::credentials::secrets_of;
use crate::handle::{QUERY_TIMEOUT, ServerHandle};

/// Different first messages and certificates that a periodic check tries, each in up to a few milliseconds.
const MAX_TRIED: usize = 500;
/// The text is public, so it has no address.
const REMEDY: &str = "undo that change, or first change the clients, which `ostler session list` shows";

/// Returns the cause and the remedy if the start with these files would lock out a client.
pub(super) fn lockout(
    server: &ServerHandle,
    auth: &AuthSettings,
    next: &ServerConfig,
    files: &StartFiles,
    tries_all: bool,
) -> Option<Reason> {
    let limit = if tries_all { usize::MAX } else { MAX_TRIED };
    let keys = server.metrics.certificates().get(Audience::Clients);
    // With keys in use, this is a regression, which the caller has ruled out.
    if keys.is_none()
        && let Some(cause) = files.clients.as_ref().and_then(|set| set.stores.refusal_of_all())
    {
        return Some(Reason::parse(cause));
    }
    let tls = [server.config.tls.as_ref(), next.tls.as_ref()];
    let in_handshake =
        || handshake_refusal(keys.as_ref()?, &files.clients.as_ref()?.stores, [tls[0]?, tls[1]?], limit);
    let cause = in_handshake().or_else(|| login_refusal(server, auth, next, files).map(str::to_owned))?;
    Some(Reason::new(format!("a connected client {cause}"), REMEDY))
}

fn handshake_refusal(
    keys: &Keys,
    new: &Stores,
    [old_tls, new_tls]: [&ClientTls; 2],
    limit: usize,
) -> Option<String> {
    let old = keys.current().stores.clone();
    let adds_name_check =
        new_tls.checks_client_names && !old_tls.checks_client_names && !new_tls.looks_names_up;
    if (new.settings(), new.chain(), new.trusted()) == (old.settings(), old.chain(), old.trusted())
        && !adds_name_check
    {
        return None;
    }
    if keys.hellos().iter().take(limit).any(|hello| !new.answers(hello) && old.answers(hello)) {
        return Some("would have no protocol, cipher suite and type of key in common with it".to_owned());
    }
    let is_asked = new.settings().client_auth != ClientAuth::None;
    keys.presented().iter().filter(|_| is_asked).take(limit).find_map(|presented| {
        let chain = presented.chain();
        let has_other_host = adds_name_check && !is_for_client(&chain[0], presented.peer().ip(), None);
        let cause = new
            .refusal(chain, Side::Server)
            .map(|refusal| refusal.cause)
            .or_else(|| has_other_host.then(|| "it is for another host".to_owned()))?;
        let is_new = old.refusal(chain, Side::Server).is_none() && !new.revokes(chain);
        is_new.then(|| format!("has a certificate that would be refused: {cause}"))
    })
}

fn login_refusal(
    server: &ServerHandle,
    auth: &AuthSettings,
    next: &ServerConfig,
    files: &StartFiles,
) -> Option<&'static str> {
    // Kerberos cannot be loaded with another environment.
    let sasl = next.auth.sasl.as_ref().and_then(|_| files.logins.clone().or(auth.sasl.clone()));
    let new = logins::auth_settings(next, sasl);
    let ports = |config: &ServerConfig| Ports {
        has_plaintext: config.listen.client.is_some(),
        has_linearizable: config.listen.linearizable.is_some(),
        has_secure: config.listen.secure.is_some(),
        is_unified: config.tls.as_ref().is_some_and(|tls| tls.is_unified),
        client_auth: config.tls.as_ref().map(|tls| tls.settings.client_auth),
    };
    let rules = |auth: &AuthSettings| (auth.required.clone(), auth.digest_enabled, secrets_of(auth));
    let (old_ports, new_ports) = (ports(&server.config), ports(next));
    if old_ports == new_ports && rules(auth) == rules(&new) {
        return None;
    }
    let new = Arc::new(new);
    server.workers.iter().find_map(|worker| {
        let new = new.clone();
        let step = worker.run_step(move |frontend| {
            frontend.find_lockout(&new, |ids, is_encrypted, is_linearizable| {
                new_ports.admit(old_ports, ids, is_encrypted, is_linearizable)
            })
        });
        step.recv_timeout(QUERY_TIMEOUT).unwrap_or(Some("could not be checked in time"))
    })
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Ports {
    has_plaintext: bool,
    has_linearizable: bool,
    has_secure: bool,
    is_unified: bool,
    /// `None` without TLS.
    client_auth: Option<ClientAuth>,
}

impl Ports {
    /// Returns the identities that a client of the `old` ports would keep, or the reason for its refusal.
    fn admit(
        self,
        old: Ports,
        ids: &[AuthId],
        is_encrypted: bool,
        is_linearizable: bool,
    ) -> Result<Vec<AuthId>, &'static str> {
        let is_certificate = |id: &AuthId| id.scheme == "x509";
        let loses = |has: fn(Ports) -> bool| has(old) && !has(self);
        let is_on_plaintext_port = !(is_encrypted || is_linearizable && old.has_linearizable);
        match self.client_auth {
            _ if is_on_plaintext_port && loses(|it| it.has_plaintext) => {
                Err("uses the plaintext port, which would be closed")
            }
            _ if is_linearizable && loses(|it| it.has_linearizable) => {
                Err("may use the linearizable port, which would be closed")
            }
            None if is_encrypted => Err("uses TLS, which would be off"),
            _ if is_encrypted && (loses(|it| it.has_secure) || loses(|it| it.is_unified)) => {
                Err("may use TLS on a port that would no longer have it")
            }
            Some(ClientAuth::Need) if is_encrypted && !ids.iter().any(is_certificate) => {
                Err(match old.client_auth {
                    Some(ClientAuth::None) => {
                        "may have no certificate, which a restart with ssl.clientAuth=want would show first"
                    }
                    _ => "has no certificate, which would be required",
                })
            }
            Some(ClientAuth::None) => Ok(ids.iter().filter(|id| !is_certificate(id)).cloned().collect()),
            _ => Ok(ids.to_vec()),
        }
    }
}
