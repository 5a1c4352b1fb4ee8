//! Replaces the users and passwords of a running server.

use std::collections::BTreeSet;
use std::sync::Arc;

use ostler_config::{SaslConfig, ServerConfig};
use ostler_diagnosis::health::reason::Reason;
use ostler_engine::{AuthSettings, SaslSettings};
use ostler_runtime::bootstrap::start_files::is_pipe;
use ostler_runtime::client_io::logins;

use super::Credentials;
use crate::handle::{QUERY_TIMEOUT, ServerHandle};

const USERS: &str = "SASL users";
pub(crate) const SUPER_DIGEST: &str = "DigestAuthenticationProvider.superDigest";

/// Takes the settings of `next` that need no restart. Returns those that stay because the new ones are unusable, each with the cause.
pub(crate) fn reload(
    server: &ServerHandle,
    credentials: &Credentials,
    next: &ServerConfig,
) -> Vec<(&'static str, Reason)> {
    let (old, wanted) = (credentials.settings(), logins::auth_settings(next, None));
    let mut new =
        AuthSettings { admins: wanted.admins, failed_resumes: Arc::default(), ..AuthSettings::clone(&old) };
    let mut failures = Vec::new();
    // The digests for another algorithm wait for the restart.
    if (wanted.digest_enabled, wanted.digest_algorithm) == (old.digest_enabled, old.digest_algorithm) {
        if wanted
            .super_digests
            .iter()
            .all(|digest| old.super_digests.contains(digest) || old.is_digest(digest))
        {
            new.super_digests = wanted.super_digests;
        } else {
            failures.push(("superDigest", Reason::new("the new hash has the wrong length", "copy it again")));
        }
    }
    if let (Some(sasl), Some(running)) = (&mut new.sasl, &server.config.auth.sasl) {
        let next = next.auth.sasl.as_ref().unwrap_or(running);
        sasl.super_users.clone_from(&next.super_users);
        // Kerberos has its users elsewhere, and a change to or from it needs a restart.
        if !sasl.mechanism.may_wait() && !is_pipe(&running.jaas_file) {
            match logins::open(&SaslConfig { super_password: next.super_password.clone(), ..running.clone() })
            {
                Ok(read) if read.mechanism.may_wait() => failures
                    .push((USERS, Reason::new("the JAAS file now asks for Kerberos", "restart the server"))),
                Ok(read) => match new_mistake(&read, Some(sasl)) {
                    Some(cause) => failures.push((USERS, cause)),
                    None => sasl.mechanism = read.mechanism,
                },
                Err(error) => failures.push((USERS, Reason::parse(error))),
            }
        }
    }
    if secrets_of(&new) != secrets_of(&old) {
        install(server, credentials, new);
    }
    for (what, cause) in &failures {
        tracing::error!("the new {what} cannot be used, so nothing changes: {cause}");
    }
    failures
}

/// Returns the cause and the remedy if the `new` users have a warning that the `old` ones lack. The text is public, so it names no user.
pub(crate) fn new_mistake(new: &SaslSettings, old: Option<&SaslSettings>) -> Option<Reason> {
    let is_new = new
        .mechanism
        .warnings()
        .iter()
        .any(|warning| old.is_none_or(|old| !old.mechanism.warnings().contains(warning)));
    is_new.then(|| {
        Reason::new(
            "a user in the JAAS file has an empty password or two entries",
            "correct the one that the log names",
        )
    })
}

/// Returns the settings that are reloaded, each in a form that does not depend on its order.
pub(crate) fn secrets_of(auth: &AuthSettings) -> [(&'static str, Vec<u8>); 4] {
    let set = |items: Vec<String>| Vec::from_iter(BTreeSet::from_iter(items)).join("\n").into_bytes();
    let sasl = auth.sasl.as_ref();
    [
        (SUPER_DIGEST, set(auth.super_digests.clone())),
        (
            "ostler.admins",
            set(auth.admins.iter().map(|entry| format!("{}:{}", entry.id.scheme, entry.id.id)).collect()),
        ),
        ("superUser", set(sasl.map(|sasl| sasl.super_users.clone()).unwrap_or_default())),
        (
            "the users of ostler.jaasFile",
            sasl.map(|sasl| sasl.mechanism.all_credentials()).unwrap_or_default(),
        ),
    ]
}

fn install(server: &ServerHandle, credentials: &Credentials, auth: AuthSettings) {
    *server.recorder.authors().verified.write() = auth.named_digests();
    credentials.replace(auth.clone());
    for worker in &server.workers {
        let auth = auth.clone();
        // A worker that is late still runs the step.
        let _ = worker.run_step(move |frontend| frontend.set_auth(auth)).recv_timeout(QUERY_TIMEOUT);
    }
    tracing::info!("the new users and passwords are in use");
}
