//! Summarizes server states with the same health messages as the console.

use ostler_diagnosis::health::note::{Class, Note};
use ostler_diagnosis::health::{Health, Name, Notes, Scope, Server, Service};

use super::stats::{Mode, ServerStats};
use super::{ServerStatus, State};
use crate::page::Page;

/// Returns the diagnosis scope, given whether the servers are known to be the whole ensemble.
pub(super) fn scope(are_all: bool) -> Scope {
    if are_all { Scope::Ensemble } else { Scope::Some }
}

/// Returns one line per problem, most severe first, or a single line if all is healthy.
pub(super) fn text(answers: &[ServerStatus], scope: Scope, page: Page) -> String {
    let is_standalone =
        |answer: &ServerStatus| answer.state.stats().is_some_and(|stats| stats.mode == Mode::Standalone);
    // A standalone server is the whole ensemble.
    let scope = if answers.len() == 1 && answers.iter().all(is_standalone) { Scope::Ensemble } else { scope };
    let servers: Vec<Server> = answers.iter().map(to_diagnosis).collect();
    let notes: Vec<_> = answers.iter().map(|answer| notes_of(answer).to_vec()).collect();
    page.prose(&(Health::with_notes(&servers, &notes, scope, "this machine").lines().join("\n") + "\n"))
}

/// Returns one line per failure or warning, for scripts. Empty if there are none.
pub(super) fn notes(answers: &[ServerStatus]) -> String {
    let mut text = String::new();
    for answer in answers {
        for note in notes_of(answer).iter().filter(|note| note.class <= Class::Warning) {
            text += &format!("{}: {note}\n", answer.member.address);
        }
    }
    text
}

pub(super) fn notes_of(answer: &ServerStatus) -> &[Note] {
    answer.state.stats().map_or(&[], |stats| &stats.notes)
}

/// Converts a server's status, without its [notes](notes_of), into the input of `ostler_diagnosis`.
pub(super) fn to_diagnosis(answer: &ServerStatus) -> Server {
    let ServerStatus { member, state } = answer;
    let stats = state.stats();
    Server {
        name: member.id.map_or_else(|| Name::Address(member.address.to_string()), Name::Number),
        votes: member.votes(),
        service: match state {
            State::Serving(ServerStats { mode: Mode::ReadOnly, .. }) => Service::ReadOnly,
            State::Serving(ServerStats { mode, .. }) => {
                Service::Full { leads: matches!(mode, Mode::Leader | Mode::Standalone) }
            }
            State::NotServing { reason } => Service::No { reason: reason.clone() },
            State::Unclear { .. } => Service::Untold { why: state.problem().unwrap_or_default() },
            State::Unreachable { .. } => Service::Silent,
        },
        zxid: stats.map(|stats| stats.zxid.0),
        notes: Notes::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::members::Member;
    use super::*;

    fn read(answers: &[&str]) -> Vec<ServerStatus> {
        let answer = |(port, answer): (usize, &&str)| ServerStatus {
            member: Member::named(format!("zk:{port}").parse().unwrap()),
            state: State::read(answer),
        };
        (1..).zip(answers).map(answer).collect()
    }

    fn summary(answers: &[&str], scope: Scope) -> String {
        text(&read(answers), scope, Page::default())
    }

    #[test]
    fn scripts_get_lines_only_when_something_is_wrong() {
        let well = "Zxid: 0x1\nMode: leader\n";
        assert_eq!(notes(&read(&[well, ""])), "");
        let full = format!("{well}Trouble: the disk is full; free some space\nWarning: renew it\n");
        assert_eq!(notes(&read(&[well, &full])), "zk:2: the disk is full; free some space\nzk:2: renew it\n");
    }

    #[test]
    fn srvr_responses_are_summarized() {
        let [leader, follower, alone, read_only] = ["leader", "follower", "standalone", "read-only"]
            .map(|mode| format!("Zxid: 0x1\nMode: {mode}\n"));
        assert_eq!(summary(&[&leader, &follower], Scope::Ensemble), "Healthy: 2 of 2 servers are up.\n");
        assert_eq!(summary(&[&alone], Scope::Some), "Healthy: the server is up.\n");
        assert_eq!(summary(&[&follower], Scope::Some), "The server is up.\n");
        let cut_off = summary(&[&leader, &read_only], Scope::Some);
        assert!(
            cut_off.starts_with("1 of these 2 servers is serving.") && cut_off.contains("zk:2 is running"),
            "{cut_off}"
        );
        let full = format!("{leader}Trouble: writes are refused: the disk is full; free some space\n");
        let full = summary(&[&full, &follower], Scope::Ensemble);
        assert_eq!(full, "zk:1: writes are refused: the disk is full. Free some space.\n");
        let closed = summary(&[""], Scope::Some);
        assert!(
            closed.starts_with("The server did not report its status: connection closed without a response"),
            "{closed}"
        );
    }
}
