//! Summarizes server states with the same health messages as the console.

use ostler_diagnosis::health::{Health, Name, Notes, Scope, Server, Service};

use super::figures::{Figures, Mode};
use super::{Answer, State};
use crate::page::{Page, wrap};

/// Returns the diagnosis scope, given whether the servers are known to be the whole ensemble.
pub(super) fn scope(are_all: bool) -> Scope {
    if are_all { Scope::Ensemble } else { Scope::Some }
}

/// Returns one line per problem, most severe first, or a single line if all is healthy.
pub(super) fn text(answers: &[Answer], scope: Scope, page: Page) -> String {
    let is_standalone =
        |answer: &Answer| answer.state.figures().is_some_and(|told| told.mode == Mode::Standalone);
    // A standalone server is the whole ensemble.
    let scope = if answers.len() == 1 && answers.iter().all(is_standalone) { Scope::Ensemble } else { scope };
    let servers: Vec<Server> = answers.iter().map(judged).collect();
    let lines = Health::of(&servers, scope, "this machine").lines();
    lines
        .iter()
        .flat_map(|line| wrap(line, page.width.unwrap_or(usize::MAX)))
        .map(|line| line + "\n")
        .collect()
}

/// Returns one line per failure or warning, for scripts. Empty if there are none.
pub(super) fn notes(answers: &[Answer]) -> String {
    let mut text = String::new();
    for Answer { member, state } in answers {
        let Some(Figures { notes, .. }) = state.figures() else { continue };
        for note in notes.trouble.iter().chain(&notes.warnings) {
            text += &format!("{}: {note}\n", member.address);
        }
    }
    text
}

/// Converts a server's status into the input of `ostler_diagnosis`.
pub(super) fn judged(Answer { member, state }: &Answer) -> Server {
    let figures = state.figures();
    Server {
        name: member.id.map_or_else(|| Name::Address(member.address.to_string()), Name::Number),
        votes: member.votes(),
        service: match state {
            State::Serving(Figures { mode: Mode::ReadOnly, .. }) => Service::ReadOnly,
            State::Serving(Figures { mode, .. }) => {
                Service::Full { leads: matches!(mode, Mode::Leader | Mode::Standalone) }
            }
            State::NotServing { reason } => Service::No { reason: reason.clone() },
            State::Unclear { .. } => {
                Service::Untold { why: state.problem().unwrap_or_default() }
            }
            State::Unreachable { .. } => Service::Silent,
        },
        zxid: figures.map(|figures| figures.zxid.0),
        notes: figures.map_or_else(Notes::default, |figures| (*figures.notes).clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::members::Member;
    use super::*;

    fn read(answers: &[&str]) -> Vec<Answer> {
        let answer = |(port, answer): (usize, &&str)| Answer {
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
    fn what_srvr_answers_is_judged() {
        let [leader, follower, alone, read_only] = ["leader", "follower", "standalone", "read-only"]
            .map(|mode| format!("Zxid: 0x1\nMode: {mode}\n"));
        assert_eq!(summary(&[&leader, &follower], Scope::Ensemble), "All is well: 2 of 2 servers serve.\n");
        assert_eq!(summary(&[&alone], Scope::Some), "All is well: the server serves.\n");
        assert_eq!(summary(&[&follower], Scope::Some), "The server serves.\n");
        let cut_off = summary(&[&leader, &read_only], Scope::Some);
        assert!(
            cut_off.starts_with("1 of these 2 servers serve.") && cut_off.contains("zk:2 serves reads"),
            "{cut_off}"
        );
        let full = format!("{leader}Trouble: writes are refused: the disk is full; free some space\n");
        let full = summary(&[&full, &follower], Scope::Ensemble);
        assert_eq!(full, "zk:1: writes are refused: the disk is full. Free some space.\n");
        let closed = summary(&[""], Scope::Some);
        assert!(
            closed.starts_with("The server has not told whether it serves: connection closed without a response"),
            "{closed}"
        );
    }
}
