//! The sessions that ended without being closed, merged from the records of all servers.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;

use ostler_diagnosis::{Cause, Life, Loss, diagnose};
use ostler_types::SessionId;
use serde::Serialize;

use crate::handle::ServerHandle;
use crate::history::History;
use crate::history::exchange::synchronize;
use crate::peer_query::{NoAnswer, PeerQuery, Replies, query_all};

/// Returns the losses in this server's session records. The journal cannot replace them: it has only the totals of
/// groups, which may span several points of the timeline.
pub(crate) fn own(server: &ServerHandle) -> (i64, Vec<Loss>) {
    let [_, lost] = server.recorder.ended_ids();
    (server.server_id(), lost.into_iter().filter_map(|session| loss(session, server)).collect())
}

fn loss(session: SessionId, server: &ServerHandle) -> Option<Loss> {
    let life = Life::of(session.to_string(), vec![server.session_record(session)?.record])?;
    let end = life.end.as_ref()?;
    let peer = life.connections.last().and_then(|last| last.peer.parse::<SocketAddr>().ok());
    Some(Loss {
        session: life.session.clone(),
        at_ms: end.at_ms,
        cause: diagnose(&life).cause,
        server: life.owner,
        address: peer.map(|peer| peer.ip()),
        ephemerals: end.ephemerals,
        has_returned: end.came_back.is_some(),
    })
}

/// The losses reported by all servers, deduplicated.
pub(crate) struct EnsembleLosses {
    /// Sorted by time, oldest first.
    pub(crate) losses: Vec<Loss>,
    pub(crate) no_answer: Vec<NoAnswer>,
}

impl EnsembleLosses {
    pub(crate) fn gather(server: &ServerHandle, history: &History) -> EnsembleLosses {
        let Replies { answers, no_answer } = query_all(server, &PeerQuery::Losses, own(server));
        // Afterwards, so that the groups contain all of these losses.
        synchronize(history);
        EnsembleLosses { losses: merge(answers), no_answer }
    }

    /// Returns the losses in the inclusive time range.
    pub(crate) fn between(&self, from_ms: i64, until_ms: i64) -> &[Loss] {
        let begin = self.losses.partition_point(|loss| loss.at_ms < from_ms);
        let end = self.losses.partition_point(|loss| loss.at_ms <= until_ms);
        &self.losses[begin..end]
    }
}

/// Deduplicates losses. A record with a cause wins, and among those the owning server's, because with older releases only
/// that one shows how the connection ended. The client may have reconnected to any server.
fn merge(answers: Vec<(i64, Vec<Loss>)>) -> Vec<Loss> {
    let mut merged: HashMap<String, ((bool, bool), Loss)> = HashMap::new();
    for (server, losses) in answers {
        for loss in losses {
            let rank = (loss.cause != Cause::Unknown, loss.server == server);
            match merged.get_mut(&loss.session) {
                Some((known_rank, known)) => {
                    let has_returned = known.has_returned || loss.has_returned;
                    if rank > *known_rank {
                        (*known_rank, *known) = (rank, loss);
                    }
                    known.has_returned = has_returned;
                }
                None => {
                    merged.insert(loss.session.clone(), (rank, loss));
                }
            }
        }
    }
    let mut losses: Vec<Loss> = merged.into_values().map(|(_, loss)| loss).collect();
    losses.sort_by(|one, other| (one.at_ms, &one.session).cmp(&(other.at_ms, &other.session)));
    losses
}

#[derive(Debug, PartialEq, Serialize)]
pub(crate) struct Point {
    at_ms: i64,
    causes: BTreeMap<Cause, usize>,
}

pub(crate) fn points(losses: &[Loss], every_ms: i64) -> Vec<Point> {
    let mut points: BTreeMap<i64, BTreeMap<Cause, usize>> = BTreeMap::new();
    for loss in losses {
        let at_ms = loss.at_ms - loss.at_ms.rem_euclid(every_ms);
        *points.entry(at_ms).or_default().entry(loss.cause).or_default() += 1;
    }
    points.into_iter().map(|(at_ms, causes)| Point { at_ms, causes }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn loss(session: &str, server: i64, at_ms: i64, cause: Cause, has_returned: bool) -> Loss {
        Loss { session: session.into(), at_ms, cause, server, address: None, ephemerals: 0, has_returned }
    }

    #[test]
    fn the_owning_server_determines_the_cause() {
        let silent = loss("0x1", 2, 5, Cause::ClientSilent, false);
        let stopped = loss("0x1", 2, 5, Cause::ServerStopped, true);
        let other = loss("0x2", 3, 1, Cause::Unknown, false);
        let expected = vec![other.clone(), Loss { has_returned: true, ..silent.clone() }];
        let answers = [(1, vec![stopped, other]), (2, vec![silent])];
        assert_eq!(merge(answers.to_vec()), expected);
        assert_eq!(merge(answers.into_iter().rev().collect()), expected);
    }

    #[test]
    fn any_cause_wins_over_unknown() {
        let (unknown, gone) =
            (loss("0x1", 2, 5, Cause::Unknown, false), loss("0x1", 2, 5, Cause::ClientGone, false));
        assert_eq!(merge(vec![(1, vec![gone.clone()]), (2, vec![unknown])]), [gone]);
    }

    #[test]
    fn points_count_causes() {
        let losses = [(61_000, Cause::ClientGone), (119_999, Cause::ClientGone), (119_999, Cause::Unknown)];
        let losses = losses.map(|(at_ms, cause)| loss("", 1, at_ms, cause, false));
        let causes = BTreeMap::from([(Cause::ClientGone, 2), (Cause::Unknown, 1)]);
        assert_eq!(points(&losses, 60_000), [Point { at_ms: 60_000, causes }]);
    }
}
