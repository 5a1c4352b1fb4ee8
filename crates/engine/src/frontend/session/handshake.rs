//! Decides what becomes of a ConnectRequest (protocol, "Handshake"; invariant 5).
//!
//! A session's password is random, and the log and snapshots store its SHA-256. It is compared in constant time before the session or any
//! connection changes. A session imported from ZooKeeper has a predictable password, and gets a random one ([`ostler_tree::NextSecret`]).
//! During a migration trial, the same mechanism replaces random passwords with predictable ones.

use std::ops::RangeInclusive;

use ostler_tree::{NextSecret, SecretChange, Session, State};
use ostler_types::time::MonoTime;
use ostler_types::{Generation, SessionId, session_password};
use ostler_wire::ConnectRequest;
use ostler_wire::connect::OSTLER_SECRET_PREFIX;
use subtle::ConstantTimeEq as _;

use super::read_only::is_read_only_id;
use crate::ConnToken;
use crate::auth::{Resume, hash_secret};
use crate::frontend::FrontendSettings;
use crate::frontend::connection::session_state::Connecting;
use crate::frontend::connection::{Connection, ConnectionEnd};
use crate::replica::Handshake;

/// The next step for a ConnectRequest.
#[derive(Debug)]
pub(in crate::frontend) enum Decision {
    /// This command creates or attaches the session.
    Submit(Handshake),
    /// The request is decided by [`resume`] after a barrier.
    AwaitBarrier,
    /// The client is told that its session has expired. `is_gone` is set if that session was looked up and does not exist.
    Expired {
        is_gone: bool,
    },
    /// The owner of the session, which has this generation, has seen a later state than this server.
    Ahead(Generation),
    /// Another connection has attached the session that a proxy wants to move.
    Fenced,
    /// The session has been resumed without the required login for a whole timeout.
    LoginOverdue,
    Close(ConnectionEnd),
}

/// The secret that a client has presented.
enum PresentedSecret {
    /// The current secret, for which no replacement is pending.
    Current,
    /// The old secret, which is due to be replaced.
    Old,
    /// A new secret that the client was offered.
    New,
}

/// Limits the timeout of a request to `bounds`.
pub(in crate::frontend) fn negotiate(
    request: &ConnectRequest<'_>,
    bounds: &RangeInclusive<u32>,
    now: MonoTime,
) -> Connecting {
    let requested_ms = u32::try_from(request.timeout_ms).unwrap_or(0);
    Connecting {
        session: request.session,
        received: now,
        secret: request.password.and_then(|password| password.try_into().ok()),
        offered: None,
        timeout_ms: requested_ms.clamp(*bounds.start(), *bounds.end()),
        requested_ms,
        last_zxid_seen: request.last_zxid_seen,
        read_only: request.read_only,
    }
}

/// Returns the refusal of a request that this server cannot serve now, whatever the replicated state is.
pub(in crate::frontend) fn screen(request: &Connecting, settings: &FrontendSettings) -> Option<Decision> {
    if !settings.admission.connect_allowed(request.is_resume(), request.received) {
        return Some(Decision::Close(ConnectionEnd::Throttled));
    }
    if is_read_only_id(request.session) {
        // A read-only session ends with its connection.
        return Some(Decision::Expired { is_gone: false });
    }
    // Without a quorum this server cannot open a session. The client can try another server.
    let has_lease = settings.lease.admits(request.timeout_ms, request.received);
    (!has_lease).then_some(Decision::Close(ConnectionEnd::LeaseOver))
}

/// Decides a request that has passed the [`screen`]. `has_memory` is asked whether another session fits.
pub(in crate::frontend) fn decide(
    request: &mut Connecting,
    connection: &Connection,
    settings: &mut FrontendSettings,
    state: &State,
    has_memory: impl FnOnce(&FrontendSettings) -> bool,
) -> Decision {
    let is_ahead = request.last_zxid_seen > state.last_zxid();
    if !request.is_resume() {
        // Validate the client before creating its session, so that a rejection leaves nothing behind.
        if is_ahead {
            return Decision::Close(ConnectionEnd::ClientAhead);
        }
        if !has_memory(settings) {
            return Decision::Close(ConnectionEnd::Throttled);
        }
        return create(request, connection, settings);
    }
    let Some(secret) = request.secret else { return Decision::Expired { is_gone: false } };
    let is_unknown = |row: &Session| {
        may_be_offered_elsewhere(request.session, row, &secret)
            || connection.fenced_at().is_some_and(|generation| generation > row.generation)
    };
    if (is_ahead || state.session(request.session).is_none_or(is_unknown)) && !settings.lease.is_alone() {
        // Another server may have just created or attached the session, offered a secret, or shown the client a later state.
        return Decision::AwaitBarrier;
    }
    resume(request, connection, settings, state)
}

fn create(request: &mut Connecting, connection: &Connection, settings: &mut FrontendSettings) -> Decision {
    let secret = request.secret.insert((settings.generate_secret)());
    if connection.is_ostler_client {
        secret[..OSTLER_SECRET_PREFIX.len()].copy_from_slice(OSTLER_SECRET_PREFIX);
    }
    let is_random = !settings.migration.is_trial();
    Decision::Submit(Handshake::Create {
        connection: connection.token,
        timeout_ms: request.timeout_ms,
        secret_hash: is_random.then(|| hash_secret(secret)),
        received: request.received,
    })
}

/// Decides a reconnect by a state that is known to be recent enough. Its secret is checked before its session or any other
/// connection is affected.
pub(in crate::frontend) fn resume(
    request: &mut Connecting,
    connection: &Connection,
    settings: &mut FrontendSettings,
    state: &State,
) -> Decision {
    let &mut Connecting { session, received, last_zxid_seen, .. } = request;
    let Some(secret) = request.secret else { return Decision::Expired { is_gone: false } };
    let (row, hash) = (state.session(session), hash_secret(&secret));
    let is_ahead = last_zxid_seen > state.last_zxid();
    let Some((row, presented)) = row.zip(row.and_then(|row| match_secret(row, &hash))) else {
        // This server may be empty by mistake, and the session alive elsewhere.
        if is_ahead || row.is_none() && state.is_foreign_client(session, last_zxid_seen) {
            return Decision::Close(ConnectionEnd::ClientAhead);
        }
        return Decision::Expired { is_gone: row.is_none() };
    };
    // Check this before touching the session. Otherwise the retries of a client that cannot be served would keep its session alive.
    if is_ahead {
        return Decision::Ahead(row.generation);
    }
    let (fenced_at, auth) = (connection.fenced_at(), &settings.auth);
    if fenced_at.is_some_and(|generation| !state.has_only_moved_since(session, generation)) {
        return Decision::Fenced;
    }
    if !auth.admits(&connection.auth) && auth.failed_resumes.refuses(Resume::new(session, row, received)) {
        return Decision::LoginOverdue;
    }
    let (is_trial, derived) = (settings.migration.is_trial(), session_password(session));
    let is_derived = secret == derived;
    let unchanged = fenced_at.map_or(SecretChange::None, |_| SecretChange::Confirm(hash));
    let secret = match presented {
        PresentedSecret::New => SecretChange::Confirm(hash),
        PresentedSecret::Current if is_derived == is_trial => unchanged,
        PresentedSecret::Old if is_derived && is_trial && row.next_secret == NextSecret::Due => unchanged,
        PresentedSecret::Current | PresentedSecret::Old => {
            let offered = if is_trial { derived } else { (settings.generate_secret)() };
            request.offered = Some(offered);
            SecretChange::Offer(hash_secret(&offered))
        }
    };
    // The response may be lost, so a lower limit on this server must not shorten the timeout that the client relies on.
    let timeout_ms = request.timeout_ms.max(row.timeout_ms.min(request.requested_ms));
    let (connection, seen) = (connection.token, row.generation);
    Decision::Submit(Handshake::Attach { connection, session, seen, secret, timeout_ms, received })
}

/// Returns the connection of a resume that must stay out of the log, because its client has left. After a pause, the backlog has many
/// of those, and each would take its session from the server that the client has tried next.
///
/// `has_closed_here` tells whether the session's current connection was on this server, and has ended. The resume is then kept: it
/// displaces nothing, and shows that the client was not gone. Either answer is safe, since a client cannot rely on an unanswered resume.
pub(in crate::frontend) fn abandoned(
    handshake: &Handshake,
    is_connected: impl FnOnce(ConnToken) -> bool,
    has_closed_here: impl FnOnce(SessionId, Generation) -> bool,
) -> Option<ConnToken> {
    let &Handshake::Attach { connection, session, seen, .. } = handshake else { return None };
    (!is_connected(connection) && !has_closed_here(session, seen)).then_some(connection)
}

/// Returns the secret for the response to a request whose command has been applied.
pub(in crate::frontend) fn granted_secret(
    request: &Connecting,
    session: SessionId,
    state: &State,
) -> Option<[u8; 16]> {
    let Some(row) = state.session(session) else { return request.secret };
    match (request.offered, &row.next_secret) {
        // Another attach by the same client may have been applied, with a different offered secret. The old secret stays valid in any case.
        (Some(offered), NextSecret::Offered(hashes)) if hashes.newest == hash_secret(&offered) => {
            Some(offered)
        }
        _ if request.is_resume() || request.secret.is_some_and(|it| hash_secret(&it) == row.secret_hash) => {
            request.secret
        }
        _ => Some(session_password(session)),
    }
}

/// Whether this is a secret of an existing session.
pub(in crate::frontend) fn is_secret_of(session: SessionId, secret: &[u8; 16], state: &State) -> bool {
    state.session(session).and_then(|row| match_secret(row, &hash_secret(secret))).is_some()
}

/// Whether `secret` is unknown here, but could come from an offer that this server has not applied yet.
fn may_be_offered_elsewhere(session: SessionId, row: &Session, secret: &[u8; 16]) -> bool {
    let derived = session_password(session);
    match_secret(row, &hash_secret(secret)).is_none()
        && (row.next_secret != NextSecret::None
            || *secret == derived
            || row.secret_hash == hash_secret(&derived))
}

/// Returns which of the session's secrets has this hash, if any.
fn match_secret(row: &Session, hash: &[u8; 32]) -> Option<PresentedSecret> {
    let is = |secret: &[u8; 32]| bool::from(secret.ct_eq(hash));
    let is_old = is(&row.secret_hash);
    match &row.next_secret {
        NextSecret::Offered(offered) if is(&offered.newest) | is(&offered.before) => {
            Some(PresentedSecret::New)
        }
        NextSecret::Offered(_) | NextSecret::Due => is_old.then_some(PresentedSecret::Old),
        NextSecret::None => is_old.then_some(PresentedSecret::Current),
    }
}

#[cfg(test)]
mod tests;
