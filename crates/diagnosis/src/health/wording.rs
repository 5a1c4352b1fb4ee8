//! Recovers the values of notes from their wording. Releases before 0.5.0 report only the text, and so does [`Notes`].

use super::note::{Class, Kind, Note};
use super::{
    ABOUT_TO_EXPIRE, DRAINED, GROWTH_REFUSED, Level, Notes, SLOW_REQUESTS, VERY_SLOW_REQUESTS, WERE_LOST,
    WRITES_REFUSED,
};

const PREFIXES: [(&str, Kind); 6] = [
    (WRITES_REFUSED, Kind::WritesRefused),
    (GROWTH_REFUSED, Kind::CreatesRefused),
    (SLOW_REQUESTS, Kind::SlowRequests),
    (VERY_SLOW_REQUESTS, Kind::SlowRequests),
    (DRAINED, Kind::Drained),
    ("the disk of server ", Kind::SlowDisk),
];

pub(super) fn notes(texts: &Notes) -> Vec<Note> {
    texts.classified().map(|(class, text)| note(class, text)).collect()
}

pub(super) fn note(class: Class, text: &str) -> Note {
    let kind = match PREFIXES.iter().find(|(prefix, _)| text.starts_with(prefix)) {
        Some(&(_, kind)) => kind,
        None if class == Class::Members => Kind::MembershipChange,
        None if text.contains(ABOUT_TO_EXPIRE) => Kind::SessionsExpiring,
        None if text.contains(WERE_LOST) => Kind::SessionsLost,
        None => Kind::Other,
    };
    let note = Note::with_message(kind, text);
    let named = text.split(" server ").skip(1).find_map(|rest| rest.split_once(' ')?.0.parse().ok());
    Note {
        class,
        severity: if text.starts_with(VERY_SLOW_REQUESTS) { Level::Critical } else { note.severity },
        caused_by: named.filter(|_| matches!(kind, Kind::WritesRefused | Kind::CreatesRefused)),
        ..note
    }
}

/// Release 0.4.0 does not report the progress of its disk, but warns of one that is slower than the quorum's. It gives the duration
/// of a log write in `s` from one second on, and in `ms` below.
pub(crate) fn warns_of_stalled_disk(notes: &[Note]) -> bool {
    notes.iter().any(|note| note.kind == Kind::SlowDisk && note.condition().ends_with(" s)"))
}
