//! The recorder's reports, as JSON (protocol, "Session records"). Fields are only added; a change of meaning is a
//! new version.

use std::sync::atomic::Ordering;

use ostler_tree::{EndCause, Session, State};
use ostler_types::time::MonoTime;
use ostler_types::{SessionId, Slot};
use serde::Serialize;

use super::connection::Connection;
use super::ended::Ended;
use super::identities::IdentityTable;
use super::{Recorder, Records, Stall, clamp};

/// Version of the documents.
const VERSION: u32 = 1;
/// Maximum size of a response in bytes. Stock clients accept 1 MiB by default.
const MAX_BYTES: usize = 1_000_000;
/// Maximum number of session ids in one response, at 23 bytes each.
const MAX_NAMES: usize = 20_000;
/// Maximum numbers of live and of ended sessions in one page of the list. A page has fewer if it would be too large.
const MAX_LIVE: usize = 4_000;
const MAX_ENDED: usize = 1_000;

#[derive(Serialize)]
struct SessionReport<'a> {
    version: u32,
    session: String,
    state: &'static str,
    /// Id of the responding server.
    server: i64,
    /// Start time of that server.
    up_since_ms: i64,
    now_ms: i64,
    /// The session's current or last server.
    owner: i64,
    timeout_ms: u32,
    attached: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    end: Option<EndReport<'a>>,
    connections: Vec<ConnectionReport<'a>>,
    stalls: Vec<StallReport>,
}

#[derive(Serialize)]
struct EndReport<'a> {
    cause: &'static str,
    at_ms: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    zxid: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_heard_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    silent_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stalled_ms: Option<u32>,
    ephemerals: u32,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    ephemeral_paths: &'a [Box<str>],
    #[serde(skip_serializing_if = "Option::is_none")]
    came_back: Option<LateReconnects>,
}

#[derive(Serialize)]
struct LateReconnects {
    first_ms: i64,
    times: u32,
}

#[derive(Serialize)]
struct ConnectionReport<'a> {
    attach: u32,
    peer: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    identities: Option<&'a str>,
    timeout_ms: u32,
    opened_ms: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    heard_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    closed_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    end: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    silent_ms: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    late_heartbeats: Option<LateHeartbeats>,
    #[serde(skip_serializing_if = "is_zero")]
    oversized: u16,
    #[serde(skip_serializing_if = "is_zero")]
    throttled: u16,
}

#[derive(Serialize)]
struct LateHeartbeats {
    times: u16,
    longest_ms: u32,
    longest_until_ms: i64,
}

#[derive(Serialize)]
struct StallReport {
    until_ms: i64,
    for_ms: u32,
}

#[derive(Serialize)]
struct ServerReport {
    version: u32,
    server: i64,
    now_ms: i64,
}

#[derive(Serialize)]
struct ListReport<'a> {
    version: u32,
    server: i64,
    now_ms: i64,
    sessions: Vec<ListedSession<'a>>,
    /// Number of sessions in other pages.
    left_out: usize,
    /// Names of the following pages.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    next: Vec<String>,
}

/// A page of the session list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// The live sessions with the smallest ids, and the ones that ended last.
    First,
    /// Live sessions, starting at this id.
    Live(SessionId),
    /// This ended session and earlier ones.
    Ended(SessionId),
}

impl Part {
    /// Parses a page name from [`ListReport::next`].
    pub(crate) fn parse(name: &str) -> Option<Part> {
        match name.split_once('/')? {
            ("live", id) => parse_session(id).map(Part::Live),
            ("ended", id) => parse_session(id).map(Part::Ended),
            _ => None,
        }
    }
}

/// Parses a hexadecimal session id, with or without `0x`.
pub fn parse_session(name: &str) -> Option<SessionId> {
    let digits = name.strip_prefix("0x").unwrap_or(name);
    let is_hex = digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    u64::from_str_radix(digits, 16).ok().filter(|_| is_hex).map(|id| SessionId(id as i64))
}

/// Summary of a session.
#[derive(Clone, Debug, Serialize)]
pub struct ListedSession<'a> {
    /// The session id.
    pub session: String,
    /// `live` or `ended`.
    pub state: &'static str,
    /// The session's current or last server.
    pub owner: i64,
    /// Negotiated timeout.
    pub timeout_ms: u32,
    /// The client's address, if it is or was connected to this server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<String>,
    /// The client's identities without credentials, if it is or was connected to this server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identities: Option<&'a str>,
    /// Creation time, if the session was created on this server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub opened_ms: Option<i64>,
    /// Cause of the session's end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<&'static str>,
    /// Time of the session's end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_ms: Option<i64>,
    /// Number of ephemeral znodes that the session owns or owned.
    pub ephemerals: u32,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde requires this signature")]
fn is_zero(count: &u16) -> bool {
    *count == 0
}

/// Returns the server id for a slot.
fn id_of(state: &State, slot: Slot) -> i64 {
    state.membership().id_of(slot).get()
}

impl Recorder {
    /// Returns the full record of a session as JSON, or `None` if the session is unknown.
    pub fn describe(&self, session: SessionId, state: &State, now: MonoTime) -> Option<Vec<u8>> {
        let records = self.records.lock();
        let row = state.session(session);
        let known = records.ended.get(&session);
        let ended = known.filter(|_| row.is_none());
        if row.is_none() && ended.is_none() {
            return None;
        }
        let history = records.histories.get(&session).or_else(|| Some(&known?.history));
        let connections = history.map_or(&[][..], |history| &history.0);
        let since_ms = connections.first().map_or(i64::MAX, |first| first.opened_ms);
        let until_ms = ended.map_or(i64::MAX, |ended| ended.at_ms);
        let is_concerned = |stall: &&Stall| {
            stall.until_ms >= since_ms && stall.until_ms - i64::from(stall.for_ms) <= until_ms
        };
        let report = SessionReport {
            version: VERSION,
            session: session.to_string(),
            state: if row.is_some() { "live" } else { "ended" },
            server: self.settings.server.get(),
            up_since_ms: self.since_ms.load(Ordering::Relaxed),
            now_ms: self.wall_ms(now),
            owner: id_of(
                state,
                row.map_or_else(|| ended.map_or(Slot::NONE, |ended| ended.owner), |row| row.server),
            ),
            timeout_ms: row.map_or_else(|| ended.map_or(0, |ended| ended.timeout_ms), |row| row.timeout_ms),
            attached: row.map_or_else(|| ended.map_or(0, |ended| ended.attached), |row| row.generation.0),
            end: ended.map(|ended| ended.report()),
            connections: connections.iter().map(|connection| connection.report(&records.names)).collect(),
            stalls: records
                .stalls
                .iter()
                .filter(is_concerned)
                .map(|&Stall { until_ms, for_ms }| StallReport { until_ms, for_ms })
                .collect(),
        };
        Some(serde_json::to_vec_pretty(&report).expect("reports always serialize"))
    }

    /// Calls `visit` with up to `limit` live sessions in id order, starting at `first`. Returns the id of the next
    /// session.
    pub fn live(
        &self,
        state: &State,
        first: SessionId,
        limit: usize,
        mut visit: impl FnMut(ListedSession<'_>),
    ) -> Option<SessionId> {
        let records = self.records.lock();
        let mut live = state.sessions_from(first);
        live.by_ref().take(limit).for_each(|(id, row)| visit(records.listed_live(id, row, state)));
        live.next().map(|(id, _)| id)
    }

    /// Returns the ids of ended sessions, unordered, in two groups: those closed by their clients, and all others.
    pub fn ended_ids(&self) -> [Vec<SessionId>; 2] {
        let records = self.records.lock();
        [&records.past.closed, &records.past.others].map(|past| past.iter().copied().collect())
    }

    /// Calls `visit` with each of `sessions` that has ended and is still recorded.
    pub fn ended_among(
        &self,
        state: &State,
        sessions: &[SessionId],
        mut visit: impl FnMut(ListedSession<'_>),
    ) {
        let records = self.records.lock();
        let known = sessions.iter().filter_map(|id| Some((*id, records.ended.get(id)?)));
        known.for_each(|(id, ended)| visit(records.listed_ended(id, ended, state)));
    }

    /// Returns this server's id and time as JSON.
    pub(crate) fn describe_server(&self, now: MonoTime) -> Vec<u8> {
        let report =
            ServerReport { version: VERSION, server: self.settings.server.get(), now_ms: self.wall_ms(now) };
        serde_json::to_vec(&report).expect("reports always serialize")
    }

    /// Returns as many session ids as fit in a response: live sessions in id order, then ended ones, newest first.
    pub(crate) fn names(&self, state: &State) -> Vec<String> {
        let records = self.records.lock();
        let live = state.sessions().map(|(session, _)| session);
        let ended = records.past.oldest_first(&records.ended).into_iter().rev();
        // Reserve space for the most recently ended sessions, which are queried most often.
        live.take(MAX_NAMES - MAX_ENDED).chain(ended).take(MAX_NAMES).map(|id| id.to_string()).collect()
    }

    /// Returns one page of session summaries as JSON.
    pub(crate) fn list(&self, part: Part, state: &State, now: MonoTime) -> Vec<u8> {
        let records = self.records.lock();
        let mut past = records.past.oldest_first(&records.ended);
        let past_len = past.len();
        let live_from = match part {
            Part::First => Some(SessionId(i64::MIN)),
            Part::Live(first) => {
                past.clear();
                Some(first)
            }
            Part::Ended(newest) => {
                // If this session was evicted, so were all earlier ones.
                past.truncate(past.iter().position(|&id| id == newest).map_or(0, |at| at + 1));
                None
            }
        };
        let mut share = 1;
        loop {
            let mut live = live_from.into_iter().flat_map(|first| state.sessions_from(first));
            let listed = live.by_ref().take((MAX_LIVE / share).max(1));
            let mut sessions: Vec<_> = listed.map(|(id, row)| records.listed_live(id, row, state)).collect();
            let (more, newest) = past.split_at(past.len().saturating_sub((MAX_ENDED / share).max(1)));
            sessions
                .extend(newest.iter().rev().map(|&id| records.listed_ended(id, &records.ended[&id], state)));
            let next_live = live.next().map(|(id, _)| format!("live/{id}"));
            let next_ended = more.last().map(|id| format!("ended/{id}"));
            let report = ListReport {
                version: VERSION,
                server: self.settings.server.get(),
                now_ms: self.wall_ms(now),
                left_out: state.sessions().len() + past_len - sessions.len(),
                sessions,
                next: next_live.into_iter().chain(next_ended).collect(),
            };
            let bytes = serde_json::to_vec(&report).expect("reports always serialize");
            // Addresses and identities may be long.
            if bytes.len() <= MAX_BYTES {
                return bytes;
            }
            share *= 2;
        }
    }
}

impl Records {
    fn listed_live(&self, session: SessionId, row: &Session, state: &State) -> ListedSession<'_> {
        let history = self.histories.get(&session).map_or(&[][..], |history| &history.0);
        // A connection from before the session moved to another server does not count.
        let newest = history.last().filter(|connection| connection.generation == row.generation.0 as u32);
        ListedSession {
            session: session.to_string(),
            state: "live",
            owner: id_of(state, row.server),
            timeout_ms: row.timeout_ms,
            peer: newest.map(|connection| connection.peer().to_string()),
            identities: newest.and_then(|connection| self.names.text(connection.identity)),
            opened_ms: history.first().filter(|first| first.generation == 1).map(|first| first.opened_ms),
            cause: None,
            ended_ms: None,
            ephemerals: clamp(state.ephemeral_count_of(session) as u64),
        }
    }

    fn listed_ended(&self, session: SessionId, ended: &Ended, state: &State) -> ListedSession<'_> {
        let newest = ended.history.0.last();
        ListedSession {
            session: session.to_string(),
            state: "ended",
            owner: id_of(state, ended.owner),
            timeout_ms: ended.timeout_ms,
            peer: newest.map(|connection| connection.peer().to_string()),
            identities: newest.and_then(|connection| self.names.text(connection.identity)),
            opened_ms: ended
                .history
                .0
                .first()
                .filter(|first| first.generation == 1)
                .map(|first| first.opened_ms),
            cause: Some(cause_name(ended.cause)),
            ended_ms: Some(ended.at_ms),
            ephemerals: ended.ephemerals,
        }
    }
}

impl Ended {
    fn report(&self) -> EndReport<'_> {
        // The silence matters only for expired sessions.
        let expired = self.cause == Some(EndCause::Expired);
        EndReport {
            cause: cause_name(self.cause),
            at_ms: self.at_ms,
            zxid: self.cause.map(|_| self.zxid.to_string()),
            last_heard_ms: expired.then_some(self.last_heard_ms),
            silent_ms: expired.then(|| self.at_ms.saturating_sub(self.last_heard_ms)),
            stalled_ms: self.stalled_ms.filter(|_| expired),
            ephemerals: self.ephemerals,
            ephemeral_paths: &self.paths,
            came_back: self.asked_again.map(|(first_ms, times)| LateReconnects { first_ms, times }),
        }
    }
}

fn cause_name(cause: Option<EndCause>) -> &'static str {
    match cause {
        Some(EndCause::Closed) => "closed",
        Some(EndCause::Expired) => "expired",
        Some(EndCause::Killed) => "killed",
        Some(EndCause::Replaced) => "replaced",
        None => "unknown",
    }
}

impl Connection {
    fn report<'n>(&self, names: &'n IdentityTable) -> ConnectionReport<'n> {
        let end = self.end_name();
        let late = LateHeartbeats {
            times: self.gaps,
            longest_ms: self.longest_gap_ms,
            longest_until_ms: self.opened_ms + 10 * i64::from(self.gap_over_cs),
        };
        ConnectionReport {
            attach: self.generation,
            peer: self.peer().to_string(),
            identities: names.text(self.identity),
            timeout_ms: self.timeout_ms,
            opened_ms: self.opened_ms,
            heard_ms: end.is_none().then_some(self.closed_ms),
            closed_ms: end.map(|_| self.closed_ms),
            end,
            silent_ms: end.map(|_| self.silent_ms),
            late_heartbeats: (self.gaps > 0).then_some(late),
            oversized: self.oversized,
            throttled: self.throttled,
        }
    }
}
