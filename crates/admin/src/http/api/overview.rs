//! `/api/v1/overview`: health, members, links and totals of the ensemble.

use std::collections::BTreeMap;

use ostler_diagnosis::health::{self, Health, Name, Notes, Scope, Service};
use ostler_platform::clock;
use ostler_runtime::backups::BackupState;
use ostler_types::Zxid;
use serde::Serialize;

use super::account::Account;
use super::others::{Question, Told, ask_all};
use super::pulse::rounded;
use super::{Answer, Call, Result};
use crate::http::Context;

const HOUR_MS: i64 = 3_600_000;

/// A member and its current state. `ostler members --json` uses the same field names.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct Member {
    pub(super) id: i64,
    role: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<String>,
    #[serde(flatten)]
    state: State,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(tag = "state", rename_all = "snake_case")]
enum State {
    Serving(Figures),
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
struct Figures {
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
struct RatesShown {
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

/// The overview response. It does not depend on the caller, so it can be cached.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Overview {
    now_ms: i64,
    server: i64,
    health: Health,
    pub(super) members: Vec<Member>,
    links: Vec<Link>,
    rates: RatesShown,
    totals: Totals,
    /// The backup state from the server that reports the most recently archived changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    backup: Option<BackupState>,
    /// Replication progress of joining members, as reported by the leader.
    #[serde(skip)]
    pub(super) progress: BTreeMap<i64, String>,
}

/// A member as listed in the configuration.
struct Configured {
    id: i64,
    role: String,
    votes: bool,
    address: Option<String>,
}

fn configured(context: &Context) -> Vec<Configured> {
    let state = context.server.state.read();
    let members = state.membership().by_id(&state.membership().members);
    let member = |(id, member): (ostler_types::ServerId, &ostler_tree::Member)| Configured {
        id: id.get(),
        role: member.spec.role.to_string(),
        votes: member.spec.votes(),
        address: member.spec.client_endpoint().map(|(host, port)| match host.contains(':') {
            true => format!("[{host}]:{port}"),
            false => format!("{host}:{port}"),
        }),
    };
    let members: Vec<Configured> = members.into_iter().map(member).collect();
    if !members.is_empty() {
        return members;
    }
    // A standalone server has no member list.
    let address =
        context.server.client_port.or(context.server.secure_port).map(|port| format!("localhost:{port}"));
    vec![Configured { id: context.server.server_id(), role: "participant".to_owned(), votes: true, address }]
}

impl Overview {
    pub(super) fn gather(context: &Context) -> Overview {
        let Told { answers, no_answer } = ask_all(context, &Question::Account, Account::own(context));
        let errors: BTreeMap<i64, String> =
            no_answer.into_iter().map(|silent| (silent.server, silent.error)).collect();
        let members = configured(context);
        let accounts: BTreeMap<i64, &Account> =
            answers.iter().map(|account| (account.server, account)).collect();
        let is_heard = |id: i64| answers.iter().any(|account| account.connected.contains(&id));
        let error = |id: i64| errors.get(&id).cloned().unwrap_or_else(|| "it is not connected".to_owned());
        let judged = |&Configured { id, votes, .. }: &Configured| match accounts.get(&id) {
            Some(account) => account.judged(votes),
            None => health::Server {
                name: Name::Number(id),
                votes,
                service: match is_heard(id) {
                    true => Service::Untold { why: error(id) },
                    false => Service::Silent,
                },
                zxid: None,
                notes: Notes::default(),
            },
        };
        let judged: Vec<health::Server> = members.iter().map(judged).collect();
        let newest = answers.iter().map(Account::zxid).max().unwrap_or_default();
        Overview {
            now_ms: clock::wall_ms(),
            server: context.server.server_id(),
            health: Health::of(&judged, Scope::Ensemble, &format!("server {}", context.server.server_id())),
            links: links(&members, &answers),
            rates: rates(&answers),
            totals: totals(context, &answers),
            backup: answers
                .iter()
                .filter_map(|account| account.backup.clone())
                .max_by_key(|state| state.archived_ms),
            progress: answers.iter().flat_map(|account| account.progress.iter().cloned()).collect(),
            members: members
                .into_iter()
                .map(|Configured { id, role, address, .. }| {
                    let state = match accounts.get(&id) {
                        Some(account) => State::told(account, newest),
                        None => {
                            if is_heard(id) {
                                State::Connected { reason: error(id) }
                            } else {
                                State::Unreachable { error: error(id) }
                            }
                        }
                    };
                    Member { id, role, address, state }
                })
                .collect(),
        }
    }
}

impl State {
    fn told(account: &Account, newest: Zxid) -> State {
        let Account { version, up_since_ms, .. } = account.clone();
        let Some(mode) = account.mode.clone() else {
            let reason = health::NOT_READY.to_owned();
            return State::NotServing { reason, version, up_since_ms };
        };
        State::Serving(Figures {
            mode,
            version,
            up_since_ms,
            zxid: account.zxid().to_string(),
            // The lag is undefined between zxids of different leaders.
            lag: newest.since(account.zxid()).unwrap_or(0),
            connections: account.connections,
            outstanding: account.outstanding,
            received_per_s: account.received_per_s,
            sent_per_s: account.sent_per_s,
            latency_avg_ms: account.latency_avg_ms,
            latency_max_ms: account.latency_max_ms,
            memory_used_bytes: account.memory_used_bytes,
            memory_limit_bytes: account.memory_limit_bytes,
            trouble: Notes::read(&account.notes).trouble,
        })
    }
}

/// Returns one link per pair of members, if at least one of the two has reported its status.
fn links(members: &[Configured], accounts: &[Account]) -> Vec<Link> {
    let told = |id: i64| accounts.iter().find(|account| account.server == id);
    let hears = |one, other: i64| told(one).is_some_and(|account| account.connected.contains(&other));
    let mut links = Vec::new();
    for (at, one) in members.iter().enumerate() {
        for other in &members[at + 1..] {
            let (from, to) = (one.id, other.id);
            if told(from).is_some() || told(to).is_some() {
                links.push(Link { from, to, connected: hears(from, to) || hears(to, from) });
            }
        }
    }
    links
}

fn rates(accounts: &[Account]) -> RatesShown {
    let sum = |of: fn(&Account) -> f64| accounts.iter().map(of).sum::<f64>();
    let received = sum(|account| account.received_per_s);
    let weighted = sum(|account| account.latency_avg_ms * account.received_per_s);
    let most = |of: fn(&Account) -> Option<f64>| accounts.iter().filter_map(of).reduce(f64::max);
    RatesShown {
        received_per_s: rounded(received),
        sent_per_s: rounded(sum(|account| account.sent_per_s)),
        transactions_per_s: most(|account| Some(account.transactions_per_s)).unwrap_or(0.0),
        latency_avg_ms: rounded(if received > 0.0 { weighted / received } else { 0.0 }),
        fsync_p99_ms: most(|account| account.fsync_p99_ms),
    }
}

fn totals(context: &Context, accounts: &[Account]) -> Totals {
    let since_ms = clock::wall_ms() - HOUR_MS;
    let state = context.server.state.read();
    Totals {
        znodes: state.node_count(),
        data_bytes: state.approximate_data_size(),
        sessions: state.sessions().len(),
        ephemerals: state.ephemeral_count(),
        watches: accounts.iter().map(|account| account.watches).sum(),
        about_to_expire: accounts.iter().map(|account| account.about_to_expire).sum(),
        expired_last_hour: context.server.recorder.expired_since(since_ms),
    }
}

pub(super) fn get(call: &Call, context: &Context) -> Result<Answer> {
    call.query().finish()?;
    Answer::json(&*context.api.overview.get(|| Overview::gather(context)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_known_from_either_end() {
        let members =
            [1, 2, 3, 4].map(|id| Configured { id, role: String::new(), votes: true, address: None });
        let account = |server, connected: &[i64]| Account {
            server,
            connected: connected.to_vec(),
            ..Account::default()
        };
        let accounts = [account(1, &[2]), account(2, &[1, 3])];
        let link = |from, to, connected| Link { from, to, connected };
        let expected = [(1, 2, true), (1, 3, false), (1, 4, false), (2, 3, true), (2, 4, false)];
        assert_eq!(
            links(&members, &accounts),
            expected.map(|(from, to, connected)| link(from, to, connected))
        );
    }
}
