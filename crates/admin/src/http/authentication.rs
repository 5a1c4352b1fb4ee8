//! Authenticates the sender of a request, and refuses it unless it has the access that the route needs.

use std::net::IpAddr;
use std::time::Instant;

use hyper::header::{AUTHORIZATION, COOKIE, HOST};
use hyper::{HeaderMap, StatusCode};
use ostler_engine::{AuditEntry, address_identity};
use ostler_sasl::Failure;
use ostler_types::AuthId;

use super::access::{Caller, Need, cross_site};
use super::error::{ApiError, Result};
use super::{Client, Context, Request};
use crate::credentials::Login;

/// Number of ACLs scanned per acquisition of the state lock.
const ACLS_PER_LOCK: u32 = 2_000;

/// Identifies the sender of a request, and refuses the request unless it meets `need`. May block on the state lock.
pub(super) fn admit(need: Need, request: &Request, context: &Context) -> Result<Caller> {
    let (headers, client) = (&request.parts.headers, &request.client);
    let anonymous = anonymous(headers, client, context);
    // As in ZooKeeper, commands ignore credentials that they do not need. These may be meant for a proxy.
    if matches!(need, Need::Report(_) | Need::Restricted(_)) && context.check(need, &anonymous).is_ok() {
        return Ok(anonymous);
    }
    let caller = with_login(anonymous, headers, context)?;
    let Err(denial) = context.check(need, &caller) else { return Ok(caller) };
    if let Some(audit) = &context.server.audit
        && (need == Need::Super || need.is_action(request.method()))
    {
        let user = if need == Need::Super { "the super user" } else { "an administrator" };
        let reason = format!("over HTTP: {} needs {user}", request.path());
        let address = context.client_address(headers, client);
        audit.record(AuditEntry::sessionless_login(address, reason));
    }
    Err(denial.error(&caller, &context.credentials.settings()))
}

/// Identifies the sender from its connection alone.
pub(super) fn anonymous(headers: &HeaderMap, client: &Client, context: &Context) -> Caller {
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
fn with_login(mut caller: Caller, headers: &HeaderMap, context: &Context) -> Result<Caller> {
    if context.policy.check_connection(&caller.client).is_ok()
        && let Some(login) = login_of(headers, &caller.client, context)?
    {
        caller.add(login);
    }
    Ok(caller)
}

/// Returns the login given by the request's `Authorization` header or cookie.
fn login_of(headers: &HeaderMap, client: &Client, context: &Context) -> Result<Option<Login>> {
    if let Some(header) = headers.get(AUTHORIZATION) {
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
        return log_in(credentials, schemes, context.client_address(headers, client), context).map(Some);
    }
    Ok(token_of(headers).and_then(|token| context.credentials.logins.find(&token, Instant::now())))
}

/// The schemes against which a password is checked.
#[derive(Clone, Copy, Debug)]
pub(super) struct Schemes {
    pub(super) digest: bool,
    /// Check against the users of the JAAS file.
    pub(super) sasl: bool,
}

/// Checks `USER:PASSWORD`.
pub(super) fn log_in(
    credentials: &[u8],
    schemes: Schemes,
    address: IpAddr,
    context: &Context,
) -> Result<Login> {
    let (users, now) = (&context.credentials, Instant::now());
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
pub(super) fn user_of(id: &str) -> &str {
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
pub(super) fn cookie_name(headers: &HeaderMap) -> String {
    let host = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let port =
        host.rsplit_once(':').map(|(_, port)| port).filter(|port| port.bytes().all(|b| b.is_ascii_digit()));
    format!("ostler-login-{}", port.unwrap_or("0"))
}

pub(super) fn token_of(headers: &HeaderMap) -> Option<String> {
    let name = cookie_name(headers);
    let headers = headers.get_all(COOKIE).iter().filter_map(|cookies| cookies.to_str().ok());
    let mut cookies =
        headers.flat_map(|cookies| cookies.split(';')).filter_map(|cookie| cookie.trim().split_once('='));
    cookies.find(|(given, _)| *given == name).map(|(_, token)| token.to_owned())
}
