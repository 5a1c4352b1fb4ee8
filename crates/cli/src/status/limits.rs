//! The approaching limits in the output of `status` and `members`.

use std::time::Duration;

use ostler_analysis::limits::{Limit, merge};
use ostler_diagnosis::health::sentence;

use super::stats::ServerStats;
use super::{ServerStatus, State};
use crate::access::Access;
use crate::page::Page;

/// Adds the paths and clients, which `srvr` omits, if this user may see them.
pub(super) async fn add_names(access: &Access, answers: &mut [ServerStatus], time_limit: Duration) {
    for ServerStatus { member, state } in answers {
        if let State::Serving(stats) = state
            && stats.limits.iter().any(Limit::is_redacted)
            && let Some(Ok(answer)) = access.ask_as_admin(&member.address, b"srvr", time_limit).await
            && let Some(named) = ServerStats::read(&answer)
        {
            stats.limits = named.limits;
        }
    }
}

/// Returns the list of all servers, for a terminal. The warnings above it have the remedies.
pub(super) fn text(answers: &[ServerStatus], page: Page) -> String {
    let all = merge(entries(answers).map(|(limit, server)| (limit.clone(), server)));
    if all.is_empty() {
        return String::new();
    }
    let mut text = "\nApproaching limits:\n".to_owned();
    for (limit, servers) in &all {
        let is_local = !limit.kind.is_of_znode() && servers.len() < answers.len();
        let place = if is_local { format!(" (on {})", servers.join(", ")) } else { String::new() };
        text += &format!("  {}\n", sentence(&(limit.clause() + &place)));
    }
    if all.iter().any(|(limit, _)| limit.is_redacted()) {
        text += "For paths and clients, run this with sudo on a server's machine, or with an administrator's credentials.\n";
    }
    page.prose(&text)
}

/// Returns one line for each entry of each server, for scripts.
pub(super) fn lines(answers: &[ServerStatus]) -> String {
    entries(answers)
        .map(|(limit, server)| format!("{server}: {}\n", limit.clause().replace(char::is_control, "?")))
        .collect()
}

fn entries(answers: &[ServerStatus]) -> impl Iterator<Item = (&Limit, String)> {
    answers.iter().flat_map(|answer| {
        answer
            .state
            .stats()
            .into_iter()
            .flat_map(|stats| &stats.limits)
            .map(|limit| (limit, answer.member.address.to_string()))
    })
}
