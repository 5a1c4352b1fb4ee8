//! Describes the servers that are not serving. One outage is one problem, however many servers it affects.

use super::{Level, Problem, Scope, Server, Service, leaderless, named, sentence, subject};
use crate::survival::{Fault, Survival};

/// Returns the availability problems of several servers. `me` names the host or server that queried them.
pub(super) fn problems(servers: &[Server], scope: Scope, me: &str) -> Vec<Problem> {
    let joint = match scope {
        Scope::Ensemble => quorum(servers, me),
        Scope::Some => subset(servers, me),
    };
    let is_covered = |server: &&Server| joint.is_some() && is_out(server, servers);
    let others = servers.iter().filter(|server| !is_covered(server));
    let others: Vec<Problem> = others.filter_map(|server| server.outage(false, me)).collect();
    let election = leaderless(servers).filter(|_| scope == Scope::Ensemble);
    joint.into_iter().chain(election).chain(others).collect()
}

fn is_full(server: &Server) -> bool {
    matches!(server.service, Service::Full { .. })
}

fn is_silent(server: &Server) -> bool {
    server.service == Service::Silent
}

fn is_untold(server: &Server) -> bool {
    matches!(server.service, Service::Untold { .. })
}

/// Whether the server is running and reports that it does not serve writes.
fn is_waiting(server: &Server) -> bool {
    matches!(server.service, Service::No { .. } | Service::ReadOnly)
}

/// Whether `server` counts as not serving. A server of unknown status counts as serving, unless all known states of
/// running servers show an outage: a frozen server keeps its connections for a while.
fn is_out(server: &Server, servers: &[Server]) -> bool {
    match is_untold(server) {
        true => servers.iter().any(is_waiting) && !servers.iter().any(is_full),
        false => !is_full(server),
    }
}

fn select<'s>(servers: &[&'s Server], is_wanted: impl Fn(&Server) -> bool) -> Vec<&'s Server> {
    servers.iter().copied().filter(|server| is_wanted(server)).collect()
}

/// Reports a quorum that is lost, or that one more failure would lose.
fn quorum(servers: &[Server], me: &str) -> Option<Problem> {
    let out: Vec<&Server> = servers.iter().filter(|server| is_out(server, servers)).collect();
    let voters: Vec<&Server> = servers.iter().filter(|server| server.votes).collect();
    let missing = select(&out, |server| server.votes);
    // Faults of serving voters are in the leader's notes.
    let faults = voters.iter().map(|voter| is_out(voter, servers).then_some(Fault::NotServing));
    let survival = Survival::new((0..).zip(faults), None);
    let (all, majority, up) = (survival.voters(), survival.quorum(), survival.counting());
    if up == all || survival.tolerated_failures() > 0 {
        return None;
    }
    let (silent, untold) = (select(&missing, is_silent), select(&missing, is_untold));
    let too_many_unreachable = all - silent.len() < majority;
    let state = if silent.len() == missing.len() { "unreachable" } else { "not serving" };
    let serving = select(&voters, is_full);
    let text = if up == majority {
        format!("Server{} {state}. One more failure loses the quorum.", subject(&missing))
    } else if too_many_unreachable && !serving.is_empty() {
        // A server serves only with a quorum. Either the failure is very recent, or only `me` is cut off.
        format!("Server{} unreachable, but server{} still serving.", subject(&silent), subject(&serving))
    } else if too_many_unreachable {
        // The remaining voters stop serving as a consequence, so they are not listed.
        format!("Quorum lost: server{} unreachable.", subject(&silent))
    } else if up + untold.len() >= majority {
        format!("The quorum may be lost: server{} not responding.", subject(&untold))
    } else {
        format!("Quorum lost: server{} not serving.", subject(&missing))
    };
    let level = if up == majority { Level::Warning } else { Level::Critical };
    let cause_is_elsewhere = all - silent.len() - untold.len() < majority;
    let remedy =
        format!("Writes need {majority} of {all} voting servers. {}", remedy(&out, cause_is_elsewhere, me));
    Some(problem(level, &out, text, remedy))
}

/// Reports the number of listed servers that are serving, unless all of them are.
fn subset(servers: &[Server], me: &str) -> Option<Problem> {
    let out: Vec<&Server> = servers.iter().filter(|server| is_out(server, servers)).collect();
    let (up, all) = (servers.len() - out.len(), servers.len());
    let (level, text) = match up {
        _ if up == all => return None,
        0 => (Level::Critical, format!("None of these {all} servers is serving.")),
        1 => (Level::Warning, format!("1 of these {all} servers is serving.")),
        _ => (Level::Warning, format!("{up} of these {all} servers are serving.")),
    };
    // The ensemble may have more servers, so only a server's own report shows that it lacks a quorum.
    let cause_is_elsewhere = select(&out, is_waiting).iter().all(|server| server.service.lacks_quorum());
    let mut remedy = remedy(&out, cause_is_elsewhere && out.iter().any(|server| is_silent(server)), me);
    // The membership can be read only from a server that is serving.
    if up > 0 {
        remedy += " Run `ostler members` to check the quorum.";
    }
    Some(problem(level, &out, text, remedy))
}

fn problem(level: Level, out: &[&Server], text: String, remedy: String) -> Problem {
    match out {
        [only] => only.problem(level, text, remedy),
        _ => Problem { level, server: None, text, remedy },
    }
}

fn reason(server: &Server) -> Option<&str> {
    match &server.service {
        Service::No { reason } => reason.as_deref(),
        Service::Untold { why } => Some(why),
        Service::Full { .. } | Service::ReadOnly | Service::Silent => None,
    }
}

/// Returns the advice for each kind of server in `out`. `cause_is_elsewhere` is set if the running servers among them
/// only wait for the others.
fn remedy(out: &[&Server], cause_is_elsewhere: bool, me: &str) -> String {
    let mut sentences = Vec::new();
    let silent = select(out, is_silent);
    let (they_are, them) = if silent.len() == 1 { ("it is", "it") } else { ("they are", "them") };
    if !silent.is_empty() {
        let names = named(&silent);
        sentences.push(format!(
            "Start {names} if {they_are} stopped; otherwise check that {me} can reach {them}."
        ));
    }
    let only_waits = |server: &Server| {
        is_waiting(server)
            && (reason(server).is_none() || cause_is_elsewhere && server.service.lacks_quorum())
    };
    let waiting = select(out, only_waits);
    if !waiting.is_empty() {
        let (are, they) = if waiting.len() == 1 { ("is", "it") } else { ("are", "they") };
        let advice = match cause_is_elsewhere {
            true => " and will resume when the quorum is back".to_owned(),
            false => format!(": check that {they} can reach the other servers, and see the log for progress"),
        };
        sentences.push(sentence(&format!("{} {are} running{advice}", named(&waiting))));
    }
    let explained = select(out, |server| !only_waits(server));
    let mut reasons: Vec<&str> = Vec::new();
    for why in explained.iter().filter_map(|server| reason(server)) {
        if !reasons.contains(&why) {
            reasons.push(why);
            let alike = select(&explained, |server| reason(server) == Some(why));
            sentences.push(sentence(&format!("{}: {why}", named(&alike))));
        }
    }
    sentences.join(" ")
}
