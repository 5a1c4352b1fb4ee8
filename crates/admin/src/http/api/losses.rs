//! `/api/v1/losses`: sessions that ended without being closed, with their times, causes and mass-loss events.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;

use ostler_diagnosis::events::LossEvent;
use ostler_diagnosis::{Cause, Loss};
use ostler_platform::clock;
use ostler_types::SessionId;
use serde::Serialize;

use super::error::{ApiError, Result};
use super::{ApiResponse, Call, sessions};
use crate::history::exchange::synchronize;
use crate::http::Context;
use crate::peer_query::{NoAnswer, PeerQuery, Replies, query_all};

/// Default length of the time range.
pub(super) const DAY_MS: i64 = 24 * 3_600_000;
/// Maximum number of points in the timeline.
const MAX_POINTS: i64 = 288;
/// Available bucket widths: 1, 5, 10 and 30 minutes, 1 and 6 hours, and a day.
const STEPS_MS: [i64; 7] = [60_000, 300_000, 600_000, 1_800_000, 3_600_000, 21_600_000, 86_400_000];
/// Maximum number of mass-loss events in a response.
const MAX_EVENTS: usize = 50;

/// Returns the losses in this server's session records. The journal cannot replace them: it has only the totals of
/// groups, which may span several points of the timeline.
pub(super) fn own(context: &Context) -> (i64, Vec<Loss>) {
    let [_, lost] = context.server.recorder.ended_ids();
    (context.server.server_id(), lost.into_iter().filter_map(|session| loss(session, context)).collect())
}

fn loss(session: SessionId, context: &Context) -> Option<Loss> {
    let (life, cause) = sessions::cause(session, context.server.session_record(session)?.record)?;
    let end = life.end.as_ref()?;
    let peer = life.connections.last().and_then(|last| last.peer.parse::<SocketAddr>().ok());
    Some(Loss {
        session: life.session.clone(),
        at_ms: end.at_ms,
        cause,
        server: life.owner,
        address: peer.map(|peer| peer.ip()),
        ephemerals: end.ephemerals,
        has_returned: end.came_back.is_some(),
    })
}

/// The losses reported by all servers, deduplicated.
pub(super) struct EnsembleLosses {
    /// Sorted by time, oldest first.
    losses: Vec<Loss>,
    no_answer: Vec<NoAnswer>,
}

impl EnsembleLosses {
    pub(super) fn gather(context: &Context) -> EnsembleLosses {
        let Replies { answers, no_answer } = query_all(&context.server, &PeerQuery::Losses, own(context));
        // Afterwards, so that the groups contain all of these losses.
        synchronize(&context.history);
        EnsembleLosses { losses: merge(answers), no_answer }
    }

    /// Returns the losses in the inclusive time range.
    pub(super) fn between(&self, from_ms: i64, until_ms: i64) -> &[Loss] {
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

#[derive(Serialize)]
struct Timeline<'a> {
    from_ms: i64,
    until_ms: i64,
    every_ms: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    known_since_ms: Option<i64>,
    total: usize,
    points: Vec<Point>,
    events: Vec<LossEvent>,
    no_answer: &'a [NoAnswer],
}

#[derive(Debug, PartialEq, Serialize)]
struct Point {
    at_ms: i64,
    causes: BTreeMap<Cause, usize>,
}

fn points(losses: &[Loss], every_ms: i64) -> Vec<Point> {
    let mut points: BTreeMap<i64, BTreeMap<Cause, usize>> = BTreeMap::new();
    for loss in losses {
        let at_ms = loss.at_ms - loss.at_ms.rem_euclid(every_ms);
        *points.entry(at_ms).or_default().entry(loss.cause).or_default() += 1;
    }
    points.into_iter().map(|(at_ms, causes)| Point { at_ms, causes }).collect()
}

pub(super) fn get(call: &Call, context: &Context) -> Result<ApiResponse> {
    let mut query = call.query();
    let now_ms = clock::wall_ms();
    let until_ms = query.number("until_ms")?.unwrap_or(now_ms);
    let from_ms = query.number("from_ms")?.unwrap_or(until_ms.saturating_sub(DAY_MS));
    query.finish()?;
    if from_ms >= until_ms {
        return Err(ApiError::bad_request("from_ms must be before until_ms"));
    }
    let all = context.api.losses.get(|| EnsembleLosses::gather(context));
    let losses = all.between(from_ms, until_ms);
    let length = until_ms.saturating_sub(from_ms) / MAX_POINTS;
    let every_ms = STEPS_MS.into_iter().find(|&step| step >= length).unwrap_or(STEPS_MS[6]);
    let is_shown = |event: &LossEvent| {
        event.is_mass_loss() && event.group.from_ms <= until_ms && event.group.until_ms >= from_ms
    };
    let mut events: Vec<LossEvent> = context.history.journal.lock().losses().filter(is_shown).collect();
    events.sort_by_key(|event| std::cmp::Reverse(event.group.sessions));
    events.truncate(MAX_EVENTS);
    events.sort_by_key(|event| std::cmp::Reverse(event.group.until_ms));
    let kept_ms = context.server.config.sessions.records.ended_for.as_millis() as i64;
    let is_full = all.losses.len() >= context.server.config.sessions.records.ended / 2;
    let oldest_ms = all.losses.first().filter(|_| is_full).map(|loss| loss.at_ms);
    ApiResponse::json(&Timeline {
        from_ms,
        until_ms,
        every_ms,
        known_since_ms: Some(oldest_ms.unwrap_or(now_ms - kept_ms).max(now_ms - kept_ms)),
        total: losses.len(),
        points: points(losses, every_ms),
        events,
        no_answer: &all.no_answer,
    })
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
