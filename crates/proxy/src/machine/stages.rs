//! Names for the states of a relay, with which a test proves that it has reached all of them.

use super::Relay;
use super::link::Phase;

/// The progress of a move.
enum Progress {
    NotMoving,
    /// The session has lost its server.
    Moving,
    WantsCandidate,
    Inquiring,
    CandidateAttaching,
}

/// Generates both the list and an exhaustive match, so that a new phase must be added to the list.
macro_rules! stages {
    ($($pattern:pat => $name:literal,)*) => {
        pub(crate) const ALL: &[&str] = &[$($name),*];

        pub(crate) fn of(relay: &Relay) -> &'static str {
            use {Phase::*, Progress::*};
            match (&relay.link.phase, progress(relay)) {
                $($pattern => $name,)*
                (Down | Handshake | Plain | Resuming(_), WantsCandidate | Inquiring | CandidateAttaching)
                | (Plain | Serving | Draining { .. }, Moving)
                | (Resuming(_), NotMoving) => panic!("the move contradicts the phase"),
            }
        }
    };
}

stages! {
    (Down, NotMoving) => "before the first connection",
    (Handshake, NotMoving) => "in the client's handshake",
    (Plain, NotMoving) => "relaying unchanged",
    (Serving, NotMoving) => "serving",
    (Down, Moving) => "between two servers",
    (Handshake, Moving) => "attaching",
    (Resuming(_), Moving) => "resuming",
    (Serving, WantsCandidate) => "serving, before a candidate",
    (Serving, Inquiring) => "serving, while a candidate is asked",
    (Serving, CandidateAttaching) => "serving, while a candidate attaches",
    (Draining { .. }, NotMoving) => "draining",
    (Draining { .. }, WantsCandidate) => "drained, before a candidate",
    (Draining { .. }, Inquiring) => "drained, while a candidate is asked",
    (Draining { .. }, CandidateAttaching) => "drained, while a candidate attaches",
}

fn progress(relay: &Relay) -> Progress {
    match &relay.candidate {
        Some(candidate) if candidate.is_attaching() => Progress::CandidateAttaching,
        Some(_) => Progress::Inquiring,
        None if relay.wanted_move.is_some() => Progress::WantsCandidate,
        None if relay.moving.is_some() => Progress::Moving,
        None => Progress::NotMoving,
    }
}
