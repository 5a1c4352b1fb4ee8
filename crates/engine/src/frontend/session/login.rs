//! Authentication by `addauth`, and by SASL: an exchange of tokens that gives the connection a user. This module also rejects
//! unauthenticated clients if the settings require authentication.

use std::fmt;
use std::time::Duration;

use ostler_sasl::{Credential, Failure, ServerSession, Step};
use ostler_tree::State;
use ostler_types::time::MonoTime;
use ostler_types::{AuthId, ErrorCode, Xid, Zxid};
use ostler_wire::{OpCode, Request};

use crate::auth::Resume;
use crate::frontend::FrontendSettings;
use crate::frontend::connection::Connection;
use crate::frontend::limits::refusals::ErrorBody;
use crate::frontend::request::ClientRequest;
use crate::frontend::request::decoder::{HEAD_BYTES, Head};
use crate::frontend::request::operation::Kind;
use crate::frontend::stats::audit;
use crate::{AuthSettings, ConnToken};

/// The `addauth` scheme that selects the read consistency. It grants no identity.
const OWN_SCHEME: &str = "ostler";

/// The SASL state of a connection. A connection can log in once; later tokens fail.
#[derive(Debug, Default)]
pub(in crate::frontend) struct Login(Exchange);

#[derive(Debug, Default)]
enum Exchange {
    #[default]
    NotStarted,
    /// The exchange waits for the client's next token, or is complete.
    InProgress(Box<ServerSession>),
    /// The step for the request with this xid is running outside the frontend.
    Offloaded(Xid),
    Restored(Credential),
}

impl Login {
    /// The login of an earlier connection, which a proxy has restored with a ticket.
    pub(in crate::frontend) fn restored(credential: Credential) -> Login {
        Login(Exchange::Restored(credential))
    }

    /// Meaningful only if the connection has a SASL user.
    pub(in crate::frontend) fn credential(&self) -> Credential {
        match &self.0 {
            Exchange::InProgress(exchange) => exchange.credential(),
            Exchange::Restored(credential) => *credential,
            Exchange::NotStarted | Exchange::Offloaded(_) => Credential::default(),
        }
    }

    /// The time for which a completed exchange is valid, if that is limited.
    pub(in crate::frontend) fn lifetime(&self) -> Option<Duration> {
        if let Exchange::InProgress(exchange) = &self.0 { exchange.lifetime() } else { None }
    }
}

/// The outcome of `addauth` or of a SASL token. Failures are in the audit log already.
pub(in crate::frontend) enum Verdict {
    /// The request succeeds. A SASL exchange continues with this token.
    Accepted(Option<Vec<u8>>),
    /// The SASL exchange is complete. There is no user if SASL is not configured, as in ZooKeeper.
    LoggedIn {
        user: Option<String>,
        token: Option<Vec<u8>>,
    },
    Offloaded(LoginStep),
    /// The client gets the error and loses its connection. Without an error, it is served without a user.
    Failed {
        error: Option<ErrorCode>,
        failure: Option<Failure>,
    },
    Malformed,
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

impl LoginAnswer {
    pub(in crate::frontend) fn connection(&self) -> ConnToken {
        self.connection
    }

    /// Continues the exchange. Returns the xid of the request that waits for this step, with its verdict.
    pub(in crate::frontend) fn conclude(
        self,
        connection: &mut Connection,
        settings: &FrontendSettings,
    ) -> Option<(Xid, Verdict)> {
        let waiting = std::mem::replace(&mut connection.login.0, Exchange::InProgress(self.login));
        let Exchange::Offloaded(xid) = waiting else { return None };
        Some((xid, conclude_step(connection, settings, self.step)))
    }
}

impl Connection {
    /// Makes the request with this xid wait for a step that runs outside the frontend.
    pub(in crate::frontend) fn offload_login(
        &mut self,
        xid: Xid,
        login: Box<ServerSession>,
        token: &[u8],
    ) -> LoginStep {
        self.login.0 = Exchange::Offloaded(xid);
        LoginStep { connection: self.token, login, token: token.to_vec() }
    }
}

/// Handles `addauth` or a SASL token.
pub(in crate::frontend) fn authenticate(
    connection: &mut Connection,
    settings: &mut FrontendSettings,
    request: &ClientRequest<'_>,
) -> Verdict {
    let (scheme, text) = match Request::decode(request.operation.nearest(), &request.body, settings.limits) {
        Ok(Request::Auth { scheme, auth }) => (scheme.unwrap_or_default(), auth.unwrap_or_default()),
        Ok(Request::Sasl { token }) => {
            return take_token(connection, settings, request.xid, token.unwrap_or_default());
        }
        Ok(_) | Err(_) => return Verdict::Malformed,
    };
    match (&*scheme, text) {
        (OWN_SCHEME, b"reads=linearizable") => connection.is_linearizable = true,
        (OWN_SCHEME, b"reads=local") => connection.is_linearizable = false,
        (OWN_SCHEME, _) => return refusal(OpCode::Auth, &settings.auth),
        _ => {
            let ids = settings.auth.authenticate(&scheme, text, connection.peer.ip());
            if !ids.is_some_and(|ids| add_identities(connection, settings, ids)) {
                audit::failed_login(connection, settings, format_args!("addauth {scheme:?} is refused"));
                return refusal(OpCode::Auth, &settings.auth);
            }
        }
    }
    Verdict::Accepted(None)
}

/// Returns the verdict that ends the connection of a client whose request `op` has failed.
pub(in crate::frontend) fn refusal(op: OpCode, auth: &AuthSettings) -> Verdict {
    let is_required = op == OpCode::Sasl && requires_sasl(auth);
    let error = if is_required { ErrorCode::SessionClosedRequireSaslAuth } else { ErrorCode::AuthFailed };
    Verdict::Failed { error: Some(error), failure: None }
}

fn requires_sasl(auth: &AuthSettings) -> bool {
    auth.required.iter().any(|scheme| scheme == "sasl")
}

fn take_token(
    connection: &mut Connection,
    settings: &mut FrontendSettings,
    xid: Xid,
    token: &[u8],
) -> Verdict {
    let Some(sasl) = &settings.auth.sasl else { return Verdict::LoggedIn { user: None, token: None } };
    let mut login = match std::mem::take(&mut connection.login.0) {
        Exchange::NotStarted => Box::new(ServerSession::new(&sasl.mechanism, (settings.generate_secret)())),
        Exchange::InProgress(login) => login,
        kept @ (Exchange::Offloaded(_) | Exchange::Restored(_)) => {
            connection.login.0 = kept;
            return fail(connection, settings, Failure::TooEarly);
        }
    };
    if sasl.mechanism.may_wait() {
        return Verdict::Offloaded(connection.offload_login(xid, login, token));
    }
    let step = login.step(token);
    connection.login.0 = Exchange::InProgress(login);
    conclude_step(connection, settings, step)
}

fn conclude_step(connection: &mut Connection, settings: &FrontendSettings, step: Step) -> Verdict {
    let (user, token) = match step {
        Step::Continue(token) => return Verdict::Accepted(Some(token)),
        Step::Failed(failure) => return fail(connection, settings, failure),
        Step::Done { user, token } => (user, token),
    };
    // The exchange has the users from its start.
    if !settings.auth.credentials(&user).contains(&connection.login.credential()) {
        return fail(connection, settings, Failure::WrongPassword { user });
    }
    if !identities_of(&user, &settings.auth).is_some_and(|ids| add_identities(connection, settings, ids)) {
        audit::failed_login(connection, settings, "the connection has too many identities");
        return refusal(OpCode::Sasl, &settings.auth);
    }
    Verdict::LoggedIn { user: Some(user), token }
}

fn fail(connection: &Connection, settings: &FrontendSettings, failure: Failure) -> Verdict {
    audit::failed_login(connection, settings, &failure);
    let error = match &settings.auth.sasl {
        _ if requires_sasl(&settings.auth) => Some(ErrorCode::SessionClosedRequireSaslAuth),
        Some(sasl) if sasl.allows_failed_clients => None,
        _ => Some(ErrorCode::AuthFailed),
    };
    Verdict::Failed { error, failure: Some(failure) }
}

/// The identities of a user who has logged in, if this server accepts logins.
pub(in crate::frontend) fn identities_of(user: &str, auth: &AuthSettings) -> Option<Vec<AuthId>> {
    let is_super = auth.sasl.as_ref()?.super_users.iter().any(|name| name == user);
    Some([AuthId::new("sasl", user)].into_iter().chain(is_super.then(|| AuthId::new("super", ""))).collect())
}

/// Adds authenticated identities. Returns `false` if they exceed the size limit.
fn add_identities(connection: &mut Connection, settings: &FrontendSettings, ids: Vec<AuthId>) -> bool {
    let (before, added) = (connection.auth.len(), connection.add_identities(ids));
    let Connection { session, auth, .. } = connection;
    if auth.len() > before && session.is_attached() {
        settings.recorder.identified(session.id(), session.generation(), auth);
        if !settings.auth.required.is_empty() && settings.auth.admits(auth) {
            settings.auth.failed_resumes.forget(session.id());
        }
    }
    added
}

/// Records a resume on a server that requires an identity.
#[cold]
pub(in crate::frontend) fn record_resume(
    connection: &Connection,
    auth: &AuthSettings,
    state: &State,
    now: MonoTime,
) {
    let (session, failed) = (connection.session.id(), &auth.failed_resumes);
    match state.session(session).filter(|_| !auth.admits(&connection.auth)) {
        Some(row) => failed.record(Resume::new(session, row, now), |it| state.session(it).is_some()),
        None => failed.forget(session),
    }
}

/// Appends the rejection of the request at the start of `rest`, whose client lacks a required identity, unless it is part of a login.
/// Returns the rejected request.
#[cold]
pub(in crate::frontend) fn refuse_unauthenticated(
    connection: &mut Connection,
    settings: &FrontendSettings,
    rest: &[u8],
    now: MonoTime,
) -> Option<Head> {
    let head @ Head { xid, operation, .. } = Head::decode(rest, false)?;
    // Each of these requests renews the session, so they cannot go on for ever.
    if operation.kind() == Kind::Auth
        && now.since(connection.activity.attached()) <= connection.session.timeout()
    {
        return None;
    }
    let required = settings.auth.required.join(" or ");
    audit::failed_login(
        connection,
        settings,
        format_args!("authentication required: the client has no {required} identity"),
    );
    connection.keeper.observe_unauthenticated(operation, rest);
    let body = ErrorBody::of(operation.nearest(), rest.get(HEAD_BYTES..).unwrap_or_default());
    connection.reply_error(body, xid, Zxid(0), ErrorCode::SessionClosedRequireSaslAuth);
    Some(head)
}
