//! Adds lost sessions to the journal, and looks for their returns. One server does this for the ensemble.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ostler_diagnosis::events::{Client, Ephemeral, Listing, LostSession};
use ostler_diagnosis::{Life, Listed};
use ostler_engine::parse_session;
use ostler_peers::AskError;
use ostler_platform::clock;
use ostler_tree::Owner;
use ostler_types::{SessionId, Zxid};

use super::journal::{History, Recorded};
use crate::handle::ServerHandle;
use crate::peer_query::{Failure, PeerQuery, others, query_each};

/// Longest wait for another thread that is adding a large number of losses.
const RECORD_TIMEOUT: Duration = Duration::from_millis(500);
/// Time for which the verdict about a silent client is awaited. Its server has it about a second after the expiry.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of sessions handled per acquisition of a lock.
const SESSIONS_PER_LOCK: usize = 250;
/// A parent with more children is not listed.
const MAX_CHILDREN: u32 = 100_000;
/// Maximum number of new sessions that one server reports at a time.
const MAX_OPENED: usize = 20_000;
/// A new session counts as a return at this age. Those of commands and probes end sooner.
const SETTLED_MS: i64 = 3_000;
/// A search for returns is followed by a pause of this multiple of its duration, up to the limit.
const PAUSE_FACTOR: u32 = 50;
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// Whether this server writes the losses.
fn is_writer(history: &History) -> bool {
    let status = history.server.metrics.status();
    status.is_leader && status.serving && history.is_current()
}

/// Adds the new losses to the journal, if this server is the writer. Returns whether it has done so.
pub(crate) fn record(history: &History) -> bool {
    let recorder = &history.server.recorder;
    let Some(mut recorded) =
        is_writer(history).then(|| history.recorded.try_lock_for(RECORD_TIMEOUT)).flatten()
    else {
        return false;
    };
    let changes = Some(recorder.changes());
    if recorded.changes == changes {
        return true;
    }
    let [_, ended] = recorder.ended_ids();
    let through = history.journal.lock().lost_through();
    let loss = |&session: &SessionId| {
        let records = vec![history.server.session_record(session)?];
        let (life, circumstances) = Life::with_circumstances(session.to_string(), records)?;
        LostSession::with_circumstances(&life, &circumstances)
    };
    let unexamined = ended.iter().rev().take_while(|&&session| Some(session) != recorded.newest);
    let mut losses: Vec<LostSession> =
        unexamined.filter_map(loss).take_while(|loss| loss.zxid() > through).collect();
    losses.sort_by_key(LostSession::zxid);
    let (mut undecided, now) = (std::mem::take(&mut recorded.undecided), Instant::now());
    for part in losses.chunks(SESSIONS_PER_LOCK) {
        history.journal.lock().add_losses_with(part, |session, group| {
            undecided.extend(parse_session(session).map(|session| (session, group, now)));
        });
    }
    undecided.retain(|&(session, group, added)| {
        let Some(evidence) = recorder.decided_evidence(session) else { return now - added < VERDICT_TIMEOUT };
        history.journal.lock().add_verdict(group, evidence.host_answers);
        false
    });
    *recorded = Recorded { changes, newest: ended.last().copied(), undecided };
    true
}

/// Looks for the znodes and clients of lost sessions.
#[derive(Default)]
pub(crate) struct RecoveryWatch {
    /// The `pzxid` of each parent at its last listing, or zero if it did not exist.
    listed: HashMap<String, Zxid>,
    /// Sessions opened until this time have been counted.
    counted_ms: i64,
    next_listing: Option<Instant>,
    next_count: Option<Instant>,
}

impl RecoveryWatch {
    pub(crate) fn run(&mut self, history: &History) {
        if !record(history) {
            *self = RecoveryWatch::default();
            return;
        }
        self.next_listing = paced(self.next_listing, || self.count_znodes(history));
        self.next_count = paced(self.next_count, || self.count_clients(history));
        let now_ms = clock::wall_ms();
        if record(history) {
            history.journal.lock().settle_losses(now_ms);
        }
    }

    fn count_znodes(&mut self, history: &History) {
        let journal = &history.journal;
        let parents = journal.lock().awaited_parents();
        self.listed.retain(|path, _| parents.contains(path));
        for path in parents {
            // Sessions may have been lost during the listing, and their znodes are missing from it.
            if let Some((pzxid, listing)) = list(&path, self.listed.get(&path).copied(), &history.server)
                && record(history)
            {
                journal.lock().count_znodes(&path, &listing);
                self.listed.insert(path, pzxid);
            }
        }
    }

    fn count_clients(&mut self, history: &History) {
        let journal = &history.journal;
        let Some(since_ms) = journal.lock().clients_awaited_since_ms() else { return };
        let (from_ms, until_ms) = (since_ms.max(self.counted_ms), clock::wall_ms() - SETTLED_MS);
        if from_ms >= until_ms {
            return;
        }
        let Some(mut opened) = opened_sessions(from_ms, until_ms, &history.server) else { return };
        let query = PeerQuery::Opened { from_ms, until_ms };
        for (_, reply) in query_each::<Vec<(i64, Client)>>(&history.server, &others(&history.server), &query)
        {
            match reply {
                Ok(theirs) => opened.extend(theirs),
                Err(Failure::Stopping | Failure::Ask(AskError::Late(_))) => return,
                Err(_) => {}
            }
        }
        journal.lock().count_clients(&opened, until_ms);
        self.counted_ms = until_ms;
    }
}

/// Runs `work` unless it is before `next`, and returns the earliest time of the next run.
fn paced(next: Option<Instant>, work: impl FnOnce()) -> Option<Instant> {
    let began = Instant::now();
    if next.is_some_and(|next| began < next) {
        return next;
    }
    work();
    Some(Instant::now() + (began.elapsed() * PAUSE_FACTOR).min(MAX_PAUSE))
}

/// Lists the children of a znode, and returns its `pzxid` too. Returns `None` if that is still `known`.
fn list(path: &str, known: Option<Zxid>, server: &ServerHandle) -> Option<(Zxid, Listing)> {
    let tree = server.state.pin().ok()?;
    let (zxid, parent) =
        tree.read(|view| (view.zxid(), view.lookup(path).map(|parent| (parent, view.stat(parent))))).ok()?;
    let (pzxid, children) =
        parent.map_or((Zxid::ZERO, 0), |(_, stat)| (stat.pzxid, stat.num_children as u32));
    if known == Some(pzxid) {
        return None;
    }
    let mut ephemerals = (children <= MAX_CHILDREN).then(Vec::new);
    if let (Some((parent, _)), Some(ephemerals)) = (parent, &mut ephemerals) {
        let listed = tree.for_each_child(parent, |view, child| {
            if matches!(view.owner(child), Owner::Ephemeral(_)) {
                let stat = view.stat(child);
                ephemerals.push(Ephemeral::new(view.name(child), stat.czxid.0, stat.ctime));
            }
        });
        listed.ok()?;
    }
    Some((pzxid, Listing { zxid: zxid.0, children, ephemerals }))
}

/// Returns the live sessions that this server opened after `from_ms` and until `until_ms`, with their times. Returns
/// `None` if the server is stopping.
pub(crate) fn opened_sessions(
    from_ms: i64,
    until_ms: i64,
    server: &ServerHandle,
) -> Option<Vec<(i64, Client)>> {
    let new = |listed: Listed| {
        let opened_ms = listed.opened_ms?;
        let address = listed.peer?.parse::<SocketAddr>().ok()?.ip().to_canonical();
        Some((
            opened_ms,
            Client { address, timeout_ms: listed.timeout_ms, has_ephemerals: listed.ephemerals > Some(0) },
        ))
    };
    let (mut opened, mut next) = (Vec::new(), Some(SessionId(i64::MIN)));
    while let Some(first) = next.filter(|_| opened.len() < MAX_OPENED) {
        let state = server.state.read().ok()?;
        next = server.recorder.first_served(
            &state,
            (first, SESSIONS_PER_LOCK),
            from_ms + 1..=until_ms,
            |listed| opened.extend(new(listed)),
        );
    }
    Some(opened)
}
