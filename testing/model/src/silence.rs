//! A session's silence across any number of elections (invariant 8e).
//!
//! Servers 0 and 1 lead in turn. A third server has the session, and may lose contact for good. Only the current leader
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
}

impl Rules {
    /// The design: every rule.
    pub const ALL: Rules =
        Rules { owner_reports_silence: true, counts_from_last_lease: true, asks_a_majority: true };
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
}

/// The complete state of the model.
#[derive(Clone, Copy, Default, Hash)]
pub struct State {
    answered: i8,
    contact: i8,
    /// The last renewal that each of the two leaders knows of.
    renewed: [i8; 2],
    leader: usize,
    /// The leader expires the session when this reaches the timeout.
    counted: i8,
}

impl Model for Silence {
    type State = State;
    type Action = Action;
    type Property = Property;

    fn initial(&self) -> State {
        State::default()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.counted < TIMEOUT {
            actions.extend((0..8).map(|bits| Action {
                client_sends: bits & 1 != 0,
                owner_reports: bits & 2 != 0 && state.contact == 0,
                leader_changes: bits & 4 != 0,
            }));
        }
    }

    fn step(&self, state: &State, action: Action) -> Result<State, Property> {
        let (rules, mut next) = (self.0, *state);
        for age in
            [&mut next.answered, &mut next.contact, &mut next.counted].into_iter().chain(&mut next.renewed)
        {
            *age = (*age + 1).min(2 * TIMEOUT);
        }
        if action.client_sends && next.contact <= LEASE {
            next.answered = 0;
        }
        next.leader ^= usize::from(action.leader_changes);
        if action.owner_reports {
            (next.contact, next.renewed[next.leader]) = (0, 0);
            if action.leader_changes || action.client_sends {
                let is_listed = rules.owner_reports_silence && next.answered > TIMEOUT / 3;
                next.counted = if is_listed { next.answered } else { 0 };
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
        let known_silence = if action.owner_reports { next.answered } else { next.contact };
        if next.counted >= TIMEOUT && next.answered < TIMEOUT {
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
