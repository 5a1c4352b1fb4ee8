//! Asks the other members whether they would link with this server, and answers that question.

use std::collections::BTreeMap;

use ostler_diagnosis::health::reason::Reason;
use ostler_engine::AuthSettings;
use ostler_platform::tls::Audience;
use ostler_tls::Stores;
use serde::{Deserialize, Serialize};

use super::agreement::Settings;
use super::handshake::Party;
use crate::handle::ServerHandle;
use crate::peer_query::{Failure, Offer, PeerQuery, Question, others, query_each};

/// Several packets of the largest common MTU. Heartbeats are too short to show a path that drops such packets.
const PROBE_BYTES: usize = 20_000;

#[derive(Deserialize, Serialize)]
pub(crate) struct Answer {
    current: Judgement,
    /// By the stores on the disk, if they are not in use yet.
    pending: Option<Judgement>,
    settings: Settings,
    padding: String,
}

#[derive(Deserialize, Serialize)]
struct Judgement {
    offer: Offer,
    refusal: Option<Reason>,
}

pub(super) fn answer(question: Question, server: &ServerHandle, auth: &AuthSettings) -> Answer {
    let running = Party::running(server);
    let judge = |party: &Party| Judgement {
        offer: party.offer(),
        refusal: party.refusal(
            server.server_id(),
            question.server,
            &question.offer,
            &hosts_of(server, question.server),
        ),
    };
    let pending = server.metrics.certificates().get(Audience::Servers).and_then(|keys| keys.pending());
    Answer {
        current: judge(&running),
        pending: pending.map(|set| judge(&running.with_stores(&set.stores))),
        settings: Settings::own(server, auth, &running),
        padding: question.padding,
    }
}

/// The answers to one question. Their refusals include this server's own.
pub(super) struct Round {
    answers: BTreeMap<i64, Answer>,
    pub(super) unreachable: Vec<i64>,
    /// Whether all other members have answered. Releases before 0.6.0 cannot.
    is_complete: bool,
    /// The refusal that is assumed for a linked member without an answer.
    assumed: Option<Reason>,
}

impl Round {
    pub(super) fn ask(server: &ServerHandle, party: &Party, probes_links: bool) -> Round {
        let own = server.server_id();
        let question = Question {
            server: own,
            offer: party.offer(),
            padding: " ".repeat(if probes_links { PROBE_BYTES } else { 0 }),
        };
        let mut round =
            Round { answers: BTreeMap::new(), unreachable: Vec::new(), is_complete: true, assumed: None };
        for (other, reply) in
            query_each::<Answer>(server, &others(server), &PeerQuery::Compare(Box::new(question)))
        {
            round.is_complete &= reply.is_ok();
            match reply {
                Ok(mut answer) => {
                    for Judgement { offer, refusal } in answer.pending.iter_mut().chain([&mut answer.current])
                    {
                        *refusal = refusal
                            .take()
                            .or_else(|| party.refusal(own, other, offer, &hosts_of(server, other)));
                    }
                    round.answers.insert(other, answer);
                }
                Err(Failure::Unsupported | Failure::NoMemory) => {}
                Err(Failure::Stopping | Failure::Ask(_)) => round.unreachable.push(other),
            }
        }
        let linked = server.peers().map(|peers| peers.connected()).unwrap_or_default();
        let is_unknown = |id: &i64| {
            round.answers.is_empty() || !round.answers.contains_key(id) && !round.unreachable.contains(id)
        };
        if let Some(other) = linked.iter().map(|id| id.get()).find(is_unknown).filter(|_| !round.is_complete)
        {
            round.assumed = party.conflict_with_twin(&Party::running(server), own, other, &own_hosts(server));
        }
        round
    }

    /// Returns the first reason why a link would fail now. If a member has not answered, a `regression` of the stores counts too.
    pub(super) fn conflict(&self, regression: impl FnOnce() -> Option<Reason>) -> Option<Reason> {
        let refusal = self.answers.values().find_map(|answer| answer.current.refusal.clone());
        refusal.or(self.assumed.clone()).or_else(|| if self.is_complete { None } else { regression() })
    }

    /// Returns the settings of this server and of those that have answered.
    pub(super) fn settings(self, server: &ServerHandle, auth: &AuthSettings) -> BTreeMap<i64, Settings> {
        let mut all: BTreeMap<_, _> =
            self.answers.into_iter().map(|(id, answer)| (id, answer.settings)).collect();
        if !all.is_empty() {
            all.insert(server.server_id(), Settings::own(server, auth, &Party::running(server)));
        }
        all
    }
}

/// Returns the reason to keep the `old` stores: a member that can link with those, but not with the `new` ones.
///
/// A member's pending stores count too. Otherwise servers that all get a new authority at once would wait for each other.
pub(super) fn refusal(server: &ServerHandle, new: &Stores, old: &Stores) -> Option<Reason> {
    let running = Party::running(server);
    let mut round = Round::ask(server, &running.with_stores(new), false);
    round.answers.retain(|_, Answer { current, pending, .. }| {
        current.refusal.is_some()
            && pending.as_ref().is_none_or(|it| it.refusal.is_some())
            && !new.revokes(&current.offer.chain())
    });
    if !round.answers.is_empty() {
        let before = Round::ask(server, &running, false);
        round
            .answers
            .retain(|id, _| before.answers.get(id).is_none_or(|answer| answer.current.refusal.is_none()));
    }
    round.conflict(|| Audience::Servers.regression(new, old, &own_hosts(server)).map(Reason::parse))
}

pub(super) fn own_hosts(server: &ServerHandle) -> Vec<String> {
    hosts_of(server, server.server_id())
}

/// Returns the hosts of a server in the membership and in the configuration.
fn hosts_of(server: &ServerHandle, id: i64) -> Vec<String> {
    let membership = server.state.membership();
    let stored = membership.by_id(&membership.members).into_iter().map(|(id, member)| (id, &member.spec));
    let configured =
        server.config.ensemble.iter().flat_map(|ensemble| &ensemble.servers).map(|(id, line)| (*id, line));
    let lines = stored.chain(configured).filter(|(known, line)| known.get() == id && !line.has_wildcard());
    let hosts = lines.flat_map(|(_, line)| &line.addresses).map(|address| address.host.clone());
    Vec::from_iter(std::collections::BTreeSet::from_iter(hosts))
}
