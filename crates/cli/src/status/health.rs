//! Converts the answers of servers to the input of the health assessment, and to lines for scripts.

use ostler_analysis::limits::rank_notes;
use ostler_diagnosis::health::note::{Class, Note};
use ostler_diagnosis::health::{Name, Notes, Scope, Server, Service};

use super::limits::limits_of;
use super::stats::{Mode, ServerStats};
use super::{ServerStatus, State};

/// Returns the diagnosis scope, given whether the servers are known to be the whole ensemble.
pub(super) fn scope(are_all: bool) -> Scope {
    if are_all { Scope::Ensemble } else { Scope::Some }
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

/// Returns the notes with the times of their limits.
pub(super) fn ranked_notes(answer: &ServerStatus) -> Vec<Note> {
    let mut notes = notes_of(answer).to_vec();
    rank_notes(&mut notes, limits_of(answer));
    notes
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

    #[test]
    fn scripts_get_lines_only_when_something_is_wrong() {
        let well = "Zxid: 0x1\nMode: leader\n";
        assert_eq!(notes(&read(&[well, ""])), "");
        let full = format!("{well}Trouble: the disk is full; free some space\nWarning: renew it\n");
        assert_eq!(notes(&read(&[well, &full])), "zk:2: the disk is full; free some space\nzk:2: renew it\n");
    }
}
