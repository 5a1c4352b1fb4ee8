//! `whoami`, `login` and `logout`.

use std::time::Instant;

use ostler_engine::AuthSettings;
use ostler_types::AuthId;
use serde::{Deserialize, Serialize};

use super::call::{ApiResponse, Call};
use super::members;
use super::relay::Ports;
use crate::http::authentication::{Schemes, anonymous, cookie_name, log_in, token_of, user_of};
use crate::http::{ApiError, Caller, Context, Need, Result};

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

fn describe(caller: &Caller, context: &Context) -> WhoAmI {
    let shown = |id: &AuthId| Identity {
        scheme: id.scheme.clone(),
        id: match &*id.scheme {
            "digest" => user_of(&id.id).to_owned(),
            _ => id.id.clone(),
        },
    };
    let mut identities: Vec<Identity> = caller.identities.iter().map(shown).collect();
    identities.dedup_by(|one, other| (&one.scheme, &one.id) == (&other.scheme, &other.id));
    WhoAmI {
        server: Ports::own(context),
        identities,
        is_logged_in: caller.is_logged_in,
        is_super: caller.is_super(),
        may: Rights {
            sessions: context.check(Need::Admin, caller).is_ok(),
            end_sessions: context.check(Need::Super, caller).is_ok(),
            change_members: members::why_not(caller, context).is_none(),
        },
        logins: schemes(context),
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
    ApiResponse::json(&describe(caller, context))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Credentials {
    user: String,
    password: String,
}

pub(super) fn login(call: &Call, _: &Caller, context: &Context) -> Result<ApiResponse> {
    let (logins, settings) = (&context.credentials.logins, context.credentials.settings());
    let mut caller = anonymous(&call.parts.headers, &call.client, context);
    context.policy.check_connection(&call.client).map_err(|denial| denial.error(&caller, &settings))?;
    let Credentials { user, password } = call.body()?;
    if user.is_empty() || user.contains(':') {
        return Err(ApiError::bad_request("user: expected a name without a colon"));
    }
    let schemes = Schemes { digest: true, sasl: true };
    let address = context.client_address(&call.parts.headers, &call.client);
    let login = log_in(format!("{user}:{password}").as_bytes(), schemes, address, context)?;
    if let Some(old) = token_of(&call.parts.headers) {
        logins.end(&old);
    }
    let token = logins.begin(login.clone(), Instant::now());
    // A reload ends all logins, also one that it has overtaken.
    if !std::sync::Arc::ptr_eq(&settings, &context.credentials.settings()) {
        logins.end(&token);
    }
    caller.add(login);
    Ok(ApiResponse::json(&describe(&caller, context))?.with_cookie(cookie(call, &token, "")))
}

pub(super) fn logout(call: &Call, _: &Caller, context: &Context) -> Result<ApiResponse> {
    if let Some(token) = token_of(&call.parts.headers) {
        context.credentials.logins.end(&token);
    }
    let caller = anonymous(&call.parts.headers, &call.client, context);
    Ok(ApiResponse::json(&describe(&caller, context))?.with_cookie(cookie(call, "", "; Max-Age=0")))
}

fn cookie(call: &Call, token: &str, more: &str) -> String {
    let secure = if call.client.is_encrypted { "; Secure" } else { "" };
    let name = cookie_name(&call.parts.headers);
    format!("{name}={token}; Path=/api/; HttpOnly; SameSite=Strict{secure}{more}")
}
