//! Authentication by `addauth`, and by SASL: an exchange of tokens that gives the connection a user. This module also rejects
//! unauthenticated clients if the settings require authentication.

use std::fmt;

use ostler_sasl::{Credential, Failure, ServerSession, Step};
use ostler_tree::State;
use ostler_types::time::MonoTime;
use ostler_types::{AuthId, ErrorCode, Xid, Zxid};
use ostler_wire::{OpCode, ReplyWriter, Request};

use crate::auth::Resume;
use crate::frontend::limits::refusals::ErrorBody;
use crate::frontend::request::ClientRequest;
use crate::frontend::request::decoder::{HEAD_BYTES, Head};
use crate::frontend::request::operation::Kind;
use crate::frontend::{ConnectionEnd, Effect, Frontend};
use crate::{ConnId, ConnToken};

/// The `addauth` scheme that selects the read consistency. It grants no identity.
const OWN_SCHEME: &str = "ostler";

/// The SASL state of a connection.
#[derive(Debug)]
pub(in crate::frontend) enum Login {
    /// No token has arrived.
    NotStarted,
    /// The exchange waits for the client's next token, or is complete.
    InProgress(Box<ServerSession>),
    /// The step for the request with this xid is running outside the frontend.
    Offloaded(Xid),
    /// A proxy has restored the user of an earlier connection with a ticket.
    Restored(Credential),
}

impl Login {
    /// Meaningful only if the connection has a SASL user.
    pub(in crate::frontend) fn credential(&self) -> Credential {
        match self {
            Login::InProgress(exchange) => exchange.credential(),
            Login::Restored(credential) => *credential,
            Login::NotStarted | Login::Offloaded(_) => Credential::default(),
        }
    }
}

/// A SASL step that may block.
pub struct LoginStep {
    connection: ConnToken,
    login: Box<ServerSession>,
    token: Vec<u8>,
}

/// The result of a [`LoginStep`].
#[derive(Debug)]
pub struct LoginAnswer {
    connection: ConnToken,
    login: Box<ServerSession>,
    step: Step,
}

impl fmt::Debug for LoginStep {
    /// Omits the token, which may be a Kerberos ticket.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LoginStep").field("connection", &self.connection).finish_non_exhaustive()
    }
}

impl LoginStep {
    /// Runs the step.
    pub fn take(mut self) -> LoginAnswer {
        let step = self.login.step(&self.token);
        LoginAnswer { connection: self.connection, login: self.login, step }
    }
}

impl Frontend {
    /// Handles `addauth` or a SASL token.
    pub(in crate::frontend) fn authenticate(
        &mut self,
        id: ConnId,
        request: &ClientRequest<'_>,
        now: MonoTime,
    ) {
        let (xid, op) = (request.xid, request.operation.nearest());
        let (scheme, text) = match Request::decode(op, &request.body, self.settings.limits) {
            Ok(Request::Auth { scheme, auth }) => (scheme.unwrap_or_default(), auth.unwrap_or_default()),
            Ok(Request::Sasl { token }) => return self.take_login(id, xid, token.unwrap_or_default(), now),
            Ok(_) | Err(_) => return self.close(id, ConnectionEnd::BadFrame),
        };
        let is_accepted = if scheme == OWN_SCHEME {
            self.take_own_auth(id, text)
        } else {
            let ids = self.settings.auth.authenticate(&scheme, text, self.connections[id].peer.ip());
            ids.is_some_and(|ids| self.add_identities(id, ids))
        };
        let error = (!is_accepted).then_some(ErrorCode::AuthFailed);
        ReplyWriter::begin(self.connections[id].output.bytes(), xid, Zxid(0), error);
        self.answered(id, op, xid, Zxid(0), now, now);
        if !is_accepted {
            if scheme != OWN_SCHEME {
                self.audit_login(id, format_args!("addauth {scheme:?} is refused"));
            }
            self.stats.auth_failed.add(1);
            self.close(id, ConnectionEnd::AuthFailed);
        }
    }

    /// Fails a login that exceeds `jute.maxbuffer`. The Java and Node clients ignore any other error in such a reply.
    pub(in crate::frontend) fn refuse_oversized_login(
        &mut self,
        id: ConnId,
        Head { xid, operation, .. }: Head,
        now: MonoTime,
    ) {
        self.audit_login(id, "the credentials exceed jute.maxbuffer");
        if operation.nearest() == OpCode::Sasl {
            return self.refuse_login(id, xid, now);
        }
        ReplyWriter::begin(self.connections[id].output.bytes(), xid, Zxid(0), Some(ErrorCode::AuthFailed));
        self.answered(id, operation.nearest(), xid, Zxid(0), now, now);
        self.stats.auth_failed.add(1);
        self.close(id, ConnectionEnd::AuthFailed);
    }

    /// Handles `addauth ostler reads=linearizable` and `reads=local`, which select this connection's read consistency
    /// and grant no identity. Returns whether the text is valid.
    fn take_own_auth(&mut self, id: ConnId, text: &[u8]) -> bool {
        let is_linearizable = match text {
            b"reads=linearizable" => true,
            b"reads=local" => false,
            _ => return false,
        };
        self.connections[id].is_linearizable = is_linearizable;
        true
    }

    /// Adds authenticated identities. Returns `false` if they exceed the size limit.
    fn add_identities(&mut self, id: ConnId, ids: Vec<AuthId>) -> bool {
        let connection = &mut self.connections[id];
        let (before, added) = (connection.auth.len(), connection.add_identities(ids));
        if connection.auth.len() > before && connection.session.is_attached() {
            let (session, generation) = (connection.session.id(), connection.session.generation());
            self.settings.recorder.identified(session, generation, &connection.auth);
            if !self.settings.auth.required.is_empty() && self.is_authenticated(id) {
                self.settings.auth.failed_resumes.forget(session);
            }
        }
        added
    }

    /// Records a resume on a server that requires an identity.
    #[cold]
    pub(in crate::frontend) fn note_resume(&self, id: ConnId, state: &State, now: MonoTime) {
        let (session, failed) = (self.connections[id].session.id(), &self.settings.auth.failed_resumes);
        match state.session(session).filter(|_| !self.is_authenticated(id)) {
            Some(row) => failed.record(Resume::new(session, row, now), |it| state.session(it).is_some()),
            None => failed.forget(session),
        }
    }

    /// Handles the next SASL token of a client. A connection can log in once; later tokens fail.
    pub(super) fn take_login(&mut self, id: ConnId, xid: Xid, token: &[u8], now: MonoTime) {
        let Some(sasl) = &self.settings.auth.sasl else {
            // This is ZooKeeper's reply when SASL is not configured. The client gets no user.
            self.report_login(id, None);
            return self.answer_login_token(id, xid, None, None, now);
        };
        let (connection, draw) = (&mut self.connections[id], &mut self.settings.generate_secret);
        let mut login = match std::mem::replace(&mut connection.login, Login::NotStarted) {
            Login::NotStarted => Box::new(ServerSession::new(&sasl.mechanism, draw())),
            Login::InProgress(login) => login,
            kept @ (Login::Offloaded(_) | Login::Restored(_)) => {
                connection.login = kept;
                return self.fail_login(id, xid, Failure::TooEarly, now);
            }
        };
        if sasl.mechanism.may_wait() {
            connection.login = Login::Offloaded(xid);
            let connection = connection.token;
            return self.effects.push(Effect::Login(LoginStep { connection, login, token: token.to_vec() }));
        }
        let step = login.step(token);
        connection.login = Login::InProgress(login);
        self.continue_login(id, xid, step, now);
    }

    /// Delivers the result of an [`Effect::Login`].
    pub fn answer_login(&mut self, answer: LoginAnswer, now: MonoTime) {
        let LoginAnswer { connection: token, login, step } = answer;
        if !self.connections.is_open(token) {
            return;
        }
        let state = std::mem::replace(&mut self.connections[token.id].login, Login::InProgress(login));
        if let Login::Offloaded(xid) = state {
            self.continue_login(token.id, xid, step, now);
        }
    }

    fn continue_login(&mut self, id: ConnId, xid: Xid, step: Step, now: MonoTime) {
        match step {
            Step::Continue(token) => self.answer_login_token(id, xid, None, Some(&token), now),
            // The exchange has the users from its start.
            Step::Done { user, .. }
                if !self
                    .settings
                    .auth
                    .credentials(&user)
                    .contains(&self.connections[id].login.credential()) =>
            {
                self.fail_login(id, xid, Failure::WrongPassword { user }, now);
            }
            Step::Done { token, user } => {
                self.may_have_old_logins = true;
                if self.login_identities(&user).is_some_and(|ids| self.add_identities(id, ids)) {
                    self.report_login(id, Some(&user));
                    self.answer_login_token(id, xid, None, token.as_deref(), now);
                } else {
                    self.audit_login(id, "the connection has too many identities");
                    self.refuse_login(id, xid, now);
                }
            }
            Step::Failed(failure) => self.fail_login(id, xid, failure, now),
        }
    }

    /// The identities of a user who has logged in, if this server accepts logins.
    pub(in crate::frontend) fn login_identities(&self, user: &str) -> Option<Vec<AuthId>> {
        let is_super = self.settings.auth.sasl.as_ref()?.super_users.iter().any(|name| name == user);
        Some(
            [AuthId::new("sasl", user)]
                .into_iter()
                .chain(is_super.then(|| AuthId::new("super", "")))
                .collect(),
        )
    }

    /// Whether the client has an identity of a required scheme, or none is required.
    pub(in crate::frontend) fn is_authenticated(&self, id: ConnId) -> bool {
        self.settings.auth.admits(&self.connections[id].auth)
    }

    /// Rejects the request at the start of `rest` of a client that is not [authenticated](Self::is_authenticated), and closes the
    /// connection, unless the request is part of a login. Returns whether the request was rejected.
    #[cold]
    pub(in crate::frontend) fn refuse_unauthenticated(
        &mut self,
        id: ConnId,
        rest: &[u8],
        now: MonoTime,
    ) -> bool {
        let Some(Head { xid, operation, .. }) = Head::decode(rest, false) else { return false };
        // Each of these requests renews the session, so they cannot go on for ever.
        let connection = &self.connections[id];
        let since = connection.activity.attached();
        if operation.kind() == Kind::Auth && now.since(since) <= connection.session.timeout() {
            return false;
        }
        let required = self.settings.auth.required.join(" or ");
        self.audit_login(id, format_args!("authentication required: the client has no {required} identity"));
        let connection = &mut self.connections[id];
        connection.keeper.observe_unauthenticated(operation, rest);
        let body = ErrorBody::of(operation.nearest(), rest.get(HEAD_BYTES..).unwrap_or_default());
        connection.reply_error(body, xid, Zxid(0), ErrorCode::SessionClosedRequireSaslAuth);
        self.answered(id, operation.nearest(), xid, Zxid(0), now, now);
        self.stats.auth_failed.add(1);
        self.close(id, ConnectionEnd::AuthFailed);
        true
    }

    fn fail_login(&mut self, id: ConnId, xid: Xid, failure: Failure, now: MonoTime) {
        self.audit_login(id, &failure);
        self.effects.push(Effect::LoginFailed(self.connections[id].peer, failure));
        let keeps_failed = self.settings.auth.sasl.as_ref().is_some_and(|sasl| sasl.allows_failed_clients);
        if keeps_failed && !self.requires_sasl() {
            self.stats.auth_failed.add(1);
            self.answer_login_token(id, xid, None, None, now);
        } else {
            self.refuse_login(id, xid, now);
        }
    }

    fn refuse_login(&mut self, id: ConnId, xid: Xid, now: MonoTime) {
        let is_required = self.requires_sasl();
        let error = if is_required { ErrorCode::SessionClosedRequireSaslAuth } else { ErrorCode::AuthFailed };
        self.stats.auth_failed.add(1);
        self.answer_login_token(id, xid, Some(error), None, now);
        self.close(id, ConnectionEnd::AuthFailed);
    }

    fn requires_sasl(&self) -> bool {
        self.settings.auth.required.iter().any(|scheme| scheme == "sasl")
    }

    /// Sends a SASL reply. The token is included even with an error, because the Java client reads nothing else.
    fn answer_login_token(
        &mut self,
        id: ConnId,
        xid: Xid,
        error: Option<ErrorCode>,
        token: Option<&[u8]>,
        now: MonoTime,
    ) {
        let output = self.connections[id].output.bytes();
        ReplyWriter::begin(output, xid, Zxid(0), error).token(token);
        self.answered(id, OpCode::Sasl, xid, Zxid(0), now, now);
    }
}

#[cfg(test)]
mod tests {
    use ostler_sasl::jaas::JaasFile;
    use ostler_sasl::{ClientSession, ClientStep, Credentials, Mechanism, ServerSettings};
    use ostler_types::time::Millis;
    use ostler_wire::keeper::FEATURE_FLAGS;

    use super::*;
    use crate::SaslSettings;
    use crate::frontend::tests::{Results, START, answers, end, get, send, with_session};

    const FAILED: Option<ErrorCode> = Some(ErrorCode::AuthFailed);
    const REQUIRED: Option<ErrorCode> = Some(ErrorCode::SessionClosedRequireSaslAuth);

    fn mechanism(users: &str) -> Mechanism {
        let text =
            format!("Server {{ org.apache.zookeeper.server.auth.DigestLoginModule required {users}; }};");
        let file = JaasFile::parse(&text, &|_| None).unwrap();
        Mechanism::of_server(file.section("Server").unwrap(), &ServerSettings::default()).unwrap()
    }

    /// Returns a frontend with a session, where bob and the super user root can log in.
    fn requiring(schemes: &[&str], keeps_failed: bool) -> (Frontend, ConnId) {
        let (mut frontend, _, id) = with_session();
        let auth = &mut frontend.settings.auth;
        auth.sasl = Some(SaslSettings {
            mechanism: mechanism(r#"user_bob="secret" user_root="secret""#),
            super_users: vec!["root".into()],
            allows_failed_clients: keeps_failed,
        });
        auth.required = schemes.iter().map(ToString::to_string).collect();
        (frontend, id)
    }

    fn call(frontend: &mut Frontend, id: ConnId, request: &Request<'_>) -> (Option<ErrorCode>, Vec<u8>) {
        let sent = frontend.stats.sent.get();
        send(frontend, id, request, START);
        assert_eq!(frontend.stats.sent.get(), sent + 1);
        let [(err, body)] = answers(frontend, id).try_into().unwrap();
        (ErrorCode::from_code(err), body)
    }

    /// Returns the error of the last reply.
    fn log_in(frontend: &mut Frontend, id: ConnId, user: &str, password: &str) -> Option<ErrorCode> {
        let mut client = ClientSession::new(&Credentials::password(user, password), "here", [2; 16]);
        let mut token = Vec::new();
        while let ClientStep::Send(next) = client.step(&token) {
            let (error, body) = call(frontend, id, &Request::Sasl { token: Some(&next) });
            token = body[4..].to_vec();
            if error.is_some() {
                return error;
            }
        }
        None
    }

    #[test]
    fn a_logged_in_client_is_served_as_its_user() {
        for (user, is_super) in [("bob", false), ("root", true)] {
            let (mut frontend, id) = requiring(&["sasl"], false);
            assert_eq!(log_in(&mut frontend, id, user, "secret"), None);
            assert!(
                call(&mut frontend, id, &Request::WhoAmI)
                    .1
                    .windows(user.len())
                    .any(|name| name == user.as_bytes())
            );
            let records = call(&mut frontend, id, &get("/zookeeper/ostler", false)).0;
            assert_eq!(records, (!is_super).then_some(ErrorCode::NoAuth));
        }
    }

    #[test]
    fn a_failed_login_ends_the_connection_unless_that_is_tolerated_and_no_login_is_required() {
        for (required, keeps_failed, error) in [
            (&[][..], false, FAILED),
            (&[], true, None),
            (&["digest"], false, FAILED),
            (&["digest"], true, None),
            (&["sasl"], false, REQUIRED),
            (&["digest", "sasl"], true, REQUIRED),
        ] {
            let (mut frontend, id) = requiring(required, keeps_failed);
            let log = Results::of(&mut frontend);
            assert_eq!(log_in(&mut frontend, id, "bob", "wrong"), error, "{required:?} {keeps_failed}");
            assert_eq!(frontend.end_of(id), error.and(Some(ConnectionEnd::AuthFailed)));
            assert_eq!(frontend.stats.auth_failed.get(), 1);
            let is_told =
                |effect: &Effect| matches!(effect, Effect::LoginFailed(_, Failure::WrongPassword { .. }));
            assert!(frontend.take_effects().iter().any(is_told));
            log.assert_one_failure(&Failure::WrongPassword { user: "bob".into() }.to_string());
        }
    }

    #[test]
    fn a_login_fails_at_the_identity_size_limit() {
        let (mut frontend, id) = requiring(&[], true);
        let log = Results::of(&mut frontend);
        // Add each identity that fits, so that finally not even the shortest one does.
        for bits in (0..14).rev() {
            frontend.identify(id, vec![AuthId::new("x509", "n".repeat(1 << bits))]);
        }
        assert_eq!(log_in(&mut frontend, id, "bob", "secret"), FAILED);
        assert_eq!(frontend.end_of(id), Some(ConnectionEnd::AuthFailed));
        log.assert_one_failure("the connection has too many identities");
    }

    #[test]
    fn a_client_without_the_required_identity_is_refused_with_a_code_that_it_knows() {
        let digest = Request::Auth { scheme: Some("digest".into()), auth: Some(b"bob:x") };
        for (request, error) in [
            (get("/", false), REQUIRED),
            (Request::Delete { path: "/a".into(), version: -1 }, REQUIRED),
            (Request::Exists { path: FEATURE_FLAGS.into(), watch: false }, REQUIRED),
            // The first request of a Keeper client.
            (get(FEATURE_FLAGS, false), FAILED),
        ] {
            let (mut frontend, id) = requiring(&["sasl"], false);
            let log = Results::of(&mut frontend);
            assert_eq!(call(&mut frontend, id, &digest).0, None);
            assert_eq!(call(&mut frontend, id, &request).0, error, "{request:?}");
            assert_eq!(frontend.stats.auth_failed.get(), 1);
            log.assert_one_failure("authentication required: the client has no sasl identity");
            assert_eq!(frontend.end_of(id), Some(ConnectionEnd::AuthFailed));
        }
        let (mut frontend, id) = requiring(&["sasl", "digest"], false);
        call(&mut frontend, id, &digest);
        assert_eq!(call(&mut frontend, id, &get("/", false)).0, None, "one of them is enough");
    }

    #[test]
    fn other_identities_keep_a_session_only_for_a_timeout() {
        let (mut frontend, id) = requiring(&["sasl"], false);
        let digest = Request::Auth { scheme: Some("digest".into()), auth: Some(b"bob:x") };
        let step = Millis::from(frontend.connections[id].session.timeout_ms() * 2 / 5);
        for (now, end) in [
            (START + step, None),
            (START + step + step, None),
            (START + step + step + step, Some(ConnectionEnd::AuthFailed)),
        ] {
            frontend.settings.lease.renew(now);
            send(&mut frontend, id, &digest, now);
            assert_eq!(frontend.end_of(id), end);
        }
    }

    /// Starts a login whose first step runs outside the frontend, as with Kerberos, which would need a server of its
    /// own.
    fn with_offloaded_step() -> (Frontend, ConnId, LoginStep) {
        let (mut frontend, id) = requiring(&[], false);
        frontend.connections[id].login = Login::Offloaded(Xid(5));
        let login = Box::new(ServerSession::new(&mechanism(r#"user_bob="secret""#), [1; 16]));
        let step = LoginStep { connection: frontend.connections[id].token, login, token: Vec::new() };
        (frontend, id, step)
    }

    #[test]
    fn a_step_that_was_taken_elsewhere_is_answered_if_its_client_still_waits() {
        let (mut frontend, id, step) = with_offloaded_step();
        frontend.answer_login(step.take(), START);
        assert!(matches!(&answers(&mut frontend, id)[..], [(0, challenge)] if challenge.len() > 4));

        let (mut frontend, id, step) = with_offloaded_step();
        assert_eq!(call(&mut frontend, id, &Request::Sasl { token: Some(b"too early") }).0, FAILED);
        frontend.answer_login(step.take(), START);
        assert_eq!(answers(&mut frontend, id), []);

        let (mut frontend, id, step) = with_offloaded_step();
        frontend.settings.auth.sasl.as_mut().unwrap().allows_failed_clients = true;
        assert_eq!(call(&mut frontend, id, &Request::Sasl { token: Some(b"too early") }).0, None);
        frontend.answer_login(step.take(), START);
        assert_eq!(answers(&mut frontend, id).len(), 1, "the connection has stayed");

        let (mut frontend, id, step) = with_offloaded_step();
        end(&mut frontend, id, START);
        frontend.answer_login(step.take(), START);
        assert!(!frontend.has_effects());
    }

    fn reload(frontend: &mut Frontend, users: &str) {
        let mut auth = frontend.settings.auth.clone();
        auth.sasl.as_mut().unwrap().mechanism = mechanism(users);
        frontend.set_auth(auth);
    }

    #[test]
    fn two_passwords_can_overlap() {
        for (password, error, old_logins) in [("new", None, 0), ("old", None, 1), ("secret", FAILED, 0)] {
            let (mut frontend, id) = requiring(&[], false);
            reload(&mut frontend, r#"user_bob="new" old_user_bob="old""#);
            assert_eq!(frontend.old_logins(9), []);
            assert_eq!(log_in(&mut frontend, id, "bob", password), error);
            assert_eq!(frontend.old_logins(9).len(), old_logins, "{password}");
        }
    }

    #[test]
    fn a_connection_outlasts_its_password_but_not_its_user() {
        let (mut frontend, id) = requiring(&["sasl"], false);
        log_in(&mut frontend, id, "bob", "secret");
        reload(&mut frontend, r#"user_bob="new""#);
        assert_eq!((frontend.end_of(id), frontend.old_logins(9).len()), (None, 1));
        reload(&mut frontend, r#"user_ann="new" old_user_bob="secret""#);
        assert_eq!(frontend.end_of(id), Some(ConnectionEnd::Revoked));
    }
}
