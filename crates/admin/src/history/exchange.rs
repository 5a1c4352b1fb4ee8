//! Copies the changes of the other servers' journals.

use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use ostler_diagnosis::events::Update;
use ostler_peers::{AskError, Asked};
use ostler_platform::clock;
use serde::{Deserialize, Serialize};

use super::journal::History;
use super::lost_sessions;
use crate::peer_query::{Cursor, Failure, NoAnswer, PeerQuery, others, query_each, send};

/// Longest delay of a stop if no peer confirms the announcement.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest further delay once one peer has confirmed. The others can copy the announcement from it.
const OTHERS_TIMEOUT: Duration = Duration::from_millis(100);

/// The reply to [`PeerQuery::Journal`].
#[derive(Deserialize, Serialize)]
pub(crate) struct Changes {
    cursor: Cursor,
    update: Update,
}

/// Merges the changes of all peers into the journal, and returns the peers that gave none.
pub(crate) fn pull(history: &History) -> Vec<NoAnswer> {
    let members = others(&history.server);
    let (term, asked_ms) = (history.server.metrics.status().term, clock::wall_ms());
    let query = PeerQuery::Journal(history.exchange.lock().cursors.values().copied().collect());
    let mut outcomes = Vec::new();
    for (server, reply) in query_each::<Changes>(&history.server, &members, &query) {
        let merge = |Changes { cursor, update }| {
            history.journal.lock().merge(update);
            cursor
        };
        outcomes.push((server, reply.map(merge)));
    }
    let mut exchange = history.exchange.lock();
    let old = std::mem::take(&mut *exchange);
    let mut no_answer = Vec::new();
    for (server, outcome) in outcomes {
        let mut answered_ms = asked_ms;
        if matches!(outcome, Err(Failure::Ask(AskError::Late(_) | AskError::Failed { .. }))) {
            answered_ms = old.answered_ms.get(&server).copied().unwrap_or(asked_ms);
            exchange.silent.insert(server, answered_ms);
        }
        exchange.answered_ms.insert(server, answered_ms);
        let cursor = outcome.as_ref().ok().or(old.cursors.get(&server));
        exchange.cursors.extend(cursor.map(|&cursor| (server, cursor)));
        no_answer.extend(outcome.err().map(|failure| NoAnswer { server, error: failure.to_string() }));
    }
    exchange.term = Some(term);
    no_answer
}

/// Brings the journal up to date for a request, and returns the peers that did not contribute.
pub(crate) fn synchronize(history: &History) -> Vec<NoAnswer> {
    let no_answer = pull(history);
    lost_sessions::record(history);
    no_answer
}

/// Returns the changes that a peer with these cursors lacks.
pub(crate) fn answer(cursors: &[Cursor], history: &History) -> Changes {
    lost_sessions::record(history);
    let (server, run_ms) = (history.server.server_id(), history.server.metrics.started_ms());
    let known = cursors.iter().find(|cursor| (cursor.server, cursor.run_ms) == (server, run_ms));
    let journal = history.journal.lock();
    let update = journal.since(known.map_or(0, |cursor| cursor.changes));
    Changes { cursor: Cursor { server, run_ms, changes: journal.changes() }, update }
}

/// Sends an update to all responsive peers, without waiting for them.
pub(crate) fn announce(update: Update, history: &History) -> Vec<Asked> {
    let mut peers = others(&history.server);
    {
        let exchange = history.exchange.lock();
        peers.retain(|peer| !exchange.silent.contains_key(&peer.get()));
    }
    let asked = send(&history.server, &peers, &PeerQuery::Announce(update), ANNOUNCEMENT_TIMEOUT);
    asked.into_iter().map(|(_, asked)| asked).collect()
}

/// Waits until one of `replies` has returned a confirmation, and briefly for the others, or until all have failed.
pub(crate) fn wait_for_confirmation(
    replies: impl IntoIterator<Item = impl FnOnce() -> bool + Send + 'static>,
) {
    let (sender, confirmations) = channel();
    for reply in replies {
        let sender = sender.clone();
        // Without a thread, the stop does not wait for this peer.
        let _ = std::thread::Builder::new().spawn(move || reply().then(|| sender.send(())));
    }
    drop(sender);
    if confirmations.recv().is_ok() {
        let deadline = Instant::now() + OTHERS_TIMEOUT;
        while confirmations.recv_timeout(deadline.saturating_duration_since(Instant::now())).is_ok() {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_waits_for_one_confirmation_and_not_for_a_frozen_peer() {
        let [(failed, failure), (confirmed, confirmation), (_frozen, silence)] = [(); 3].map(|()| channel());
        failed.send(false).unwrap();
        confirmed.send(true).unwrap();
        wait_for_confirmation([failure, confirmation, silence].map(|reply| move || reply.recv() == Ok(true)));
        assert!(confirmed.send(true).is_err(), "the confirmation was not awaited");
        wait_for_confirmation([|| false]);
    }
}
