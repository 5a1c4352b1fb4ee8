//! The recorder's reports, as JSON (protocol, "Session records"). Fields are only added; a change of meaning is a
//! new version.

use std::sync::atomic::Ordering;

use ostler_tree::{EndCause, Session, State};
use ostler_types::time::MonoTime;
use ostler_types::{SessionId, Slot};
use ostler_wire::proxy::MoveReason;
use serde::Serialize;

use super::connection::{Connection, end_name};
use super::ended::Ended;
use super::identities::IdentityTable;
use super::notes::{LargePacket, Notes, Series, Slowed};
use super::{Recorder, Records, Stall, clamp};

/// Version of the documents.
pub(super) const VERSION: u32 = 1;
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
    #[serde(skip_serializing_if = "Option::is_none")]
    notes: Option<NotesReport<'a>>,
}

#[derive(Serialize)]
struct NotesReport<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    requested_timeout_ms: Option<u32>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    xids_exhausted: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    displaced: Option<SeriesReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    oversized_request: Option<PacketReport<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rejected_reply: Option<PacketReport<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rejections: Option<SeriesReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    slowed: Option<&'a Slowed>,
}

#[derive(Serialize)]
struct SeriesReport {
    times: u32,
    first_ms: i64,
    until_ms: i64,
}

#[derive(Serialize)]
struct PacketReport<'a> {
    operation: &'static str,
    #[serde(skip_serializing_if = "str::is_empty")]
    path: &'a str,
    bytes: u32,
    at_ms: i64,
}

#[derive(Serialize)]
struct EvidenceReport {
    finding: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    end: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    requested_timeout_ms: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stalled_ms: Option<u32>,
}

#[derive(Serialize)]
struct ParentReport<'a> {
    path: &'a str,
    deleted: u32,
    children: u32,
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
    #[serde(skip_serializing_if = "Vec::is_empty")]
    parents: Vec<ParentReport<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    peer: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    evidence: Option<EvidenceReport>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_clickhouse: bool,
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
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_proxied: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    move_reason: Option<&'static str>,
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
    finding: &'static str,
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
pub enum Part {
    /// The live sessions with the smallest ids, and the ones that ended last.
    First,
    /// Live sessions, starting at this id.
    Live(SessionId),
    /// This ended session and earlier ones.
    Ended(SessionId),
}

impl Part {
    /// Parses a page name from [`ListReport::next`].
    pub fn parse(name: &str) -> Option<Part> {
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
    /// The client's address, if it is or was connected to this server, or if the log carries it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<String>,
    /// The client's identities without credentials, if it is or was connected to this server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identities: Option<&'a str>,
    /// Whether the client uses `ostler proxy`, if it is or was connected to this server.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_proxied: bool,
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
    /// Recent trouble of a live session on this server: `reply_too_large`, `contested`, `oversized_request` or `slowed`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trouble: Option<&'static str>,
    /// Number of watched paths, if the client is connected to this server and has any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub watches: Option<u32>,
    /// Estimated number of those that do not exist, if there are many watches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub absent_watches: Option<u32>,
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
            notes: records.notes.get(&session).map(Notes::report),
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
        let now_ms = self.wall_ms(MonoTime(self.observed.load(Ordering::Relaxed)));
        let mut live = state.sessions_from(first);
        live.by_ref().take(limit).for_each(|(id, row)| visit(records.listed_live(id, row, state, now_ms)));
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

    /// Returns the ended sessions, newest first, that deleted the ephemeral at `path` or one below it (`true`), or that may have
    /// deleted it among more ephemerals than were recorded by name (`false`).
    pub fn ended_with_path(&self, path: &str) -> Vec<(SessionId, bool)> {
        let records = self.records.lock();
        let mut found: Vec<_> = records
            .ended
            .iter()
            .filter_map(|(&id, ended)| Some((ended.at_ms, id, ended.deleted(path)?)))
            .collect();
        found.sort_unstable();
        found.into_iter().rev().map(|(_, id, is_certain)| (id, is_certain)).collect()
    }

    /// Returns this server's id and time as JSON.
    pub fn describe_server(&self, now: MonoTime) -> Vec<u8> {
        let report =
            ServerReport { version: VERSION, server: self.settings.server.get(), now_ms: self.wall_ms(now) };
        serde_json::to_vec(&report).expect("reports always serialize")
    }

    /// Returns as many session ids as fit in a response: live sessions in id order, then ended ones, newest first.
    pub fn names(&self, state: &State) -> Vec<String> {
        let records = self.records.lock();
        let live = state.sessions().map(|(session, _)| session);
        let ended = records.past.oldest_first(&records.ended).into_iter().rev();
        // Reserve space for the most recently ended sessions, which are queried most often.
        live.take(MAX_NAMES - MAX_ENDED).chain(ended).take(MAX_NAMES).map(|id| id.to_string()).collect()
    }

    /// Returns one page of session summaries as JSON.
    pub fn list(&self, part: Part, state: &State, now: MonoTime) -> Vec<u8> {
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
            let mut sessions: Vec<_> =
                listed.map(|(id, row)| records.listed_live(id, row, state, self.wall_ms(now))).collect();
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
    fn listed_live(
        &self,
        session: SessionId,
        row: &Session,
        state: &State,
        now_ms: i64,
    ) -> ListedSession<'_> {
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
            is_proxied: newest.is_some_and(|connection| connection.marks.client().is_proxied()),
            opened_ms: history.first().filter(|first| first.generation == 1).map(|first| first.opened_ms),
            cause: None,
            ended_ms: None,
            ephemerals: clamp(state.ephemeral_count_of(session) as u64),
            watches: self.watching.get(&session).map(|(paths, _)| *paths),
            absent_watches: self.watching.get(&session).and_then(|(_, absent)| *absent),
            trouble: self.notes.get(&session).and_then(|notes| notes.incidents.as_ref()?.trouble(now_ms)),
        }
    }

    fn listed_ended(&self, session: SessionId, ended: &Ended, state: &State) -> ListedSession<'_> {
        let newest = ended.history.0.last();
        ListedSession {
            session: session.to_string(),
            state: "ended",
            owner: id_of(state, ended.owner),
            timeout_ms: ended.timeout_ms,
            peer: ended.peer().or(newest.map(Connection::peer)).map(|peer| peer.to_string()),
            identities: newest.and_then(|connection| self.names.text(connection.identity)),
            is_proxied: newest.is_some_and(|connection| connection.marks.client().is_proxied()),
            opened_ms: ended
                .history
                .0
                .first()
                .filter(|first| first.generation == 1)
                .map(|first| first.opened_ms),
            cause: Some(cause_name(ended.cause)),
            ended_ms: Some(ended.at_ms),
            ephemerals: ended.ephemerals,
            trouble: None,
            watches: None,
            absent_watches: None,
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
            parents: self
                .parents
                .iter()
                .map(|parent| ParentReport {
                    path: &parent.path,
                    deleted: parent.deleted,
                    children: parent.children,
                })
                .collect(),
            peer: self.peer().map(|peer| peer.to_string()),
            is_clickhouse: self.is_clickhouse,
            evidence: self.evidence.as_ref().map(|evidence| EvidenceReport {
                finding: evidence.finding.name(),
                end: end_name(evidence.end),
                requested_timeout_ms: nonzero(evidence.requested_ms),
                stalled_ms: nonzero(evidence.stalled_ms),
            }),
        }
    }
}

impl Notes {
    fn report(&self) -> NotesReport<'_> {
        let incidents = self.incidents.as_deref();
        let rejected = incidents.and_then(|incidents| incidents.rejected.as_ref());
        let oversized = incidents.and_then(|incidents| incidents.oversized.as_ref());
        NotesReport {
            requested_timeout_ms: nonzero(self.requested_ms),
            xids_exhausted: self.are_xids_exhausted,
            displaced: incidents.and_then(|incidents| incidents.displaced.report()),
            oversized_request: oversized.map(|(request, at_ms)| request.report(*at_ms)),
            rejected_reply: rejected.map(|(reply, series)| reply.report(series.last_ms)),
            rejections: rejected.and_then(|(_, series)| series.report()),
            slowed: incidents.and_then(|incidents| incidents.slowed.as_ref()),
        }
    }
}

impl Series {
    fn report(self) -> Option<SeriesReport> {
        (self.times > 0).then_some(SeriesReport {
            times: self.times,
            first_ms: self.first_ms,
            until_ms: self.last_ms,
        })
    }
}

impl LargePacket {
    fn report(&self, at_ms: i64) -> PacketReport<'_> {
        PacketReport { operation: self.operation(), path: &self.path, bytes: self.bytes, at_ms }
    }
}

fn nonzero(value: u32) -> Option<u32> {
    (value > 0).then_some(value)
}

pub(crate) fn cause_name(cause: Option<EndCause>) -> &'static str {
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
            is_proxied: self.marks.client().is_proxied(),
            move_reason: self.marks.client().moved().map(MoveReason::name),
            timeout_ms: self.timeout_ms,
            opened_ms: self.opened_ms,
            heard_ms: end.is_none().then_some(self.closed_ms),
            closed_ms: end.map(|_| self.closed_ms),
            end,
            silent_ms: end.map(|_| self.silent_ms),
            late_heartbeats: (self.gaps > 0).then_some(late),
            finding: self.marks.finding().name(),
            oversized: self.oversized,
            throttled: self.throttled,
        }
    }
}
