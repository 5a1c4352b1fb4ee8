//! Finds the open connections that changed credentials affect.

use ostler_types::{AuthId, SessionId};

use crate::AuthSettings;
use crate::frontend::connection::Connection;
use crate::frontend::connection::connections::Connections;

/// The search for sessions whose SASL user has another password than at their login.
#[derive(Debug, Default)]
pub(in crate::frontend) struct OldLogins {
    /// Cleared by a search that finds none.
    may_exist: bool,
}

impl OldLogins {
    /// Call this after a login, and after a change of the passwords.
    pub(in crate::frontend) fn invalidate(&mut self) {
        self.may_exist = true;
    }

    /// Returns up to `limit` of them.
    pub(in crate::frontend) fn find(
        &mut self,
        connections: &Connections,
        auth: &AuthSettings,
        limit: usize,
    ) -> Vec<SessionId> {
        if !self.may_exist {
            return Vec::new();
        }
        let is_old = |connection: &&Connection| {
            let user = connection.auth.iter().find(|id| id.scheme == "sasl");
            let current = user.and_then(|user| auth.credentials(&user.id).first().copied());
            // A session for the HTTP API has its user without a login.
            current.is_some_and(|current| {
                ![current, Default::default()].contains(&connection.login.credential())
            })
        };
        let found: Vec<_> = connections.iter().filter(is_old).take(limit).map(|it| it.session.id()).collect();
        self.may_exist = !found.is_empty();
        found
    }
}

/// Returns the reason why the `next` settings would refuse a client that `auth` admits. `reconnect` returns its identities then.
pub(in crate::frontend) fn lockout(
    connection: &Connection,
    auth: &AuthSettings,
    next: &AuthSettings,
    reconnect: impl FnOnce() -> Result<Vec<AuthId>, &'static str>,
) -> Option<&'static str> {
    // The local socket and the sessions of the HTTP API have no port.
    if !connection.session.is_attached() || connection.peer.port() == 0 || !auth.admits(&connection.auth) {
        return None;
    }
    let can_log_in =
        |auth: &AuthSettings, user: &str| auth.credentials(user).contains(&connection.login.credential());
    let loss = |id: &AuthId| match &*id.scheme {
        "sasl" if can_log_in(auth, &id.id) && !can_log_in(next, &id.id) => {
            Some("has a SASL login that would fail")
        }
        "digest" if !next.digest_enabled => Some("uses the scheme digest, which would be disabled"),
        _ => None,
    };
    match reconnect() {
        Ok(ids) if !next.admits(&ids) => Some("lacks the identity that would be required"),
        Ok(ids) => ids.iter().find_map(loss),
        Err(cause) => Some(cause),
    }
}
