//! The recorder's reports, as the types of [`ostler_diagnosis`] and as JSON (protocol, "Session records"). Fields are only
//! added; a change of meaning is a new version.

use std::ops::RangeInclusive;
use std::sync::atomic::Ordering;

use ostler_diagnosis::{
    self as diagnosis, CameBack, Circumstances, End, FullRecord, LateHeartbeats, Listed, Packet, Parent,
    Record,
};
use ostler_tree::{EndCause, Session, State};
use ostler_types::time::MonoTime;
use ostler_types::{SessionId, Slot};
use parking_lot::MutexGuard;
use serde::Serialize;

use super::connection::{Connection, end_name};
use super::ended::Ended;
use super::evidence::ProxyVerdict;
use super::identities::IdentityTable;
use super::notes::{LargePacket, Notes, Series};
use super::record_json::record_json;
use super::{Recorder, Records, SESSIONS_PER_STEP, Stall, clamp};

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
struct ServerReport {
    version: u32,
    server: i64,
    now_ms: i64,
}

#[derive(Serialize)]
struct ListReport {
    version: u32,
    server: i64,
    now_ms: i64,
    sessions: Vec<Listed>,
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

/// Returns the server id for a slot.
fn id_of(state: &State, slot: Slot) -> i64 {
    state.membership().id_of(slot).get()
}

impl Recorder {
    /// Returns the [record](Self::full_record) of a session as JSON.
    pub fn describe(&self, session: SessionId, state: &State, now: MonoTime) -> Option<Vec<u8>> {
        self.full_record(session, state, now).map(|record| record_json(session, &record))
    }

    /// Returns the record of a session, or `None` if the session is unknown.
    pub fn record(&self, session: SessionId, state: &State, now: MonoTime) -> Option<Record> {
        self.full_record(session, state, now).map(|full| full.record)
    }

    /// Returns the [record](Self::record) of a session with its circumstances.
    pub fn full_record(&self, session: SessionId, state: &State, now: MonoTime) -> Option<FullRecord> {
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
        let server = self.settings.server.get();
        let (verdicts, outage_ms) = match row {
            Some(row) => {
                let last = connections.last().filter(|last| last.generation == row.generation.0 as u32);
                let closed = last.filter(|last| last.end != 0);
                let outage_ms = closed.and_then(|last| records.outage_before(i64::MAX, last.closed_ms));
                let verdicts = last.map(|last| {
                    let proxy = records.proxies.verdict(session, last);
                    (proxy, records.hosts.answers(session, last, proxy))
                });
                (verdicts, outage_ms)
            }
            None => {
                let evidence = ended.and_then(|ended| ended.evidence.as_ref());
                let verdicts = evidence.map(|evidence| (evidence.proxy, evidence.host_answers));
                let expired = ended.filter(|ended| ended.evidence.is_some());
                (verdicts, expired.and_then(|ended| records.outage_before(ended.at_ms, ended.last_heard_ms)))
            }
        };
        let mut circumstances = Circumstances::default();
        let (proxy, host_answers) = verdicts.unwrap_or((ProxyVerdict::NotAtFault, None));
        circumstances.proxy = proxy.name().map(str::to_owned);
        circumstances.host_answers = host_answers;
        circumstances.outage_ms = outage_ms;
        circumstances.limit_reached =
            records.notes.get(&session).and_then(|notes| notes.incidents.as_ref()?.limit_reached.clone());
        circumstances.denied =
            records.notes.get(&session).and_then(|notes| notes.incidents.as_ref()?.denied.clone());
        let closed = connections.last().filter(|last| last.end != 0);
        let absence = match ended {
            Some(ended) if ended.cause == Some(EndCause::Expired) => {
                ended.peer().or(closed.map(Connection::peer)).zip(Some(ended.last_heard_ms))
            }
            Some(_) => None,
            None => closed.map(|last| (last.peer(), last.closed_ms)),
        };
        circumstances.failed_handshakes =
            absence.and_then(|(peer, from_ms)| records.failed_handshakes(peer.ip(), from_ms..=until_ms));
        if let Some(ended) = ended.filter(|ended| ended.cause == Some(EndCause::Expired)) {
            // A new leader dates the last contact at its election, which may follow the loss of the connection.
            let from_ms = ended.last_heard_ms.saturating_sub(ended.timeout_ms.into());
            circumstances
                .starved_servers
                .extend(records.starvation.overlaps(from_ms, until_ms).then_some(server));
        }
        let record = Record {
            version: VERSION,
            state: if row.is_some() { diagnosis::State::Live } else { diagnosis::State::Ended },
            server,
            up_since_ms: self.since_ms.load(Ordering::Relaxed),
            now_ms: self.wall_ms(now),
            owner: id_of(
                state,
                row.map_or_else(|| ended.map_or(Slot::NONE, |ended| ended.owner), |row| row.server),
            ),
            timeout_ms: row.map_or_else(|| ended.map_or(0, |ended| ended.timeout_ms), |row| row.timeout_ms),
            attached: row.map_or_else(|| ended.map_or(0, |ended| ended.attached), |row| row.generation.0),
            end: ended.map(|ended| ended.report()),
            connections: connections
                .iter()
                .map(|connection| connection.report(server, &records.names))
                .collect(),
            stalls: records
                .stalls
                .iter()
                .filter(is_concerned)
                .map(|&Stall { until_ms, for_ms }| diagnosis::Stall { server, until_ms, for_ms })
                .collect(),
            notes: records.notes.get(&session).map(Notes::report).unwrap_or_default(),
        };
        Some(FullRecord::new(record, circumstances))
    }

    /// Calls `visit` with up to `limit` live sessions in id order, starting at `first`. Returns the id of the next
    /// session.
    pub fn live(
        &self,
        state: &State,
        first: SessionId,
        limit: usize,
        mut visit: impl FnMut(Listed),
    ) -> Option<SessionId> {
        self.page(|records, now_ms| {
            let mut live = state.sessions_from(first);
            live.by_ref()
                .take(limit)
                .for_each(|(id, row)| visit(records.listed_live(id, row, state, now_ms)));
            live.next().map(|(id, _)| id)
        })
    }

    /// Like [`live`](Self::live), but examines only the sessions that this server has served, and visits those that it first served in
    /// `period`.
    pub fn first_served(
        &self,
        state: &State,
        (first, limit): (SessionId, usize),
        period: RangeInclusive<i64>,
        mut visit: impl FnMut(Listed),
    ) -> Option<SessionId> {
        self.page(|records, now_ms| {
            let mut served = records.histories.range(first..);
            for (&id, history) in served.by_ref().take(limit) {
                if history.0.first().is_some_and(|it| period.contains(&it.opened_ms))
                    && let Some(row) = state.session(id)
                {
                    visit(records.listed_live(id, row, state, now_ms));
                }
            }
            served.next().map(|(&id, _)| id)
        })
    }

    /// Runs one step of a listing with the records and the current time.
    fn page<T>(&self, step: impl FnOnce(&Records, i64) -> T) -> T {
        let records = self.records.lock();
        let next = step(&records, self.wall_ms(MonoTime(self.observed.load(Ordering::Relaxed))));
        // Callers repeat this step at once, and would take the lock again before a waiting thread has woken.
        MutexGuard::unlock_fair(records);
        next
    }

    /// Returns the ids of ended sessions, unordered, in two groups: those closed by their clients, and all others.
    pub fn ended_ids(&self) -> [Vec<SessionId>; 2] {
        let records = self.records.lock();
        [&records.past.closed, &records.past.others].map(|past| past.iter().copied().collect())
    }

    pub fn ended_count(&self) -> usize {
        self.records.lock().ended.len()
    }

    /// Calls `visit` with each of `sessions` that has ended and is still recorded.
    pub fn ended_among(&self, state: &State, sessions: &[SessionId], mut visit: impl FnMut(Listed)) {
        let records = self.records.lock();
        let known = sessions.iter().filter_map(|id| Some((*id, records.ended.get(id)?)));
        known.for_each(|(id, ended)| visit(records.listed_ended(id, ended, state)));
        MutexGuard::unlock_fair(records);
    }

    /// Returns the ended sessions, newest first, that deleted the ephemeral at `path` or one below it (`true`), or that may have
    /// deleted it among more ephemerals than were recorded by name (`false`).
    pub fn ended_with_path(&self, path: &str) -> Vec<(SessionId, bool)> {
        let mut found = self.select_ended(|id, ended| Some((ended.at_ms, id, ended.deleted(path)?)));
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
        let ended = self.ended_oldest_first().into_iter().rev();
        let live = state.sessions().map(|(session, _)| session);
        // Reserve space for the most recently ended sessions, which are queried most often.
        live.take(MAX_NAMES - MAX_ENDED).chain(ended).take(MAX_NAMES).map(|id| id.to_string()).collect()
    }

    pub(super) fn ended_oldest_first(&self) -> Vec<SessionId> {
        let mut dated = self.select_ended(|id, ended| Some((ended.at_ms, id)));
        dated.sort_by_key(|&(at_ms, _)| at_ms);
        dated.into_iter().map(|(_, id)| id).collect()
    }

    fn select_ended<T>(&self, select: impl Fn(SessionId, &Ended) -> Option<T>) -> Vec<T> {
        self.in_steps(self.ended_ids().concat(), |records, id| select(id, records.ended.get(&id)?))
    }

    /// Maps sessions in steps, between which the lock is released.
    fn in_steps<S, T>(
        &self,
        sessions: impl IntoIterator<Item = S>,
        select: impl Fn(&Records, S) -> Option<T>,
    ) -> Vec<T> {
        let (mut records, mut selected) = (self.records.lock(), Vec::new());
        for (number, session) in sessions.into_iter().enumerate() {
            if number.is_multiple_of(SESSIONS_PER_STEP) {
                MutexGuard::bump(&mut records);
            }
            selected.extend(select(&records, session));
        }
        selected
    }

    /// Returns one page of session summaries as JSON.
    pub fn list(&self, part: Part, state: &State, now: MonoTime) -> Vec<u8> {
        let mut past = if matches!(part, Part::Live(_)) { Vec::new() } else { self.ended_oldest_first() };
        let past_len = past.len().max(self.ended_count());
        let live_from = match part {
            Part::First => Some(SessionId(i64::MIN)),
            Part::Live(first) => Some(first),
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
            let mut sessions = self.in_steps(listed, |records, (id, row)| {
                Some(records.listed_live(id, row, state, self.wall_ms(now)))
            });
            let (more, newest) = past.split_at(past.len().saturating_sub((MAX_ENDED / share).max(1)));
            sessions.extend(self.in_steps(newest.iter().rev(), |records, id| {
                Some(records.listed_ended(*id, records.ended.get(id)?, state))
            }));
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
    fn listed_live(&self, session: SessionId, row: &Session, state: &State, now_ms: i64) -> Listed {
        let history = self.histories.get(&session).map_or(&[][..], |history| &history.0);
        // A connection from before the session moved to another server does not count.
        let newest = history.last().filter(|connection| connection.generation == row.generation.0 as u32);
        Listed {
            session: session.to_string(),
            state: diagnosis::State::Live,
            owner: id_of(state, row.server),
            timeout_ms: row.timeout_ms,
            peer: newest.map(|connection| connection.peer().to_string()),
            identities: newest.and_then(|connection| self.names.text(connection.identity)).map(str::to_owned),
            is_proxied: newest.is_some_and(|connection| connection.marks.client().is_proxied()),
            opened_ms: history.first().filter(|first| first.generation == 1).map(|first| first.opened_ms),
            cause: None,
            ended_ms: None,
            ephemerals: Some(clamp(state.ephemeral_count_of(session) as u64)),
            watches: self.watching.get(&session).map(|(paths, _)| *paths),
            absent_watches: self.watching.get(&session).and_then(|(_, absent)| *absent),
            trouble: self
                .notes
                .get(&session)
                .and_then(|notes| notes.incidents.as_ref()?.trouble(now_ms))
                .map(str::to_owned),
        }
    }

    fn listed_ended(&self, session: SessionId, ended: &Ended, state: &State) -> Listed {
        let newest = ended.history.0.last();
        Listed {
            session: session.to_string(),
            state: diagnosis::State::Ended,
            owner: id_of(state, ended.owner),
            timeout_ms: ended.timeout_ms,
            peer: ended.peer().or(newest.map(Connection::peer)).map(|peer| peer.to_string()),
            identities: newest.and_then(|connection| self.names.text(connection.identity)).map(str::to_owned),
            is_proxied: newest.is_some_and(|connection| connection.marks.client().is_proxied()),
            opened_ms: ended
                .history
                .0
                .first()
                .filter(|first| first.generation == 1)
                .map(|first| first.opened_ms),
            cause: Some(cause_name(ended.cause).to_owned()),
            ended_ms: Some(ended.at_ms),
            ephemerals: Some(ended.ephemerals),
            trouble: None,
            watches: None,
            absent_watches: None,
        }
    }
}

impl Ended {
    fn report(&self) -> End {
        // The silence matters only for expired sessions.
        let expired = self.cause == Some(EndCause::Expired);
        End {
            cause: cause_name(self.cause).to_owned(),
            at_ms: self.at_ms,
            zxid: self.cause.map(|_| self.zxid.to_string()),
            last_heard_ms: expired.then_some(self.last_heard_ms),
            silent_ms: expired.then(|| self.at_ms.saturating_sub(self.last_heard_ms)),
            stalled_ms: self.stalled_ms.filter(|_| expired),
            ephemerals: self.ephemerals,
            ephemeral_paths: self.paths.iter().map(|path| path.to_string()).collect(),
            came_back: self.asked_again.map(|(first_ms, times)| CameBack { first_ms, times }),
            parents: self
                .parents
                .iter()
                .map(|parent| Parent {
                    path: parent.path.to_string(),
                    deleted: parent.deleted,
                    children: parent.children,
                })
                .collect(),
            peer: self.peer().map(|peer| peer.to_string()),
            is_clickhouse: self.is_clickhouse,
            evidence: self.evidence.as_ref().map(|evidence| diagnosis::Evidence {
                finding: evidence.finding.name().to_owned(),
                end: end_name(evidence.end).map(str::to_owned),
                requested_timeout_ms: nonzero(evidence.requested_ms),
                stalled_ms: nonzero(evidence.stalled_ms),
            }),
        }
    }
}

impl Notes {
    fn report(&self) -> diagnosis::Notes {
        let incidents = self.incidents.as_deref();
        let rejected = incidents.and_then(|incidents| incidents.rejected.as_ref());
        let oversized = incidents.and_then(|incidents| incidents.oversized.as_ref());
        diagnosis::Notes {
            requested_timeout_ms: nonzero(self.requested_ms),
            xids_exhausted: self.are_xids_exhausted,
            displaced: incidents.and_then(|incidents| incidents.displaced.report()),
            oversized_request: oversized.map(|(request, at_ms)| request.report(*at_ms)),
            rejected_reply: rejected.map(|(reply, series)| reply.report(series.last_ms)),
            rejections: rejected.and_then(|(_, series)| series.report()),
            slowed: incidents.and_then(|incidents| incidents.slowed.clone()),
        }
    }
}

impl Series {
    fn report(self) -> Option<diagnosis::Series> {
        (self.times > 0).then_some(diagnosis::Series {
            times: self.times,
            first_ms: self.first_ms,
            until_ms: self.last_ms,
        })
    }
}

impl LargePacket {
    fn report(&self, at_ms: i64) -> Packet {
        let path = (!self.path.is_empty()).then(|| self.path.to_string());
        Packet { operation: self.operation().to_owned(), path, bytes: self.bytes, at_ms }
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
    fn report(&self, server: i64, names: &IdentityTable) -> diagnosis::Connection {
        let end = self.end_name();
        let late = LateHeartbeats {
            times: self.gaps.into(),
            longest_ms: self.longest_gap_ms,
            longest_until_ms: self.opened_ms + 10 * i64::from(self.gap_over_cs),
        };
        diagnosis::Connection {
            server,
            attach: self.generation,
            peer: self.peer().to_string(),
            identities: names.text(self.identity).map(str::to_owned),
            is_proxied: self.marks.client().is_proxied(),
            move_reason: self.marks.client().moved().map(|reason| reason.name().to_owned()),
            timeout_ms: self.timeout_ms,
            opened_ms: self.opened_ms,
            heard_ms: end.is_none().then_some(self.closed_ms),
            closed_ms: end.map(|_| self.closed_ms),
            end: end.map(str::to_owned),
            silent_ms: end.map(|_| self.silent_ms),
            late_heartbeats: (self.gaps > 0).then_some(late),
            finding: Some(self.marks.finding().name().to_owned()),
            oversized: self.oversized.into(),
            throttled: self.throttled.into(),
        }
    }
}
