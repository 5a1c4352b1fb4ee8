//! Detects servers that do not form one ensemble.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use ostler_client::connection::net::{resolve, timeout};
use ostler_diagnosis::health::{Level, Problem, listed};
use tokio::time::{Instant, sleep};

use super::stats::Mode;
use super::{ServerStatus, ask};
use crate::access::Access;
use crate::four_letter;

/// A deposed leader reports its role until its lease ends, or on ZooKeeper for up to a tick.
const ELECTION_OVERLAP: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

const REMEDY: &str = "Each has its own data, so a lock can be granted twice. If they should be one ensemble, choose the data to \
    keep. Stop the servers that have other data, move the directory `ostler` (ZooKeeper: `version-2`) out of their dataDir and \
    dataLogDir, and start them with the server.N lines of the ensemble. If two addresses lead to the same server, list only \
    one.";

/// Returns a problem if the servers belong to different clusters, or if several of them lead for longer than an election
/// explains. Otherwise it may replace `answers` with a later sample.
pub(super) async fn find(
    access: &Access,
    answers: &mut Vec<ServerStatus>,
    time_limit: Duration,
) -> Option<Problem> {
    if let Some(text) = different_clusters(answers) {
        return Some(problem(text));
    }
    let until = Instant::now() + ELECTION_OVERLAP;
    let mut rivals = leaders(answers);
    if rivals.len() > 1 {
        rivals = without_aliases(access, answers, rivals, time_limit).await;
    }
    let members: Vec<_> = answers.iter().map(|answer| answer.member.clone()).collect();
    while rivals.len() > 1 {
        let are_standalone = rivals.iter().all(|&at| mode(&answers[at]) == Some(Mode::Standalone));
        if are_standalone || Instant::now() >= until {
            let names = listed(rivals.iter().map(|&at| members[at].address.to_string()).collect());
            let role = if are_standalone { "are standalone servers" } else { "are leaders at the same time" };
            return Some(problem(format!("The servers are not one ensemble: {names} {role}.")));
        }
        sleep(POLL_INTERVAL).await;
        *answers = ask(access, &members, time_limit).await;
        let current = leaders(answers);
        rivals.retain(|at| current.contains(at));
    }
    None
}

fn problem(text: String) -> Problem {
    Problem { level: Level::Critical, server: None, text, remedy: REMEDY.to_owned() }
}

fn mode(answer: &ServerStatus) -> Option<Mode> {
    Some(answer.state.stats()?.mode)
}

fn leaders(answers: &[ServerStatus]) -> Vec<usize> {
    let leads = |&at: &usize| matches!(mode(&answers[at]), Some(Mode::Leader | Mode::Standalone));
    (0..answers.len()).filter(leads).collect()
}

/// A standalone server reports no cluster, but differs from every server that does.
fn different_clusters(answers: &[ServerStatus]) -> Option<String> {
    let mut clusters: BTreeMap<Option<u64>, Vec<String>> = BTreeMap::new();
    for answer in answers {
        let cluster = answer.state.report().map(|report| report.cluster);
        if cluster.is_some() || mode(answer) == Some(Mode::Standalone) {
            clusters.entry(cluster).or_default().push(answer.member.address.to_string());
        }
    }
    (clusters.len() > 1).then(|| {
        let groups = clusters.into_iter().map(|(cluster, servers)| match cluster {
            Some(cluster) => format!("cluster {cluster:#x} has {}", listed(servers)),
            None => format!("no cluster has {} (standalone)", listed(servers)),
        });
        format!("The servers are not one ensemble: {}.", Vec::from_iter(groups).join("; "))
    })
}

/// Something that only one server has.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Identifier {
    Id(i64),
    Address(SocketAddr),
    /// The response to `conf`, which has the server id.
    Configuration(String),
}

/// Keeps one name of each server that is listed under several.
async fn without_aliases(
    access: &Access,
    answers: &[ServerStatus],
    servers: Vec<usize>,
    time_limit: Duration,
) -> Vec<usize> {
    let (mut seen, mut distinct) = (BTreeSet::new(), Vec::new());
    for at in servers {
        let (answer, mut own) = (&answers[at], BTreeSet::new());
        let address = answer.member.address.to_string();
        if let Ok(Ok(addresses)) =
            timeout(time_limit, resolve(&answer.member.address.host, answer.member.address.port)).await
        {
            own.extend(addresses.into_iter().map(Identifier::Address));
        }
        if let Some(report) = answer.state.report() {
            own.insert(Identifier::Id(report.server));
        } else if mode(answer) == Some(Mode::Leader) {
            let conf = four_letter::ask(access, &address, b"conf", time_limit).await;
            own.extend(conf.ok().filter(|conf| conf.contains("serverId=")).map(Identifier::Configuration));
        }
        distinct.extend(seen.is_disjoint(&own).then_some(at));
        seen.append(&mut own);
    }
    distinct
}

#[cfg(test)]
mod tests {
    use super::super::members::Member;
    use super::super::{State, fake_server};
    use super::*;

    const LEADS: &str = "Zxid: 0x1\nMode: leader\n";
    const FOLLOWS: &str = "Zxid: 0x1\nMode: follower\n";
    const ALONE: &str = "Zxid: 0x1\nMode: standalone\n";
    const TIME_LIMIT: Duration = Duration::from_secs(60);

    /// Each server gives its first answer once, and the second from then on.
    async fn split(servers: &[(&str, &str)]) -> Option<String> {
        let mut answers = Vec::new();
        for &(first, later) in servers {
            let member = Member::named(fake_server::start(&[("srvr", later)]).await);
            answers.push(ServerStatus { member, state: State::read(first) });
        }
        find(&Access::default(), &mut answers, TIME_LIMIT).await.map(|problem| problem.text)
    }

    #[tokio::test]
    async fn two_leaders_are_a_problem_unless_one_steps_down() {
        assert_eq!(split(&[(LEADS, FOLLOWS), (LEADS, LEADS), (FOLLOWS, FOLLOWS)]).await, None);
        assert!(split(&[(LEADS, LEADS); 2]).await.unwrap().ends_with("are leaders at the same time."));
        assert!(split(&[(ALONE, ALONE); 2]).await.unwrap().ends_with("are standalone servers."));
    }

    #[tokio::test]
    async fn two_clusters_are_a_problem_whatever_the_roles() {
        let of =
            |cluster: u8| format!("{FOLLOWS}Cluster: 0x{cluster}\nServer id: 1\nDurable: 0x1\nVoters: 1\n");
        assert_eq!(split(&[(&of(1), ""), (&of(1), ""), (LEADS, "")]).await, None);
        assert!(split(&[(&of(1), ""), (&of(2), "")]).await.unwrap().contains("; cluster 0x2 has 127.0.0.1:"));
        assert!(split(&[(&of(1), ""), (ALONE, "")]).await.unwrap().contains("(standalone)"));
    }

    #[tokio::test]
    async fn one_server_under_two_names_is_no_problem() {
        let words = [("srvr", LEADS), ("conf", "serverId=3\n")];
        let [one, other] = [fake_server::start(&words).await, fake_server::start(&words).await];
        for (addresses, state) in [([one.clone(), one.clone()], ALONE), ([one, other], LEADS)] {
            let answer = |address| ServerStatus { member: Member::named(address), state: State::read(state) };
            assert_eq!(find(&Access::default(), &mut addresses.map(answer).into(), TIME_LIMIT).await, None);
        }
    }
}
