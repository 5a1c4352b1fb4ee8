//! Scripted scenarios, for the tests in `tests/scripts`.
//!
//! A script injects its own faults and drives its own clients. The checkers of clients, logs and states observe it, and the seed
//! only varies delays, clocks and limits.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;

use ostler_diagnosis::Cause;
use ostler_types::SessionId;

use crate::client::Client;
use crate::faults::slow_minority::SlowDisk;
use crate::world::World;
use crate::{Micros, Options, Scenario, Trace};

const SEEDS: u64 = 4;
/// The resolution of measured times.
pub const POLL: Duration = Duration::from_millis(10);
const WAIT_LIMIT: Duration = Duration::from_secs(120);
/// Lines of the trace that a failed script prints.
const TAIL: usize = 80;

pub const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

pub const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn micros(duration: Duration) -> Micros {
    duration.as_micros() as Micros
}

/// Runs a script on a healthy ensemble, once for each seed. Then ends its faults and runs the final checks.
pub fn run(servers: u8, script: impl Fn(&mut Script)) {
    for seed in 0..SEEDS {
        let options =
            Options { servers, clients: 0, programs: 0, scenario: Scenario::Chaos, ..Options::new(seed) };
        let mut run = Script { world: World::new(options, Trace::new(true, false)) };
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| run.play(&script))) {
            let lines: Vec<&str> = run.world.trace.tail().collect();
            eprintln!(
                "{}\nseed {seed}, {servers} servers",
                lines[lines.len().saturating_sub(TAIL)..].join("\n")
            );
            resume_unwind(panic);
        }
    }
}

/// A client and its first session.
#[derive(Clone, Copy, Debug)]
pub struct Session {
    client: usize,
    id: SessionId,
}

impl Session {
    fn ephemeral(self) -> String {
        format!("/client-{}", self.client)
    }
}

/// Servers are numbered from 0.
pub struct Script {
    world: World,
}

/// The course of a run.
impl Script {
    fn play(&mut self, script: impl Fn(&mut Script)) {
        self.world.poll_sessions();
        self.time_until("a healthy ensemble", |Script { world }| {
            world.leader().is_some() && world.steady_since() + micros(seconds(3)) < world.now
        });
        script(self);
        let faults_over = self.world.end_faults();
        self.world.run_until(faults_over);
        self.world.settle(faults_over, 0);
        self.assert_promises();
    }

    #[track_caller]
    pub fn wait(&mut self, length: Duration) {
        self.world.run_until(self.world.now + micros(length));
        self.assert_promises();
    }

    /// Runs until a condition holds, and returns how long that took.
    #[track_caller]
    pub fn time_until(&mut self, what: &str, holds: impl Fn(&Script) -> bool) -> Duration {
        let mut waited = Duration::ZERO;
        while !holds(self) {
            assert!(waited < WAIT_LIMIT, "timed out waiting for {what}");
            self.wait(POLL);
            waited += POLL;
        }
        waited
    }

    #[track_caller]
    fn assert_promises(&self) {
        if let Some(violation) = &self.world.failure {
            panic!("{}: {}", violation.promise.name(), violation.why);
        }
    }

    /// Returns how often the run has reached a branch that `World::rare` marks.
    pub fn marks(&self, what: &str) -> u64 {
        self.world.outcome.rare.get(what).copied().unwrap_or(0)
    }
}

/// Servers.
impl Script {
    pub fn servers(&self) -> Vec<usize> {
        (0..self.world.servers.len()).collect()
    }

    pub fn leader(&self) -> usize {
        self.elected().expect("there is a leader")
    }

    /// Returns the leader, unless there is none.
    pub fn elected(&self) -> Option<usize> {
        self.world.leader()
    }

    /// Returns the time of the last election.
    pub fn led_since(&self) -> Micros {
        self.world.promises.expiry.led_since()
    }

    /// Returns the number of connections that servers have closed for a reason.
    pub fn closed_for(&self, reason: &str) -> u64 {
        self.world.promises.connections.closed.get(reason).copied().unwrap_or(0)
    }

    pub fn followers(&self) -> Vec<usize> {
        self.servers().into_iter().filter(|&server| server != self.leader()).collect()
    }

    pub fn kill(&mut self, server: usize) {
        self.world.trouble(self.world.now);
        self.world.die(server, false);
    }

    pub fn start(&mut self, server: usize) {
        self.world.trouble(self.world.now);
        self.world.start(server);
    }

    pub fn pause(&mut self, server: usize, length: Duration) {
        assert!(self.world.pause(server, micros(length)), "the server is down or paused");
    }

    pub fn isolate(&mut self, server: usize, length: Duration) {
        self.world.isolate(server, self.world.now + micros(length));
    }

    pub fn slow_disk(&mut self, server: usize, fsync: Duration, length: Duration) {
        let until = self.world.now + micros(length);
        self.world.servers[server].slow_disk = SlowDisk::constant(until, micros(fsync));
        self.world.trouble(until + micros(fsync));
    }
}

/// Clients.
impl Script {
    /// Opens a session with an ephemeral znode. Its client sends heartbeats, and reconnects only to `servers`.
    pub fn open(&mut self, servers: &[usize], timeout: Duration) -> Session {
        let client = self.world.clients.len();
        let new = Client::scripted(client, servers, timeout.as_millis() as u32, &mut self.world.random);
        self.world.clients.push(new);
        self.world.client_at(client, self.world.now);
        self.time_until("a session", |run| run.world.clients[client].is_up());
        let session = Session { client, id: self.world.clients[client].session().expect("it is connected") };
        self.world.create_ephemeral(client, &session.ephemeral());
        self.time_until("the ephemeral znode", |run| run.world.clients[client].is_idle());
        session
    }

    /// Sets the servers to which a client reconnects.
    pub fn redirect(&mut self, session: Session, servers: &[usize]) {
        self.world.clients[session.client].restrict_to(servers);
    }

    /// Stops a client's process, which keeps its connection.
    pub fn freeze(&mut self, session: Session, length: Duration) {
        self.world.stall(session.client, micros(length));
    }

    /// Closes a client's connection. It reconnects after `away`.
    pub fn disconnect(&mut self, session: Session, away: Duration) {
        assert!(self.world.vanish(session.client, micros(away), true), "the client is disconnected");
    }

    /// Sends a ping, even if the client is frozen.
    pub fn ping(&mut self, session: Session) {
        let socket = self.world.clients[session.client].socket().expect("it is connected");
        self.world.send_pings(session.client, socket, 1);
    }

    pub fn start_write(&mut self, session: Session) {
        assert!(self.is_connected(session), "the client is disconnected");
        self.world.set_data(session.client, &session.ephemeral());
    }

    /// Returns the latency of a successful write.
    #[track_caller]
    pub fn write(&mut self, session: Session) -> Duration {
        let (before, unanswered) = (self.last_write(session), self.world.outcome.unknown);
        self.start_write(session);
        let latency = self.time_until("a response", |run| run.world.clients[session.client].is_idle());
        assert!(
            self.last_write(session) != before && self.world.outcome.unknown == unanswered,
            "the write failed"
        );
        latency
    }

    fn last_write(&self, session: Session) -> Option<Vec<u8>> {
        self.world.promises.model.znodes.now(&session.ephemeral()).map(|znode| znode.bytes().to_vec())
    }

    pub fn is_connected(&self, session: Session) -> bool {
        let client = &self.world.clients[session.client];
        client.is_up() && client.session() == Some(session.id)
    }

    /// Whether the log still has the session and its ephemeral znode.
    pub fn is_alive(&self, session: Session) -> bool {
        let model = &self.world.promises.model;
        let is_alive = model.sessions[&session.id].end.is_none();
        assert_eq!(
            model.znodes.now(&session.ephemeral()).is_some(),
            is_alive,
            "the ephemeral of {session:?}"
        );
        is_alive
    }

    /// Returns how often the session has been resumed.
    pub fn reconnects(&self, session: Session) -> usize {
        self.world.promises.model.sessions[&session.id].attached.len() - 1
    }

    #[track_caller]
    pub fn time_until_expiry(&mut self, session: Session) -> Duration {
        self.time_until("the expiry", |run| !run.is_alive(session))
    }

    /// Waits for the expiry, and returns the cause that `ostler session explain` reports.
    #[track_caller]
    pub fn cause(&mut self, session: Session) -> Cause {
        self.time_until_expiry(session);
        let cause =
            self.world.query_diagnosis(session.id).unwrap_or_else(|violation| panic!("{}", violation.why));
        cause.expect("a server has a record of the end")
    }
}
