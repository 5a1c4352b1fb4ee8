//! Merges the session lists of all servers. They are read in the order of ids, in parts that fit into memory.

use std::collections::HashSet;

use ostler_diagnosis::{Finding, FindingsBuilder, Listed, State, merge};
use ostler_engine::parse_session;
use ostler_platform::clock;
use ostler_runtime::limits::memory::Purpose;
use ostler_types::SessionId;
use serde::{Deserialize, Serialize};

use crate::demand::{Demand, RECORD_BYTES};
use crate::handle::ServerHandle;
use crate::peer_query::{NoAnswer, PeerQuery, others, query_each};
use crate::state_reader::QueryError;

/// Number of sessions visited per lock acquisition.
const SESSIONS_PER_LOCK: usize = 250;
/// Memory that the findings need for most sessions: a time, in a list that grows.
const FINDING_BYTES: u64 = 16;

/// The merged session lists of all servers.
pub(crate) struct EnsembleSessions {
    pub(crate) now_ms: i64,
    /// Kept only if memory is ample.
    sessions: Option<Vec<Listed>>,
    /// Ended sessions with ephemerals that only other servers have recorded, newest first.
    pub(crate) ended_elsewhere: Vec<String>,
    pub(crate) findings: Vec<Finding>,
    no_answer: Vec<NoAnswer>,
}

/// One server's sessions in a range of ids.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct ServerSessions {
    pub(crate) sessions: Vec<Listed>,
    /// The first id after the range, unless the list ends here.
    next: Option<i64>,
}

impl EnsembleSessions {
    pub(crate) fn gather(server: &ServerHandle) -> Result<EnsembleSessions, QueryError> {
        let permit = server.permit();
        let for_list = server.resources.memory().permit(Purpose::Background);
        let mut sessions = for_list.take(server.bytes_of(Demand::OwnRecords)).is_ok().then(Vec::new);
        let (mut findings, mut elsewhere) = (FindingsBuilder::default(), Vec::new());
        let no_answer = scan(server, |listed, has_deleted_here| {
            permit.take(if listed.trouble.is_some() { RECORD_BYTES } else { FINDING_BYTES })?;
            findings.add(&listed);
            if has_deleted(&listed) && !has_deleted_here {
                elsewhere.push((listed.ended_ms, listed.session.clone()));
            }
            // Other servers may have more records than this one.
            sessions.take_if(|_| for_list.take(RECORD_BYTES).is_err());
            if let Some(sessions) = &mut sessions {
                sessions.push(listed);
            }
            Ok(())
        })?;
        elsewhere.sort_unstable();
        let ended_elsewhere = elsewhere.into_iter().rev().map(|(_, session)| session).collect();
        let now_ms = clock::wall_ms();
        Ok(EnsembleSessions {
            now_ms,
            sessions,
            ended_elsewhere,
            findings: findings.finish(now_ms),
            no_answer,
        })
    }

    /// Visits each session once, and returns the servers that did not answer. Asks all servers again if the list was not kept.
    pub(crate) fn for_each(
        &self,
        server: &ServerHandle,
        mut visit: impl FnMut(&Listed) -> Result<(), QueryError>,
    ) -> Result<Vec<NoAnswer>, QueryError> {
        match &self.sessions {
            Some(sessions) => sessions.iter().try_for_each(visit).map(|()| self.no_answer.clone()),
            None => scan(server, |listed, _| visit(&listed)),
        }
    }
}

impl ServerSessions {
    /// Returns about `limit` sessions, starting at the id `first`. One that ends meanwhile may be listed twice.
    pub(crate) fn gather(
        first: i64,
        limit: usize,
        server: &ServerHandle,
    ) -> Result<ServerSessions, QueryError> {
        let (recorder, state) = (&server.recorder, &server.state);
        let mut sessions = Vec::new();
        let mut next = Some(SessionId(first));
        while let Some(from) = next.filter(|_| sessions.len() < limit) {
            let count = SESSIONS_PER_LOCK.min(limit - sessions.len());
            next = recorder.live(&*state.read()?, from, count, |listed| sessions.push(listed));
        }
        let mut ended: Vec<SessionId> =
            recorder.ended_ids().into_iter().flatten().filter(|id| id.0 >= first).collect();
        let ids = sessions.iter().map(id_of).chain(ended.iter().chain(&next).map(|id| id.0));
        let next = nth_smallest(ids.collect(), limit);
        sessions.retain(|listed| is_before(id_of(listed), next));
        ended.retain(|id| is_before(id.0, next));
        for part in ended.chunks(SESSIONS_PER_LOCK) {
            recorder.ended_among(&*state.read()?, part, |listed| sessions.push(listed));
        }
        Ok(ServerSessions { sessions, next })
    }
}

/// Visits the merged entry of each session, and tells whether this server's own entry [`has_deleted`] ephemerals.
fn scan(
    server: &ServerHandle,
    mut visit: impl FnMut(Listed, bool) -> Result<(), QueryError>,
) -> Result<Vec<NoAnswer>, QueryError> {
    let (mut peers, mut no_answer) = (others(server), Vec::new());
    let permit = server.permit();
    // The allowance is for sessions that are opened meanwhile, or that this server has missed.
    let bytes = permit.take_up_to(server.bytes_of(Demand::AllRecords) + (1 << 20));
    let limit = ((bytes / RECORD_BYTES) as usize / (peers.len() + 1)).max(1);
    let mut next = Some(i64::MIN);
    while let Some(first) = next {
        let mut parts = vec![ServerSessions::gather(first, limit, server)?];
        let replies = query_each(server, &peers, &PeerQuery::SessionsFrom { first, limit });
        for (peer, (server, reply)) in std::mem::take(&mut peers).into_iter().zip(replies) {
            match reply {
                Ok(part) => {
                    parts.push(part);
                    peers.push(peer);
                }
                Err(failure) => no_answer.push(NoAnswer { server, error: failure.to_string() }),
            }
        }

        // Only the range that all parts cover is complete.
        next = parts.iter().filter_map(|part| part.next).filter(|&next| next > first).min();
        let is_covered = |listed: &Listed| is_before(id_of(listed), next);
        let own: HashSet<i64> =
            parts[0].sessions.iter().filter(|listed| has_deleted(listed)).map(id_of).collect();
        let covered = parts.into_iter().flat_map(|part| part.sessions).filter(is_covered);
        for listed in merge(covered) {
            let has_deleted_here = own.contains(&id_of(&listed));
            visit(listed, has_deleted_here)?;
        }
    }
    Ok(no_answer)
}

fn has_deleted(listed: &Listed) -> bool {
    listed.state == State::Ended && listed.ephemerals > Some(0)
}

fn id_of(listed: &Listed) -> i64 {
    parse_session(&listed.session).map_or(i64::MIN, |id| id.0)
}

fn is_before(id: i64, end: Option<i64>) -> bool {
    end.is_none_or(|end| id < end)
}

fn nth_smallest(mut ids: Vec<i64>, index: usize) -> Option<i64> {
    ids.sort_unstable();
    ids.dedup();
    ids.get(index).copied()
}
