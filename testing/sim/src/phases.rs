//! The phases of a run, and the final checks.

use std::collections::{BTreeMap, BTreeSet};

use ostler_engine::Admission;
use ostler_types::SessionId;

use crate::faults::divergence::has_diverged;
use crate::promises::at_rest::Held;
use crate::promises::{CheckResult, Checkers, Violation, violation};
use crate::server::Server;
use crate::world::World;
use crate::{Failure, Micros, Outcome, Promise, Scenario};

const SECOND: Micros = 1_000_000;
/// Time for which clients keep working after the last fault.
pub(crate) const AFTERWARDS: Micros = 8 * SECOND;
/// The same under pressure, where runs are short. Servers get the rest of that time to settle.
const AFTER_PRESSURE: Micros = 2 * SECOND;
/// Time limit for the targeted requests that exercise every checker.
const DRILLS: Micros = 40 * SECOND;
/// Timeout until every client has a session again and every request has its response.
const SETTLE_TIMEOUT: Micros = 30 * SECOND;

impl World {
    /// Runs all phases: faults, load without faults, no load, and the final checks.
    pub(crate) fn whole_run(mut self) -> Result<Outcome, Box<Failure>> {
        self.begin_faults();
        self.poll_sessions();
        if self.options.scenario == Scenario::Weeks {
            self.alternate_faults_and_rests();
        }
        self.run_until(self.options.faults_ms * 1_000);
        let faults = self.end_faults();
        let is_pressed = self.options.pressure > 0;
        let afterwards = if is_pressed { AFTER_PRESSURE } else { AFTERWARDS };
        self.run_until(faults + afterwards);
        self.judge_lines();
        if self.options.greedy > 0 {
            self.judge_flood();
        }
        if self.options.has_probes() {
            self.judge_degradation();
        }
        self.judge_placement();
        // Continue until every checker has checked something.
        let deadline = self.now.max(faults + AFTERWARDS) + DRILLS;
        while self.failure.is_none()
            && self.now < deadline
            && self.promises.none_was_idle(&self.options).is_err()
        {
            self.run_until(self.now + SECOND);
        }
        if self.options.seed.is_multiple_of(if is_pressed { 15 } else { 4 }) {
            self.lose_one();
        }
        self.settle(faults, AFTERWARDS - afterwards);
        self.outcome.checks = self.promises.checks();
        self.outcome.closed = self.promises.connections.closed.clone();
        self.outcome.proxies = self.promises.proxy_moves.counts.clone();
        self.outcome.watch_events = self.promises.watches.events;
        self.outcome.comparisons = self.promises.history.comparisons;
        self.finish()
    }

    /// Stops the load, waits until all requests are answered, and runs the final checks. The faults ended at `faults`.
    pub(crate) fn settle(&mut self, faults: Micros, extra: Micros) {
        self.is_quiet = true;
        let flood_drain_us = if self.options.greedy > 0 { self.flood_drain_us() } else { 0 };
        // A program needs up to a dozen sequential writes to finish its work.
        let deadline = self.now
            + extra
            + SETTLE_TIMEOUT.max(self.pipeline_drain_us()).max(flood_drain_us)
            + 6 * self.options.scenario.slack_us();
        // The last zxid at a time when no request was pending. Frames in flight arrive afterwards.
        let mut due = None;
        while self.failure.is_none() {
            let is_settled = self.is_settled();
            let held = if is_settled { self.held() } else { Vec::new() };
            let is_at_rest = self.promises.at_rest.look(&held);
            if let Some(due) = due.filter(|_| is_at_rest.is_err()) {
                // Prefer a violation that a client could observe, because it is more informative.
                let result = self.final_checks(due);
                self.check(result);
            }
            self.check(is_at_rest);
            if is_settled && due.is_some() && held.is_empty() {
                break;
            }
            due = is_settled.then_some(self.promises.model.zxid);
            if self.now >= deadline && !is_settled {
                let why = self.unsettled();
                let why =
                    format!("not settled {} s after the last fault: {why}", (self.now - faults) / SECOND);
                self.fail(Violation::new(Promise::Recovery, why));
                break;
            }
            self.run_until(self.now + SECOND / 2);
        }
        if let Some(due) = due.filter(|_| self.failure.is_none()) {
            let result = self.final_checks(due);
            self.check(result);
        }
    }

    fn is_settled(&self) -> bool {
        self.unsettled().is_empty()
    }

    /// Returns the members according to the server with the highest applied index.
    fn members(&self) -> Vec<u8> {
        let processes = self.servers.iter().filter_map(|server| server.process.as_ref());
        let furthest = processes.max_by_key(|process| process.core.applied());
        furthest.map_or_else(Vec::new, |process| {
            process.state.read().membership().members.keys().map(|slot| slot.0).collect()
        })
    }

    /// Describes the outstanding work.
    fn unsettled(&self) -> String {
        let mut words = Vec::new();
        let members = self.members();
        let processes = || {
            let servers = self.servers.iter().filter(|server| members.contains(&server.id));
            servers.filter_map(|server| server.process.as_ref())
        };
        let leaders = processes().filter(|process| process.core.is_leader()).count();
        if leaders != 1 {
            words.push(format!("{leaders} leaders"));
        }
        let applied: Vec<u64> = processes().map(|process| process.core.applied().0).collect();
        if applied.iter().any(|&index| index != applied[0]) {
            words.push(format!("applied {applied:?}"));
        }
        for server in self.servers.iter().filter(|server| members.contains(&server.id)) {
            if server.process.is_none() {
                words.push(format!("server {} is not running", server.id));
            }
        }
        for (server, process) in members.iter().zip(processes()) {
            if !process.core.is_serving() || !process.core.is_settled() {
                words.push(format!("server {server} has {:?} pending", process.core.status().pending));
            }
            if !process.gate.growth_allowed() || !process.gate.writes_allowed() {
                words.push(format!("server {server} still refuses writes for lack of memory or disk space"));
            }
        }
        if let Some(server) = self.undetected_divergence() {
            words.push(format!("server {server} serves a diverged state"));
        }
        for (number, client) in self.clients.iter().enumerate() {
            if !client.is_idle() || client.socket().is_some_and(|socket| self.is_moving(socket)) {
                words.push(format!("client {number} waits for {}", client.awaited()));
            }
        }
        for program in 0..self.programs.len() {
            if !self.program_is_settled(program) {
                words.push(format!("client {} waits", self.clients.len() + program));
            }
        }
        words.join(", ")
    }

    /// Returns the resources that servers still hold without any load.
    fn held(&self) -> Vec<Held> {
        let (members, mut held) = (self.members(), Vec::new());
        for (server, machine) in self.servers.iter().enumerate() {
            let Some(process) = machine.process.as_ref().filter(|_| members.contains(&machine.id)) else {
                continue;
            };
            // A vanished client may have left a connection with pending requests.
            let is_left = self.sockets.iter().any(|socket| socket.server == server && socket.is_left());
            let now = machine.clock.now(self.now);
            let workers = process.workers.iter().filter(|_| !is_left);
            let by_frontends = workers.flat_map(|worker| worker.frontend.leak_check(now));
            let all = process.core.leak_check().into_iter().chain(by_frontends);
            held.extend(all.map(|(what, count)| (server, what, count)));
        }
        held
    }

    /// Returns the kind and path of the watches that servers hold for each session. Watches on znodes that never exist
    /// are omitted, because clients do not track them.
    fn held_watches(&self) -> BTreeMap<SessionId, BTreeSet<(String, String)>> {
        let mut held: BTreeMap<SessionId, BTreeSet<(String, String)>> = BTreeMap::new();
        let processes = self.servers.iter().filter_map(|server| server.process.as_ref());
        let facts = processes.flat_map(|process| &process.workers).flat_map(|it| it.frontend.watch_info());
        for fact in facts.filter(|fact| !fact.path.starts_with("/none")) {
            let of_session = held.entry(fact.session).or_default();
            for how in fact.modes.to_string().split(',') {
                of_session.insert((how.to_owned(), fact.path.clone()));
            }
        }
        held
    }

    /// Runs the final checks. Every client must have received the events up to zxid `due`.
    fn final_checks(&mut self, due: i64) -> CheckResult {
        let members = self.members();
        let of = |server: &Server| members.contains(&server.id) && server.process.is_some();
        let running: Vec<usize> = (0..self.servers.len()).filter(|&at| of(&self.servers[at])).collect();
        for &server in &running {
            let process = self.servers[server].process.as_ref().expect("the process is running");
            let state = process.state.read();
            if !has_diverged(&state) {
                self.promises.history.digest(server, process.core.applied().0, state.agreement_digest())?;
            }
        }
        self.query_diagnoses()?;
        let Some(&one) = running.first() else { return violation!(Recovery, "no member runs at the end") };
        self.compare_states(one)?;
        for &server in &running {
            let state = self.servers[server].process.as_ref().expect("the process is running").state.read();
            let Checkers { replicas, model, .. } = &mut self.promises;
            if server == one {
                replicas.check_all(server, &state, model)?;
            } else {
                replicas.check(server, &state, model)?;
            }
        }
        let process = self.servers[one].process.as_ref().expect("the process is running");
        let state = process.state.read();
        for (client, driver) in self.clients.iter().enumerate() {
            let session = driver.session().unwrap_or(SessionId::NONE);
            if state.session(session).is_none() {
                return violation!(
                    Ended,
                    "client {client} still uses session {session}, which does not exist"
                );
            }
        }
        let (programs, model) = (self.clients.len(), &self.promises.model);
        for client in programs..programs + self.programs.len() {
            let session = self.promises.client_expiry.session_of(client).unwrap_or(SessionId::NONE);
            if state.session(session).is_none() {
                return violation!(
                    Ended,
                    "client {client} still uses session {session}, which does not exist"
                );
            }
            self.promises.continuity.finish(client, session, model)?;
        }
        self.promises.client_answers.finish(model)?;
        self.promises.client_watches.finish(due, model)?;
        drop(state);
        let held = self.held_watches();
        let checkers = &mut self.promises;
        for (number, client) in self.clients.iter_mut().enumerate() {
            let session = client.session().unwrap_or(SessionId::NONE);
            let table = client.table();
            checkers.watches.shown(number, table, due, &checkers.model)?;
            // An abandoned connection keeps its watches until its unsent bytes are dropped.
            let is_left = self.sockets.iter().any(|socket| socket.client == number && socket.is_left());
            // Otherwise an event may still be in flight.
            if checkers.model.zxid == due && !is_left {
                checkers.watches.are_held(number, table, held.get(&session).unwrap_or(&BTreeSet::new()))?;
            }
        }
        // The scenario `weeks` also settles before each rest.
        if self.now < self.options.faults_ms * 1_000 { Ok(()) } else { checkers.none_was_idle(&self.options) }
    }
}
