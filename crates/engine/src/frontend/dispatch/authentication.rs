//! Answers [logins](login), and applies changed [credentials] to the open connections.

use ostler_types::time::MonoTime;
use ostler_types::{AuthId, SessionId, Xid, Zxid};
use ostler_wire::{OpCode, ReplyWriter};

use crate::frontend::connection::ConnectionEnd;
use crate::frontend::session::credentials;
use crate::frontend::session::login::{self, LoginAnswer, Verdict};
use crate::frontend::stats::audit;
use crate::frontend::{Effect, Frontend};
use crate::{AuthSettings, ConnId};

impl Frontend {
    /// Delivers the result of an [`Effect::Login`].
    pub fn answer_login(&mut self, answer: LoginAnswer, now: MonoTime) {
        let token = answer.connection();
        if self.connections.is_open(token)
            && let Some((xid, verdict)) = answer.conclude(&mut self.connections[token.id], &self.settings)
        {
            self.answer_authentication(token.id, OpCode::Sasl, xid, verdict, now);
        }
    }

    pub(super) fn answer_authentication(
        &mut self,
        id: ConnId,
        op: OpCode,
        xid: Xid,
        verdict: Verdict,
        now: MonoTime,
    ) {
        let (error, token) = match verdict {
            Verdict::Malformed => return self.close(id, ConnectionEnd::BadFrame),
            Verdict::Offloaded(step) => return self.effects.push(Effect::Login(step)),
            Verdict::Accepted(token) => (None, token),
            Verdict::LoggedIn { user, token } => {
                self.old_logins.invalidate();
                self.proxies.report_login(&mut self.connections[id], user.as_deref(), &self.settings.auth);
                (None, token)
            }
            Verdict::Failed { error, failure } => {
                self.effects.extend(failure.map(|it| Effect::LoginFailed(self.connections[id].peer, it)));
                self.stats.auth_failed.add(1);
                (error, None)
            }
        };
        let mut reply = ReplyWriter::begin(self.connections[id].output.bytes(), xid, Zxid(0), error);
        // The token is included even with an error, because the Java client reads nothing else.
        if op == OpCode::Sasl {
            reply.token(token.as_deref());
        }
        drop(reply);
        self.answered(id, op, xid, Zxid(0), now, now);
        if error.is_some() {
            self.close(id, ConnectionEnd::AuthFailed);
        }
    }

    /// Closes the connection of a client that lacks a required identity, unless its next request is a login. Returns whether it did.
    #[cold]
    pub(super) fn refuse_unauthenticated(&mut self, id: ConnId, rest: &[u8], now: MonoTime) -> bool {
        let Some(head) = login::refuse_unauthenticated(&mut self.connections[id], &self.settings, rest, now)
        else {
            return false;
        };
        self.answered(id, head.operation.nearest(), head.xid, Zxid(0), now, now);
        self.stats.auth_failed.add(1);
        self.close(id, ConnectionEnd::AuthFailed);
        true
    }

    /// Replaces the users and passwords, and closes the connections whose identities they no longer give.
    pub fn set_auth(&mut self, auth: AuthSettings) {
        let old = std::mem::replace(&mut self.settings.auth, auth);
        self.old_logins.invalidate();
        for id in self.connection_ids() {
            if self.settings.auth.withdraws(&old, &self.connections[id].auth) {
                self.revoke(id, "the user, or the super user's password, has been removed");
            }
        }
    }

    /// Closes a connection. Its session remains, as after any other failure to authenticate.
    pub fn revoke(&mut self, id: ConnId, reason: &str) {
        if !self.is_closing(id) {
            audit::failed_login(&self.connections[id], &self.settings, reason);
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
        self.connections.iter().find_map(|it| {
            credentials::lockout(it, &self.settings.auth, next, || {
                reconnect(&it.auth, it.is_encrypted, it.is_linearizable)
            })
        })
    }

    /// Returns up to `limit` sessions whose SASL user has another password than at their login.
    pub fn old_logins(&mut self, limit: usize) -> Vec<SessionId> {
        self.old_logins.find(&self.connections, &self.settings.auth, limit)
    }
}
