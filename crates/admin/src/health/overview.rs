//! The health, members, links and totals of the ensemble, from the status of each member.

use std::collections::BTreeMap;

use ostler_analysis::limits::{self, Limit};
use ostler_diagnosis::events::Journal;
use ostler_diagnosis::health::note::{self, Kind, Note};
use ostler_diagnosis::health::reason::Reason;
use ostler_diagnosis::health::{self, Health, Name, Notes, Scope, Service};
use ostler_diagnosis::survival::{MemberReport, MemberState, Survival};
use ostler_peers::AskError;
use ostler_platform::clock;
use ostler_runtime::backups::BackupState;
use ostler_types::Zxid;
use ostler_types::member::host_port;
use parking_lot::Mutex;
use serde::Serialize;

use super::member_status::MemberStatus;
use super::notes::{MIN_LOST_SESSIONS, RECENT_MINUTES};
use super::quorum_contact::MissingVoters;
use super::unavailability::removal;
use crate::handle::ServerHandle;
use crate::metrics::rounded;
use crate::peer_query::{Failure, PeerQuery, others, query_each};

const HOUR_MS: i64 = 3_600_000;
/// The error of a member whose query timed out.
const NO_RESPONSE: &str = "no response; check for a frozen process, an overloaded machine or a network fault";

/// A member and its current state. `ostler members --json` uses the same field names.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Member {
    pub(crate) id: i64,
    role: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<String>,
    /// The host of its quorum address. A member with only a TLS port has no `address`.
    #[serde(skip_serializing_if = "Option::is_none")]
    host: Option<String>,
    #[serde(flatten)]
    state: State,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(tag = "state", rename_all = "snake_case")]
enum State {
    Serving(ServingStats),
    NotServing {
        reason: String,
        version: String,
        up_since_ms: i64,
    },
    /// Connected to a peer but did not report its status, for example because it runs an older release.
    Connected {
        reason: String,
    },
    Unreachable {
        error: String,
    },
}

#[derive(Clone, Debug, PartialEq, Serialize)]
struct ServingStats {
    mode: String,
    version: String,
    up_since_ms: i64,
    zxid: String,
    lag: i64,
    connections: u64,
    outstanding: u64,
    received_per_s: f64,
    sent_per_s: f64,
    latency_avg_ms: f64,
    latency_max_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    memory_used_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    memory_limit_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    trouble: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Link {
    from: i64,
    to: i64,
    connected: bool,
}

#[derive(Clone, Debug, Serialize)]
struct EnsembleRates {
    received_per_s: f64,
    sent_per_s: f64,
    transactions_per_s: f64,
    latency_avg_ms: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    fsync_p99_ms: Option<f64>,
}

#[derive(Clone, Debug, Serialize)]
struct Totals {
    znodes: usize,
    data_bytes: u64,
    sessions: usize,
    ephemerals: usize,
    watches: u64,
    about_to_expire: usize,
    expired_last_hour: usize,
}

/// The failure tolerance of the ensemble.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Quorum {
    voters: usize,
    needed: usize,
    counting: usize,
    tolerated_failures: usize,
}

/// The overview response. It does not depend on the caller, so it can be cached.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Overview {
    now_ms: i64,
    server: i64,
    pub(crate) health: Health,
    pub(crate) quorum: Quorum,
    #[serde(skip)]
    pub(crate) survival: Survival,
    pub(crate) members: Vec<Member>,
    #[serde(skip)]
    pub(crate) limits: Vec<(Limit, Vec<i64>)>,
    links: Vec<Link>,
    rates: EnsembleRates,
    totals: Totals,
    /// The backup state from the server that reports the most recently archived changes, among those that know the newest snapshot.
    #[serde(skip_serializing_if = "Option::is_none")]
    backup: Option<BackupState>,
    /// Replication progress of joining members, as reported by the leader.
    #[serde(skip)]
    pub(crate) progress: BTreeMap<i64, String>,
}

/// A member as listed in the configuration.
struct ConfiguredMember {
    id: i64,
    role: String,
    votes: bool,
    address: Option<String>,
    host: Option<String>,
}

fn configured(server: &ServerHandle) -> Vec<ConfiguredMember> {
    let membership = server.state.membership();
    let members = membership.by_id(&membership.members);
    let member = |(id, member): (ostler_types::ServerId, &ostler_tree::Member)| ConfiguredMember {
        id: id.get(),
        role: member.spec.role.to_string(),
        votes: member.spec.votes(),
        host: member.spec.addresses.first().map(|address| address.host.clone()),
        address: member.spec.client_endpoint().map(|(host, port)| host_port(host, port)),
    };
    let members: Vec<ConfiguredMember> = members.into_iter().map(member).collect();
    if !members.is_empty() {
        return members;
    }
    // A standalone server has no member list.
    let address = server.client_port.or(server.secure_port).map(|port| format!("localhost:{port}"));
    vec![ConfiguredMember {
        id: server.server_id(),
        role: "participant".to_owned(),
        votes: true,
        address,
        host: None,
    }]
}

impl Overview {
    pub(crate) fn gather(server: &ServerHandle, journal: &Mutex<Journal>) -> Overview {
        let (mut answers, mut errors, mut late) = (Vec::new(), BTreeMap::new(), Vec::new());
        for (id, reply) in query_each(server, &others(server), &PeerQuery::Account) {
            match reply {
                Ok(status) => answers.push(status),
                Err(Failure::Ask(AskError::Late(_))) => late.push(id),
                Err(failure) => drop(errors.insert(id, failure.to_string())),
            }
        }
        errors.extend(late.iter().map(|&id| (id, NO_RESPONSE.to_owned())));
        answers.insert(0, MemberStatus::own(server));
        disconnect_frozen(&mut answers, &late);
        let members = configured(server);
        let voters: Vec<i64> = members.iter().filter(|member| member.votes).map(|member| member.id).collect();
        answers.iter_mut().for_each(|status| status.reason = why_not_serving(status, &voters, &late));
        let statuses: BTreeMap<i64, &MemberStatus> =
            answers.iter().map(|status| (status.server, status)).collect();
        let has_link = |id: i64| answers.iter().any(|status| status.connected.contains(&id));
        let error = |id: i64| errors.get(&id).cloned().unwrap_or_else(|| "it is not connected".to_owned());
        let health_input = |&ConfiguredMember { id, votes, .. }: &ConfiguredMember| match statuses.get(&id) {
            Some(status) => status.health_input(votes),
            None => health::Server {
                name: Name::Number(id),
                votes,
                service: match has_link(id) {
                    true => Service::Untold { why: error(id) },
                    false => Service::Silent,
                },
                zxid: None,
                notes: Notes::default(),
            },
        };
        let health_input: Vec<health::Server> = members.iter().map(health_input).collect();
        let notes = |member: &ConfiguredMember| statuses.get(&member.id).map(|status| status.notes());
        let mut notes: Vec<Vec<Note>> =
            members.iter().map(|member| notes(member).unwrap_or_default()).collect();
        let is_loss = |note: &Note| note.kind == Kind::SessionsLost;
        if notes.iter().flatten().any(is_loss) && has_recovered(recent_losses(journal)) {
            notes.iter_mut().for_each(|notes| notes.retain(|note| !is_loss(note)));
        }
        let newest = answers.iter().map(MemberStatus::zxid).max().unwrap_or_default();
        let links = links(&members, &answers);
        let survival = survival(&members, &health_input, &notes, &answers, &links);
        Overview {
            now_ms: clock::wall_ms(),
            server: server.server_id(),
            health: Health::with_notes(
                &health_input,
                &notes,
                Scope::Ensemble,
                &format!("server {}", server.server_id()),
            ),
            quorum: Quorum {
                voters: survival.voters(),
                needed: survival.quorum(),
                counting: survival.counting(),
                tolerated_failures: survival.tolerated_failures(),
            },
            survival,
            links,
            limits: limits::merge(
                answers
                    .iter()
                    .flat_map(|status| status.limits().into_iter().map(|limit| (limit, status.server))),
            ),
            rates: rates(&answers),
            totals: totals(server, &answers),
            backup: backup(&answers),
            progress: answers.iter().flat_map(|status| status.progress.iter().cloned()).collect(),
            members: members
                .into_iter()
                .zip(&notes)
                .map(|(ConfiguredMember { id, role, address, host, .. }, notes)| {
                    let state = match statuses.get(&id) {
                        Some(status) => State::from_status(status, notes, newest),
                        None => {
                            if has_link(id) {
                                State::Connected { reason: error(id) }
                            } else {
                                State::Unreachable { error: error(id) }
                            }
                        }
                    };
                    Member { id, role, address, host, state }
                })
                .collect(),
        }
    }
}

/// Returns the newest snapshot and the latest end of the archived log, which different servers may know.
fn backup(statuses: &[MemberStatus]) -> Option<BackupState> {
    let states = statuses.iter().filter_map(|status| status.backup.as_ref());
    let archived_ms = states.clone().map(|state| state.archived_ms).max()?;
    Some(BackupState { archived_ms, ..states.max_by_key(|state| state.snapshot_ms)?.clone() })
}

/// `servers` and `notes` have an entry for each of `members`.
fn survival(
    members: &[ConfiguredMember],
    servers: &[health::Server],
    notes: &[Vec<Note>],
    statuses: &[MemberStatus],
    links: &[Link],
) -> Survival {
    let report = |id: i64| MemberReport::read(&statuses.iter().find(|status| status.server == id)?.member);
    let reports: Vec<_> = members.iter().map(|member| report(member.id)).collect();
    let state = |at: usize| MemberState {
        id: members[at].id,
        server: &servers[at],
        notes: &notes[at],
        report: reports[at].as_ref(),
    };
    let mut survival = Survival::of_members(&Vec::from_iter((0..members.len()).map(state)));
    links.iter().filter(|link| !link.connected).for_each(|link| survival.break_link(link.from, link.to));
    survival
}

/// Removes the links of the `late` members that the leader does not hear from either. A frozen process keeps its connections.
fn disconnect_frozen(statuses: &mut [MemberStatus], late: &[i64]) {
    for &id in late {
        if statuses.iter().any(|status| status.reports_inactive(id)) {
            statuses.iter_mut().for_each(|status| status.connected.retain(|&peer| peer != id));
        }
    }
}

/// Late queries show a frozen voter before the server itself notices it.
fn why_not_serving(status: &MemberStatus, voters: &[i64], late: &[i64]) -> Option<Reason> {
    let is_reachable = |id| id == status.server || status.connected.contains(&id) && !late.contains(&id);
    match MissingVoters::among(voters, is_reachable) {
        _ if status.is_removed => Some(removal()),
        Some(missing) if !status.is_expanding => Some(missing.reason()),
        _ => status.reason.clone(),
    }
}

/// Returns the size of each recent loss of sessions, and whether it has recovered.
fn recent_losses(journal: &Mutex<Journal>) -> Vec<(usize, bool)> {
    let since_ms = clock::wall_ms() - RECENT_MINUTES * 60_000;
    let journal = journal.lock();
    let recent = journal.losses().filter(|loss| loss.group.until_ms >= since_ms);
    recent.map(|loss| (loss.group.sessions, loss.group.is_over)).collect()
}

/// Whether recoveries have left too few of these lost sessions for a warning.
fn has_recovered(losses: Vec<(usize, bool)>) -> bool {
    let missing: usize = losses.iter().filter(|(_, is_over)| !is_over).map(|(sessions, _)| sessions).sum();
    missing < MIN_LOST_SESSIONS && losses.iter().any(|&(_, is_over)| is_over)
}

impl Member {
    /// Returns the number of transactions that the member is behind, if it serves, or else 0.
    pub(crate) fn lag(&self) -> i64 {
        if let State::Serving(stats) = &self.state { stats.lag } else { 0 }
    }
}

impl State {
    fn from_status(status: &MemberStatus, notes: &[Note], newest: Zxid) -> State {
        let MemberStatus { version, up_since_ms, .. } = status.clone();
        let Some(mode) = status.mode.clone() else {
            // The remedy is in `health`.
            let reason = status.reason.as_ref().map_or(health::NOT_READY, |reason| &reason.cause).to_owned();
            return State::NotServing { reason, version, up_since_ms };
        };
        State::Serving(ServingStats {
            mode,
            version,
            up_since_ms,
            zxid: status.zxid().to_string(),
            // The lag is undefined between zxids of different leaders.
            lag: newest.since(status.stored_zxid()).unwrap_or(0),
            connections: status.connections,
            outstanding: status.outstanding,
            received_per_s: status.received_per_s,
            sent_per_s: status.sent_per_s,
            latency_avg_ms: status.latency_avg_ms,
            latency_max_ms: status.latency_max_ms,
            memory_used_bytes: status.memory_used_bytes,
            memory_limit_bytes: status.memory_limit_bytes,
            trouble: note::texts(notes).trouble,
        })
    }
}

/// Returns one link per pair of members, if at least one of the two has reported its status.
fn links(members: &[ConfiguredMember], statuses: &[MemberStatus]) -> Vec<Link> {
    let status_of = |id: i64| statuses.iter().find(|status| status.server == id);
    let is_connected =
        |one, other: i64| status_of(one).is_some_and(|status| status.connected.contains(&other));
    let mut links = Vec::new();
    for (at, one) in members.iter().enumerate() {
        for other in &members[at + 1..] {
            let (from, to) = (one.id, other.id);
            if status_of(from).is_some() || status_of(to).is_some() {
                links.push(Link { from, to, connected: is_connected(from, to) || is_connected(to, from) });
            }
        }
    }
    links
}

fn rates(statuses: &[MemberStatus]) -> EnsembleRates {
    let sum = |of: fn(&MemberStatus) -> f64| statuses.iter().map(of).sum::<f64>();
    let received = sum(|status| status.received_per_s);
    let weighted = sum(|status| status.latency_avg_ms * status.received_per_s);
    let max = |of: fn(&MemberStatus) -> Option<f64>| statuses.iter().filter_map(of).reduce(f64::max);
    EnsembleRates {
        received_per_s: rounded(received),
        sent_per_s: rounded(sum(|status| status.sent_per_s)),
        transactions_per_s: max(|status| Some(status.transactions_per_s)).unwrap_or(0.0),
        latency_avg_ms: rounded(if received > 0.0 { weighted / received } else { 0.0 }),
        fsync_p99_ms: max(|status| status.fsync_p99_ms),
    }
}

fn totals(server: &ServerHandle, statuses: &[MemberStatus]) -> Totals {
    let since_ms = clock::wall_ms() - HOUR_MS;
    let state = server.state.summary();
    Totals {
        znodes: state.totals.znodes,
        data_bytes: state.totals.data_bytes,
        sessions: state.sessions,
        ephemerals: state.totals.ephemerals,
        watches: statuses.iter().map(|status| status.watches).sum(),
        about_to_expire: statuses.iter().map(|status| status.about_to_expire).sum(),
        expired_last_hour: server.recorder.expired_since(since_ms),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restarted_server_does_not_hide_the_archived_log() {
        let state = |snapshot_ms, archived_ms| BackupState { snapshot_ms, archived_ms, snapshot_bytes: 1 };
        let status = |backup| MemberStatus { backup, ..MemberStatus::default() };
        let statuses = [None, Some(state(Some(5), 0)), Some(state(Some(3), 9))].map(status);
        assert_eq!((backup(&statuses), backup(&statuses[..1])), (Some(state(Some(5), 9)), None));
    }

    #[test]
    fn a_member_is_frozen_only_if_its_query_is_late_and_the_leader_reports_it_inactive() {
        let progress =
            [(2, "it is unreachable"), (3, "it is unreachable"), (4, "it is 0 log entries behind")];
        let progress = progress.map(|(id, text)| (id, text.to_owned())).to_vec();
        let mut statuses = [MemberStatus { connected: vec![2, 3, 4], progress, ..MemberStatus::default() }];
        disconnect_frozen(&mut statuses, &[2, 4]);
        assert_eq!(statuses[0].connected, [3, 4]);
    }

    #[test]
    fn the_reason_names_a_lost_quorum_only_if_too_few_voters_are_reachable() {
        let reason = Some(Reason::new("it has no leader", ""));
        let status = MemberStatus { server: 1, connected: vec![2], reason, ..MemberStatus::default() };
        assert_eq!(why_not_serving(&status, &[1, 2, 3], &[]), status.reason);
        assert_eq!(why_not_serving(&status, &[1, 2, 3], &[2]), Some(Reason::no_quorum(&[2, 3])));
    }

    #[test]
    fn lost_sessions_are_a_problem_until_nearly_all_have_recovered() {
        assert!(has_recovered(vec![(150, true), (1, false)]));
        assert!(!has_recovered(vec![(150, true), (15, false), (5, false)]));
        assert!(!has_recovered(Vec::new()), "a leader of an older release records no losses");
    }

    #[test]
    fn links_are_known_from_either_end() {
        let members = [1, 2, 3, 4].map(|id| ConfiguredMember {
            id,
            role: String::new(),
            votes: true,
            address: None,
            host: None,
        });
        let status = |server, connected: &[i64]| MemberStatus {
            server,
            connected: connected.to_vec(),
            ..MemberStatus::default()
        };
        let statuses = [status(1, &[2]), status(2, &[1, 3])];
        let link = |from, to, connected| Link { from, to, connected };
        let expected = [(1, 2, true), (1, 3, false), (1, 4, false), (2, 3, true), (2, 4, false)];
        assert_eq!(
            links(&members, &statuses),
            expected.map(|(from, to, connected)| link(from, to, connected))
        );
    }
}
