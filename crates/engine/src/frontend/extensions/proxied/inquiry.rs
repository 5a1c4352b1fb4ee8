//! Tells a proxy whether a [replay](super::replay) would succeed here, without affecting the session (protocol, "Proxied
//! connections"). The history and the pins must have some reserve, because writes continue until the replay.

use ostler_tree::State;
use ostler_types::time::MonoTime;
use ostler_wire::inquiry::{self, Inquiry};
use ostler_wire::{frame, proxy};

use super::replay::misses_no_event;
use crate::frontend::FrontendSettings;
use crate::frontend::connection::{Connection, ConnectionEnd};
use crate::frontend::limits::handle::ConnectionMut;
use crate::frontend::session::handshake::is_secret_of;

/// Number of znodes that one inquiry may visit.
const MAX_VISITS: usize = 4_096;

/// Answers the inquiry that follows the prefix in `rest`, once it is complete. Returns the number of bytes consumed.
pub(in crate::frontend) fn answer_inquiry(
    connection: &mut ConnectionMut<'_>,
    settings: &FrontendSettings,
    rest: &[u8],
    state: &State,
    now: MonoTime,
) -> Option<usize> {
    let input = &rest[inquiry::PREFIX.len()..];
    let decoded = match frame::scan(input, inquiry::MAX_BYTES) {
        frame::Scan::NeedMore(_) => return None,
        frame::Scan::Frame(payload) => Inquiry::decode(&input[payload.clone()]).ok().zip(Some(payload.end)),
        frame::Scan::Negative(_) | frame::Scan::TooLong { .. } => None,
    };
    let Some((inquiry, len)) = decoded else {
        connection.close(ConnectionEnd::BadHandshake);
        return Some(rest.len());
    };
    let is_confirmed = would_attach(settings, &inquiry, state, now)
        && has_writes(&inquiry, state)
        && has_events(connection, settings, &inquiry, state);
    let response = if is_confirmed { inquiry::CONFIRMED } else { inquiry::DECLINED };
    connection.output.bytes().extend_from_slice(response);
    // One connection cannot be used to guess passwords, or to keep this thread busy.
    if is_confirmed && !std::mem::replace(&mut connection.proxy.polls_status, true) {
        connection.flush();
    } else {
        connection.close(ConnectionEnd::StatusAnswered);
    }
    Some(inquiry::PREFIX.len() + len)
}

fn would_attach(settings: &FrontendSettings, inquiry: &Inquiry<'_>, state: &State, now: MonoTime) -> bool {
    inquiry.password.try_into().is_ok_and(|secret| is_secret_of(inquiry.session, secret, state))
        && inquiry.timeout_ms <= *settings.session_timeout_ms.end()
        && settings.lease.admits(inquiry.timeout_ms, now)
}

fn has_events(
    connection: &Connection,
    settings: &FrontendSettings,
    inquiry: &Inquiry<'_>,
    state: &State,
) -> bool {
    match &inquiry.watches {
        Some(watches) if watches.is_empty() => true,
        _ if state.has_history_reserve(inquiry.position) => true,
        Some(watches) if state.is_settled() && settings.auth.admits(&connection.auth) => {
            let proof = &mut state.unchanged_since(inquiry.position, &connection.auth, MAX_VISITS);
            watches.iter().all(|(modes, path)| misses_no_event(proof, path, *modes))
        }
        _ => false,
    }
}

/// Whether the applied writes are the first of the unanswered ones, and have their replies and the states before them.
fn has_writes(inquiry: &Inquiry<'_>, state: &State) -> bool {
    let record = state.session(inquiry.session).and_then(|row| row.in_doubt.as_deref());
    let Some(record) = record.filter(|record| record.generation() == inquiry.written_in) else { return true };
    let applied = record.outcomes().filter(|outcome| outcome.zxid > inquiry.answered_through);
    let mut is_oldest_pin = true;
    applied.zip(&inquiry.writes).all(|(outcome, &xid)| {
        // Pins are revoked from the oldest.
        let has_pin = |pin| !std::mem::take(&mut is_oldest_pin) || state.has_pin_reserve(pin);
        proxy::unmarked(outcome.xid) == proxy::unmarked(xid)
            && state.reply_of(outcome).is_some()
            && (!proxy::is_after_read(xid)
                || state.pin_before(inquiry.session, outcome.zxid).is_some_and(has_pin))
    })
}
