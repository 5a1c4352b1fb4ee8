//! Authenticates the sender of a request, and serves `whoami`, `login` and `logout`.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Instant;

use hyper::StatusCode;
use hyper::header::{AUTHORIZATION, COOKIE, HOST};
use ostler_engine::{AuthSettings, address_identity};
use ostler_sasl::Failure;
use ostler_types::AuthId;
use serde::{Deserialize, Serialize};

use super::access::{Denial, Need};
use super::error::{ApiError, Result};
use super::relay::Ports;
use super::{ApiResponse, Call, cross_site};
use crate::credentials::Login;
use crate::http::{Client, Context};

/// Number of ACLs scanned per acquisition of the state lock.
const ACLS_PER_LOCK: u32 = 2_000;

/// The sender of a request.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    pub(super) client: Client,
    /// The identities that a client of the ensemble would have.
    pub identities: Vec<AuthId>,
    /// Whether the request names this server in `Host` and passed no proxy. Only a direct request has an `ip` identity.
    pub(super) is_direct: bool,
    pub(super) is_proxied: bool,
    /// Whether the sender has a trusted certificate, or the password of a user that an ACL or a setting names.
    pub(super) is_verified: bool,
    is_logged_in: bool,
}

impl Caller {
    /// Identifies the sender from its connection alone.
    pub(super) fn anonymous(call: &Call, context: &Context) -> Caller {
        let (headers, client) = (&call.parts.headers, &call.client);
        let is_direct = cross_site::is_direct(headers, || cross_site::own_names(&context.server));
        let address = address_identity(client.address.ip()).filter(|_| is_direct);
        Caller {
            client: client.clone(),
            identities: address.into_iter().chain(client.identities.iter().cloned()).collect(),
            is_direct,
            is_proxied: cross_site::is_proxied(headers),
            is_verified: !client.identities.is_empty(),
            is_logged_in: false,
        }
    }

    /// Adds the request's login. The login is ignored for a peer that no client port accepts, so that such a peer
    /// cannot test passwords.
    pub(super) fn with_login(mut self, call: &Call, context: &Context) -> Result<Caller> {
        if context.policy.check_connection(&self.client).is_ok()
            && let Some(login) = login_of(call, context)?
        {
            self.add(login);
        }
        Ok(self)
    }

    fn add(&mut self, login: Login) {
        self.identities.extend(login.identities);
        self.is_verified |= login.is_known;
        self.is_logged_in = true;
    }

    /// The peer address for a session. It is unspecified, and gives no identity, unless the request is direct.
    pub(super) fn address(&self) -> SocketAddr {
        if self.is_direct { self.client.address } else { (Ipv4Addr::UNSPECIFIED, 0).into() }
    }

    pub(super) fn is_super(&self) -> bool {
        self.identities.iter().any(|id| id.scheme == "super")
    }

    pub(super) fn check(&self, need: Need, context: &Context) -> Result<(), Denial> {
        context.policy.check(need, self, &context.credentials.settings())
    }

    /// Returns an access error: 401 if a login may help, otherwise 403.
    pub(super) fn refusal(&self, why: &str) -> ApiError {
        if self.is_logged_in {
            return ApiError::not_allowed(why, "Log in as a different user.");
        }
        ApiError::new(StatusCode::UNAUTHORIZED, "login_needed", why, "Log in.")
    }
}

/// Returns the login given by the request's `Authorization` header or cookie.
fn login_of(call: &Call, context: &Context) -> Result<Option<Login>> {
    if let Some(header) = call.parts.headers.get(AUTHORIZATION) {
        let expected = || {
            ApiError::bad_request("Authorization: expected `digest USER:PASSWORD` or `sasl USER:PASSWORD`")
        };
        // Passwords may contain any bytes, including spaces.
        let mut parts = header.as_bytes().splitn(2, |&byte| byte == b' ');
        let scheme = parts.next().unwrap_or_default().to_ascii_lowercase();
        let (schemes, credentials) = match (&scheme[..], parts.next()) {
            (b"digest", Some(credentials)) => (Schemes { digest: true, sasl: false }, credentials),
            (b"sasl", Some(credentials)) => (Schemes { digest: false, sasl: true }, credentials),
            // ZooKeeper's tools send these schemes for identities that the connection already has.
            (b"ip" | b"x509", _) => return Ok(None),
            _ => return Err(expected()),
        };
        return log_in(credentials, schemes, call, context).map(Some);
    }
    Ok(token_of(call).and_then(|token| context.credentials.logins.find(&token, Instant::now())))
}

/// The schemes against which a password is checked.
#[derive(Clone, Copy, Debug)]
struct Schemes {
    digest: bool,
    /// Check against the users of the JAAS file.
    sasl: bool,
}

/// Checks `USER:PASSWORD`.
fn log_in(credentials: &[u8], schemes: Schemes, call: &Call, context: &Context) -> Result<Login> {
    let (users, now) = (&context.credentials, Instant::now());
    let address = context.client_address(&call.parts.headers, &call.client);
    if let Some(seconds) = users.throttle.seconds_to_wait(address, now) {
        let message = "Too many failed logins from this address.";
        let remedy = format!("Wait {seconds} s, then try again.");
        let error = ApiError::new(StatusCode::TOO_MANY_REQUESTS, "too_many", message, remedy);
        return Err(error.retry_after(seconds));
    }
    let sasl = schemes.sasl.then(|| users.log_in(credentials)).flatten();
    let digest =
        schemes.digest.then(|| users.settings().authenticate("digest", credentials, address)).flatten();
    if sasl.is_none() && digest.is_none() {
        let message = "This type of password login is disabled (DigestAuthenticationProvider.enabled, \
             ostler.jaasFile).";
        return Err(ApiError::not_allowed(message, "Use a certificate, or enable password logins."));
    }
    let digest = digest.map(|ids| digest_match(&ids, context).map(|found| (found, ids))).transpose()?;
    match combine_results(sasl, digest) {
        Ok(login) => {
            // Only a known user resets the failure count: a login as a new user always succeeds.
            if login.is_known {
                users.throttle.succeeded(address);
            }
            Ok(login)
        }
        Err(reason) => {
            users.throttle.failed(address, now, reason);
            let message = "Login failed: wrong password or unknown user.";
            let remedy = "Check the user name and password.";
            Err(ApiError::new(StatusCode::UNAUTHORIZED, "login_failed", message, remedy))
        }
    }
}

/// Combines the results of both schemes into a login, or returns the reason for the failure.
fn combine_results(
    sasl: Option<Result<Vec<AuthId>, Failure>>,
    digest: Option<(DigestMatch, Vec<AuthId>)>,
) -> Result<Login, String> {
    let known = |identities| Ok(Login { identities, is_known: true });
    match (sasl, digest) {
        // Omit an unknown `digest` identity, which would only put a hash of the password into new ACLs.
        (Some(Ok(mut identities)), digest) => {
            identities.extend(
                digest
                    .filter(|(digest_match, _)| *digest_match == DigestMatch::Known)
                    .into_iter()
                    .flat_map(|it| it.1),
            );
            known(identities)
        }
        (_, Some((DigestMatch::Known, identities))) => known(identities),
        (_, Some((DigestMatch::WrongPassword, identities))) => {
            let user = identities.last().map(|id| user_of(&id.id)).unwrap_or_default();
            Err(format!("wrong password for user {user:?}, who is named in an ACL or a setting"))
        }
        // A user that is not in the JAAS file either is accepted as a new, unverified digest user.
        (None | Some(Err(Failure::UnknownUser { .. })), Some((DigestMatch::New, identities))) => {
            Ok(Login { identities, is_known: false })
        }
        (Some(Err(failure)), _) => Err(failure.to_string()),
        (None, None) => Err("password logins are disabled".to_owned()),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DigestMatch {
    /// An access control list or a setting names this user with this password.
    Known,
    /// The user is named, but only with other passwords.
    WrongPassword,
    /// No ACL or setting names the user. As on the client ports, any new user is accepted.
    New,
}

/// Returns the user name of a `digest` identity, without the password hash.
fn user_of(id: &str) -> &str {
    id.split(':').next().unwrap_or_default()
}

fn digest_match(identities: &[AuthId], context: &Context) -> Result<DigestMatch> {
    let mine: Vec<&str> = identities.iter().filter(|id| id.scheme == "digest").map(|id| &*id.id).collect();
    let name = mine.first().map(|id| user_of(id)).unwrap_or_default();
    let compare = |digest_match: DigestMatch, other: &str| {
        if digest_match == DigestMatch::Known || mine.contains(&other) {
            DigestMatch::Known
        } else if user_of(other) == name {
            DigestMatch::WrongPassword
        } else {
            digest_match
        }
    };
    let named = context.credentials.settings().named_digests();
    let mut digest_match = named.iter().fold(DigestMatch::New, |digest_match, id| compare(digest_match, id));
    let mut cursor = Some(0);
    while let Some(from) = cursor
        && digest_match != DigestMatch::Known
    {
        cursor = context
            .server
            .state
            .read()?
            .digest_users(from, ACLS_PER_LOCK, |id| digest_match = compare(digest_match, &id.id));
    }
    Ok(digest_match)
}

/// The cookie name includes the port, because browsers send a host's cookies to all of its ports.
fn cookie_name(call: &Call) -> String {
    let host = call.parts.headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let port =
        host.rsplit_once(':').map(|(_, port)| port).filter(|port| port.bytes().all(|b| b.is_ascii_digit()));
    format!("ostler-login-{}", port.unwrap_or("0"))
}

fn token_of(call: &Call) -> Option<String> {
    let name = cookie_name(call);
    let headers = call.parts.headers.get_all(COOKIE).iter().filter_map(|cookies| cookies.to_str().ok());
    let mut cookies =
        headers.flat_map(|cookies| cookies.split(';')).filter_map(|cookie| cookie.trim().split_once('='));
    cookies.find(|(given, _)| *given == name).map(|(_, token)| token.to_owned())
}

fn cookie(call: &Call, token: &str, more: &str) -> String {
    let secure = if call.client.is_encrypted { "; Secure" } else { "" };
    format!("{}={token}; Path=/api/; HttpOnly; SameSite=Strict{secure}{more}", cookie_name(call))
}

#[derive(Serialize)]
struct WhoAmI {
    #[serde(flatten)]
    server: Ports,
    identities: Vec<Identity>,
    is_logged_in: bool,
    is_super: bool,
    may: Rights,
    logins: Vec<&'static str>,
}

#[derive(Serialize)]
struct Identity {
    scheme: String,
    id: String,
}

#[derive(Serialize)]
struct Rights {
    sessions: bool,
    end_sessions: bool,
    change_members: bool,
}

impl Caller {
    fn describe(&self, context: &Context) -> WhoAmI {
        let shown = |id: &AuthId| Identity {
            scheme: id.scheme.clone(),
            id: match &*id.scheme {
                "digest" => user_of(&id.id).to_owned(),
                _ => id.id.clone(),
            },
        };
        let mut identities: Vec<Identity> = self.identities.iter().map(shown).collect();
        identities.dedup_by(|one, other| (&one.scheme, &one.id) == (&other.scheme, &other.id));
        WhoAmI {
            server: Ports::own(context),
            identities,
            is_logged_in: self.is_logged_in,
            is_super: self.is_super(),
            may: Rights {
                sessions: self.check(Need::Admin, context).is_ok(),
                end_sessions: self.check(Need::Super, context).is_ok(),
                change_members: super::members::why_not(self, context).is_none(),
            },
            logins: schemes(context),
        }
    }
}

/// Returns the login schemes that this server supports.
fn schemes(context: &Context) -> Vec<&'static str> {
    let AuthSettings { digest_enabled, sasl, .. } = &*context.credentials.settings();
    let has_passwords = sasl.as_ref().is_some_and(|sasl| !sasl.mechanism.may_wait());
    [("digest", *digest_enabled), ("sasl", has_passwords)]
        .into_iter()
        .filter_map(|(scheme, is_there)| is_there.then_some(scheme))
        .collect()
}

pub(super) fn whoami(_: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    ApiResponse::json(&caller.describe(context))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Credentials {
    user: String,
    password: String,
}

pub(super) fn login(call: &Call, _: &Caller, context: &Context) -> Result<ApiResponse> {
    let (logins, mut caller) = (&context.credentials.logins, Caller::anonymous(call, context));
    context.policy.check_connection(&call.client).map_err(|denial| denial.error(&caller, context))?;
    let Credentials { user, password } = call.body()?;
    if user.is_empty() || user.contains(':') {
        return Err(ApiError::bad_request("user: expected a name without a colon"));
    }
    let (schemes, settings) = (Schemes { digest: true, sasl: true }, context.credentials.settings());
    let login = log_in(format!("{user}:{password}").as_bytes(), schemes, call, context)?;
    if let Some(old) = token_of(call) {
        logins.end(&old);
    }
    let token = logins.begin(login.clone(), Instant::now());
    // A reload ends all logins, also one that it has overtaken.
    if !std::sync::Arc::ptr_eq(&settings, &context.credentials.settings()) {
        logins.end(&token);
    }
    caller.add(login);
    Ok(ApiResponse::json(&caller.describe(context))?.with_cookie(cookie(call, &token, "")))
}

pub(super) fn logout(call: &Call, _: &Caller, context: &Context) -> Result<ApiResponse> {
    if let Some(token) = token_of(call) {
        context.credentials.logins.end(&token);
    }
    let caller = Caller::anonymous(call, context);
    Ok(ApiResponse::json(&caller.describe(context))?.with_cookie(cookie(call, "", "; Max-Age=0")))
}
