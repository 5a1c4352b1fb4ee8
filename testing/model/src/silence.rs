//! A session's silence across any number of elections (invariant 8e).
//!
//! Servers 0 and 1 lead in turn. A third server has the session, and may restart, or lose contact for good. Only the current leader
//! sees it renew its lease. Every step is in service, and all times are ages in steps.

use std::fmt;

use crate::lease::{LEASE, TIMEOUT};
use crate::search::Model;

/// The rules, each of which can be switched off.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// The session's server tells a new leader how long the session has been silent.
    pub owner_reports_silence: bool,
    /// A new leader counts from the last renewal of an absent server's lease, not from its election.
    pub counts_from_last_lease: bool,
    /// It learns of that renewal from a majority, not only from its own records.
    pub asks_a_majority: bool,
    /// All servers learn the silence of a session whose connection has ended, and keep measuring it.
    pub shares_silence: bool,
    /// They learn it no earlier.
    pub waits_for_disconnect: bool,
}

impl Rules {
    /// The design: every rule.
    pub const ALL: Rules = Rules {
        owner_reports_silence: true,
        counts_from_last_lease: true,
        asks_a_majority: true,
        shares_silence: true,
        waits_for_disconnect: true,
    };
}

/// The model.
#[derive(Clone, Copy, Debug)]
pub struct Silence(pub Rules);

/// Properties that must hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Property {
    HeardIsNotExpired,
    CreditIsBounded,
}

impl fmt::Display for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Property::HeardIsNotExpired => "a session was expired less than T after its client was heard",
            Property::CreditIsBounded => {
                "a session outlived its client, or its server's contact, by more than T + H"
            }
        })
    }
}

/// The events of one step.
#[derive(Clone, Copy, Debug)]
pub struct Action {
    client_sends: bool,
    owner_reports: bool,
    leader_changes: bool,
    connection_ends: bool,
    owner_restarts: bool,
}

/// The complete state of the model.
#[derive(Clone, Copy, Default, Hash)]
pub struct State {
    answered: i8,
    contact: i8,
    /// The last answer, or the crash that ended the connection and may have hidden one.
    possibly_answered: i8,
    is_detached: bool,
    /// The silence that the owner's current process has measured.
    measured: i8,
    /// The silence that all servers know of.
    shared: Option<i8>,
    /// The last renewal that each of the two leaders knows of.
    renewed: [i8; 2],
    leader: usize,
    /// The leader expires the session when this reaches the timeout.
    counted: i8,
}

impl State {
    fn is_expired(&self) -> bool {
        self.counted >= TIMEOUT || self.shared >= Some(TIMEOUT + LEASE)
    }
}

impl Model for Silence {
    type State = State;
    type Action = Action;
    type Property = Property;

    fn initial(&self) -> State {
        State::default()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if !state.is_expired() {
            actions.extend((0..32).map(|bits| Action {
                client_sends: bits & 1 != 0,
                owner_reports: bits & 2 != 0 && state.contact == 0,
                leader_changes: bits & 4 != 0,
                connection_ends: bits & 8 != 0,
                owner_restarts: bits & 16 != 0,
            }));
        }
    }

    fn step(&self, state: &State, action: Action) -> Result<State, Property> {
        let (rules, mut next) = (self.0, *state);
        let ages = [
            &mut next.answered,
            &mut next.possibly_answered,
            &mut next.measured,
            &mut next.contact,
            &mut next.counted,
        ];
        for age in ages.into_iter().chain(&mut next.renewed).chain(&mut next.shared) {
            *age = (*age + 1).min(2 * TIMEOUT);
        }
        let is_served = action.client_sends && !state.is_detached && next.contact <= LEASE;
        if is_served {
            (next.answered, next.measured) = (0, 0);
        }
        if is_served || (action.owner_restarts && !state.is_detached) {
            next.possibly_answered = 0;
        }
        if action.owner_restarts {
            next.measured = 0;
        }
        next.is_detached |= action.connection_ends || action.owner_restarts;
        next.leader ^= usize::from(action.leader_changes);
        if action.owner_reports {
            (next.contact, next.renewed[next.leader]) = (0, 0);
            if action.leader_changes || is_served {
                let is_listed = rules.owner_reports_silence && next.measured > TIMEOUT / 3;
                next.counted = if is_listed { next.measured } else { 0 };
            }
            if rules.shares_silence && (next.is_detached || !rules.waits_for_disconnect) {
                next.shared = next.shared.max(Some(next.measured));
            }
        } else if action.leader_changes {
            let known = if rules.asks_a_majority {
                next.renewed[0].min(next.renewed[1])
            } else {
                next.renewed[next.leader]
            };
            next.counted = if rules.counts_from_last_lease { known } else { 0 } - LEASE;
        } else if state.contact == 0 {
            next.counted = next.contact - LEASE;
        }
        let known_silence = if action.owner_reports { next.possibly_answered } else { next.contact };
        if next.is_expired() && next.answered < TIMEOUT {
            Err(Property::HeardIsNotExpired)
        } else if known_silence > TIMEOUT + LEASE {
            Err(Property::CreditIsBounded)
        } else {
            Ok(next)
        }
    }

    fn is_fault(&self, _: Action) -> bool {
        false
    }

    /// Always true: time always advances, so this model cannot hang.
    fn is_settled(&self, _: &State) -> bool {
        true
    }

    fn describe(&self, _: &State, action: Action) -> String {
        format!("{action:?}")
    }
}
