//! The session timeout as its client sees it (invariant 8e).
//!
//! A client pings, pauses for any time, and resumes on either of two servers. A resume is answered after its commit, and an abandoned
//! one may arrive at any time. An entry takes any time to commit, and an election may lose it. A server learns of commits and elections
//! only when it reports, and may never report again. Reports take no time; [`lease`](crate::lease) has their delays.
//!
//! All times are ages in steps.

use std::fmt;

use crate::search::Model;

const TIMEOUT: i8 = 3;
const LEASE: i8 = 1;
/// No rule tells older ages apart.
const OLDEST: i8 = 2 * TIMEOUT + LEASE;

/// The rules, each of which can be switched off.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// A new leader counts no silence from before its election.
    pub election_restarts_timeout: bool,
    /// It also waits for the end of all earlier leases.
    pub election_adds_lease: bool,
    /// After a move, the leader waits for the end of the previous server's lease.
    pub move_adds_lease: bool,
    /// A server takes no request a whole timeout after the previous one.
    pub late_request_closes: bool,
}

impl Rules {
    /// The design: every rule.
    pub const ALL: Rules = Rules {
        election_restarts_timeout: true,
        election_adds_lease: true,
        move_adds_lease: true,
        late_request_closes: true,
    };
}

/// The model.
#[derive(Clone, Copy, Debug)]
pub struct Timeout(pub Rules);

/// The property that must hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AnsweredIsNotExpired;

impl fmt::Display for AnsweredIsNotExpired {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a session expired less than T after a request that was answered")
    }
}

/// An event. The numbers are servers.
#[derive(Clone, Copy, Debug)]
pub enum Action {
    TimePasses,
    Ping,
    Resume(usize),
    AbandonedResume(usize),
    Report(usize),
    ProposeExpiry,
    Commit,
    /// The uncommitted entry is lost.
    Election,
}

#[derive(Clone, Copy, Hash)]
enum Entry {
    Attach(usize),
    Expiry,
}

/// The fate of a connection's attach, which its server may not know yet.
#[derive(Clone, Copy, Hash, PartialEq, Eq)]
enum Attach {
    /// The client waits for the response, and sent its request this long ago.
    Waiting(i8),
    Committed,
    Superseded,
}

#[derive(Clone, Copy, Default, Hash)]
struct Server {
    contact: i8,
    /// Its last report to the current leader, or else the election.
    reported: i8,
    unreported_request: Option<i8>,
}

/// The complete state of the model.
#[derive(Clone, Copy, Default, Hash)]
pub struct State {
    answered: i8,
    connection: Option<(usize, Attach)>,
    servers: [Server; 2],
    owner: usize,
    /// The last activity that the leader knows of.
    heard: i8,
    /// The end of the leases of servers that the leader does not wait for. Negative until then.
    other_leases: i8,
    uncommitted: Option<Entry>,
    is_expired: bool,
}

impl State {
    fn has_lease(&self, server: usize) -> bool {
        self.servers[server].contact <= LEASE
    }

    fn is_overdue(&self) -> bool {
        let reported = self.servers[self.owner].reported;
        let is_silent = self.heard - reported >= TIMEOUT || reported >= LEASE + TIMEOUT;
        is_silent && self.heard.min(self.other_leases) >= TIMEOUT
    }

    fn answer(&mut self, server: usize) {
        (self.answered, self.servers[server].unreported_request) = (0, Some(0));
    }

    fn pass_time(&mut self) {
        let grow = |age: &mut i8, oldest: i8| *age = oldest.min(*age + 1);
        grow(&mut self.answered, TIMEOUT);
        grow(&mut self.other_leases, TIMEOUT);
        grow(&mut self.heard, OLDEST);
        if let Some((_, Attach::Waiting(age))) = &mut self.connection {
            grow(age, TIMEOUT);
        }
        for server in &mut self.servers {
            grow(&mut server.contact, LEASE + 1);
            grow(&mut server.reported, LEASE + TIMEOUT);
            server.unreported_request.iter_mut().for_each(|age| grow(age, OLDEST));
        }
    }

    fn report(&mut self, server: usize) {
        let request = std::mem::take(&mut self.servers[server]).unreported_request;
        self.heard = self.heard.min(request.unwrap_or(OLDEST));
        self.connection
            .take_if(|&mut (at, attach)| at == server && (self.is_expired || attach == Attach::Superseded));
    }

    fn attach(&mut self, server: usize, rules: Rules) {
        if server != self.owner && rules.move_adds_lease {
            self.other_leases = -LEASE;
        }
        (self.owner, self.heard) = (server, 0);
        if let Some((_, attach)) = &mut self.connection {
            *attach = match *attach {
                Attach::Waiting(age) => {
                    self.answered = self.answered.min(age);
                    Attach::Committed
                }
                _ => Attach::Superseded,
            };
        }
    }

    fn elect(&mut self, rules: Rules) {
        self.uncommitted = None;
        self.connection.take_if(|(_, attach)| matches!(attach, Attach::Waiting(_)));
        self.servers.iter_mut().for_each(|server| server.reported = 0);
        if rules.election_restarts_timeout {
            (self.heard, self.other_leases) = (0, if rules.election_adds_lease { -LEASE } else { 0 });
        }
    }
}

impl Model for Timeout {
    type State = State;
    type Action = Action;
    type Property = AnsweredIsNotExpired;

    fn initial(&self) -> State {
        State { connection: Some((0, Attach::Committed)), ..State::default() }
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        actions.extend([
            Action::TimePasses,
            Action::Ping,
            Action::Report(0),
            Action::Report(1),
            Action::Election,
        ]);
        if state.uncommitted.is_some() {
            actions.push(Action::Commit);
        } else if !state.is_expired {
            let serving = (0..2).filter(|&server| state.has_lease(server));
            actions
                .extend(serving.flat_map(|server| [Action::Resume(server), Action::AbandonedResume(server)]));
            actions.extend(state.is_overdue().then_some(Action::ProposeExpiry));
        }
    }

    fn step(&self, state: &State, action: Action) -> Result<State, AnsweredIsNotExpired> {
        let (rules, mut next) = (self.0, *state);
        match action {
            Action::TimePasses => next.pass_time(),
            Action::Ping => match state.connection.filter(|&(server, _)| state.has_lease(server)) {
                Some((_, Attach::Waiting(_))) => {}
                Some(_) if state.answered >= TIMEOUT && rules.late_request_closes => next.connection = None,
                Some((server, _)) => next.answer(server),
                None => {}
            },
            Action::Resume(server) => {
                (next.uncommitted, next.connection) =
                    (Some(Entry::Attach(server)), Some((server, Attach::Waiting(0))));
            }
            Action::AbandonedResume(server) => next.uncommitted = Some(Entry::Attach(server)),
            Action::Report(server) => next.report(server),
            Action::ProposeExpiry => next.uncommitted = Some(Entry::Expiry),
            Action::Commit => match next.uncommitted.take() {
                Some(Entry::Attach(server)) => next.attach(server, rules),
                Some(Entry::Expiry) => next.is_expired = true,
                None => {}
            },
            Action::Election => next.elect(rules),
        }
        if next.is_expired && next.answered < TIMEOUT { Err(AnsweredIsNotExpired) } else { Ok(next) }
    }

    fn is_fault(&self, action: Action) -> bool {
        matches!(action, Action::AbandonedResume(_) | Action::Election)
    }

    /// The session of a client that stops must expire.
    fn is_settled(&self, state: &State) -> bool {
        state.is_expired
    }

    fn describe(&self, _: &State, action: Action) -> String {
        format!("{action:?}")
    }
}
