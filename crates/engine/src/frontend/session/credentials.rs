//! Applies changed credentials to the open connections.

use ostler_types::{AuthId, SessionId};

use crate::frontend::Frontend;
use crate::frontend::connection::{Connection, ConnectionEnd};
use crate::{AuthSettings, ConnId};

impl Frontend {
    /// Replaces the users and passwords, and closes the connections whose identities they no longer give.
    pub fn set_auth(&mut self, auth: AuthSettings) {
        let old = std::mem::replace(&mut self.settings.auth, auth);
        self.may_have_old_logins = true;
        for id in self.connection_ids() {
            if self.settings.auth.withdraws(&old, &self.connections[id].auth) {
                self.revoke(id, "the user, or the super user's password, has been removed");
            }
        }
    }

    /// Closes a connection. Its session remains, as after any other failure to authenticate.
    pub fn revoke(&mut self, id: ConnId, reason: &str) {
        if !self.is_closing(id) {
            self.audit_login(id, reason);
            self.close(id, ConnectionEnd::Revoked);
        }
    }

    /// Returns the reason why the `next` settings would refuse a client that is served now. `reconnect` gets a client's identities,
    /// whether it uses TLS and whether its reads are linearizable. It returns those that the next ports would give it.
    pub fn find_lockout(
        &self,
        next: &AuthSettings,
        reconnect: impl Fn(&[AuthId], bool, bool) -> Result<Vec<AuthId>, &'static str>,
    ) -> Option<&'static str> {
        let auth = &self.settings.auth;
        // The local socket and the sessions of the HTTP API have no port.
        let is_served =
            |it: &&Connection| it.session.is_attached() && it.peer.port() != 0 && auth.admits(&it.auth);
        self.connections.iter().filter(is_served).find_map(|connection| {
            let can_log_in = |auth: &AuthSettings, user: &str| {
                auth.credentials(user).contains(&connection.login.credential())
            };
            let loss = |id: &AuthId| match &*id.scheme {
                "sasl" if can_log_in(auth, &id.id) && !can_log_in(next, &id.id) => {
                    Some("has a SASL login that would fail")
                }
                "digest" if !next.digest_enabled => Some("uses the scheme digest, which would be disabled"),
                _ => None,
            };
            match reconnect(&connection.auth, connection.is_encrypted, connection.is_linearizable) {
                Ok(ids) if !next.admits(&ids) => Some("lacks the identity that would be required"),
                Ok(ids) => ids.iter().find_map(loss),
                Err(cause) => Some(cause),
            }
        })
    }

    /// Returns up to `limit` sessions whose SASL user has another password than at their login.
    pub fn old_logins(&mut self, limit: usize) -> Vec<SessionId> {
        if !self.may_have_old_logins {
            return Vec::new();
        }
        let is_old = |connection: &&Connection| {
            let user = connection.auth.iter().find(|id| id.scheme == "sasl");
            let current = user.and_then(|user| self.settings.auth.credentials(&user.id).first().copied());
            // A session for the HTTP API has its user without a login.
            current.is_some_and(|current| {
                ![current, Default::default()].contains(&connection.login.credential())
            })
        };
        let found: Vec<_> =
            self.connections.iter().filter(is_old).take(limit).map(|it| it.session.id()).collect();
        self.may_have_old_logins = !found.is_empty();
        found
    }
}
