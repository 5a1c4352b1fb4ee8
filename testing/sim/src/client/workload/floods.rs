//! Greedy clients, which all send a backlog at the same moment, and two quiet clients beside them.
//!
//! Floods are brief, because they take long to simulate. Some start just before a fault. One more follows the faults, and only that
//! one is held to the bounds of the fairness checker.

use ostler_wire::Request;
use ostler_wire::multi::WriteOp;

use super::{Client, Purpose, create};
use crate::promises::fairness::{Bounds, work_of};
use crate::server::SESSION_TIMEOUT_MS;
use crate::world::{Event, QUEUE_BYTES, World};
use crate::{Micros, Options, Random};

const SECOND: Micros = 1_000_000;
/// The last byte of the address that all greedy clients but two share with a quiet one.
const CROWD: u8 = 4;
/// The backlog of a single client's address in the judged flood: six times the leader's window. The crowd has three times as much.
const WORK: u64 = 24_000;
/// The same during faults, and on servers with tight limits or slow commits.
const BRIEF_WORK: u64 = 4_000;
/// Minimum interval between floods during faults, and the longest time by which one precedes its fault.
const REST_US: Micros = 7 * SECOND;
const LEAD_US: Micros = 12_000;
/// Interval of a quiet client's requests between floods. It keeps the leader aware that several clients write.
const QUIET_US: Micros = 400_000;
const POLL_US: Micros = 2_000;
/// Maximum size of a check in a multi.
const CHECK_BYTES: usize = 32;

/// The part of a client whose service is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::client) enum Role {
    Quiet,
    Greedy,
    Probe { server: usize },
}

#[derive(Clone, Copy, Debug)]
enum Shape {
    Small,
    Large,
    Multi,
    /// A small write and a read.
    Pair,
}

impl Client {
    /// Creates the clients that take part in floods, numbered from `first`.
    pub(crate) fn for_floods(first: usize, options: &Options, random: &mut Random) -> Vec<Client> {
        let hosts = [2, 3].into_iter().chain(std::iter::repeat(CROWD));
        let greedy = hosts.take(options.greedy).map(|host| (Role::Greedy, host));
        let quiet = [(Role::Quiet, CROWD), (Role::Quiet, 5)].into_iter().filter(|_| options.greedy > 0);
        let new = |((role, host), number)| {
            let usual = Client::new(number, random);
            Client { role: Some(role), host, keeper: None, may_read_only: false, ..usual }
        };
        greedy.chain(quiet).zip(first..).map(new).collect()
    }

    pub(crate) fn has_role(&self) -> bool {
        self.role.is_some()
    }
}

impl World {
    /// Returns the shortest session timeout of a client. Pings wait behind a backlog, so a greedy client needs three times the wait
    /// that the fairness checker allows.
    pub(in crate::client) fn shortest_timeout_ms(&self, client: usize) -> u32 {
        if self.clients[client].probed_server().is_some() {
            return super::probes::TIMEOUT_MS;
        }
        let is_greedy = self.clients[client].role == Some(Role::Greedy);
        let wait_ms = if is_greedy { Bounds::of(&self.options, true).greedy_us / 1_000 } else { 0 };
        self.options.scenario.shortest_timeout_ms().max(3 * wait_ms as u32).min(*SESSION_TIMEOUT_MS.end())
    }

    /// May schedule a flood whose backlog meets the fault that is due after `delay`.
    pub(crate) fn flood_before_fault(&mut self, delay: Micros) {
        if self.options.greedy > 0 && self.now + delay >= self.next_flood {
            self.next_flood = self.now + delay + REST_US;
            let lead = self.random.below(LEAD_US);
            self.at(delay.saturating_sub(lead), Event::Flood);
        }
    }

    pub(crate) fn flood_during_faults(&mut self) {
        if !self.is_calm {
            self.rare("floods during faults");
            self.start_flood(BRIEF_WORK);
        }
    }

    /// With a small queue, a follower forwards the backlog of earlier floods at about one write per commit.
    pub(crate) fn flood_drain_us(&self) -> Micros {
        200 * self.options.scenario.commit_us()
    }

    /// Waits until the ensemble has recovered, and runs a flood under the fairness checker.
    pub(crate) fn judge_flood(&mut self) {
        // The small queues of some runs are a fault: they hold less than the leader's window, and would drop its appends.
        let has_usual_queues = std::mem::replace(&mut self.links.queue_bytes, QUEUE_BYTES) == QUEUE_BYTES;
        let deadline = self.now + 60 * SECOND + self.flood_drain_us();
        while !self.is_ready_for_flood() {
            if self.failure.is_some() || self.now > deadline {
                return;
            }
            self.run_until(self.now + SECOND / 10);
        }
        self.promises.fairness.begin(Bounds::of(&self.options, has_usual_queues));
        let is_slow = self.options.is_tight || self.options.scenario.commit_us() > 0;
        self.start_flood(if is_slow { BRIEF_WORK } else { WORK });
        while self.failure.is_none() && self.promises.fairness.has_backlog() {
            self.run_until(self.now + POLL_US);
            let result = self.promises.fairness.look(self.now);
            self.check(result);
        }
        self.promises.fairness.end();
    }

    /// An idle client may not have noticed yet that its server lost power, or that a fault has reset its connection.
    pub(super) fn is_served(&self, client: &Client) -> bool {
        client.socket().is_some_and(|it| {
            self.sockets[it].at_server.is_some()
                && !self.sockets[it].resets_soon
                && !self.sockets[it].loses_next_answer
        })
    }

    fn is_ready_for_flood(&self) -> bool {
        let is_ready = |client: &Client| match client.role {
            Some(Role::Greedy) => client.is_idle() && self.is_served(client),
            Some(Role::Quiet) => {
                client.is_up()
                    && self.is_served(client)
                    && !client.pending.iter().any(|sent| matches!(sent.what, Purpose::Close))
            }
            Some(Role::Probe { .. }) | None => true,
        };
        self.trouble_until + self.options.scenario.slack_us() + 5 * SECOND < self.now
            && self.leader().is_some()
            && self.undetected_divergence().is_none()
            && self.clients.iter().all(is_ready)
    }

    /// Makes each idle greedy client send its part of the backlog, and wakes the quiet ones.
    fn start_flood(&mut self, work: u64) {
        self.note(format_args!("flood"));
        for client in 0..self.clients.len() {
            let is_able = self.clients[client].is_idle() && self.stalled_until(client) <= self.now;
            match self.clients[client].role.filter(|_| is_able) {
                Some(Role::Greedy) if self.clients[client].host == CROWD => {
                    self.send_backlog(client, 3 * work / (self.options.greedy as u64 - 2));
                }
                Some(Role::Greedy) => self.send_backlog(client, work),
                Some(Role::Quiet) => {
                    self.clients[client].next_request = self.now;
                    self.client_at(client, self.now + POLL_US);
                }
                Some(Role::Probe { .. }) | None => {}
            }
        }
    }

    fn send_backlog(&mut self, client: usize, mut work: u64) {
        use Shape::*;
        let mixes: [&[Shape]; 5] =
            [&[Small], &[Large], &[Multi], &[Multi], &[Small, Small, Pair, Pair, Large, Multi]];
        let shapes = self.random.pick(&mixes);
        // A session that alternates between top-level znodes changes its class while its earlier writes wait.
        let paths = &["/greed", "/more", "/most"][..self.random.pick(&[1, 1, 3])];
        for path in paths {
            self.send_counted(client, Purpose::Write(None), &Request::Create(create(path, b"", 0)));
        }
        while work > 0 {
            let (shape, path) = (self.random.pick(shapes), self.random.pick(paths));
            work = work.saturating_sub(self.send_shape(client, shape, path));
        }
    }

    /// Returns the work that was sent.
    fn send_shape(&mut self, client: usize, shape: Shape, path: &str) -> u64 {
        let mark = self.next_mark(client);
        let mut data = mark.text().into_bytes();
        if let Shape::Large = shape {
            data.resize(self.max_frame.min(600_000) - 200, b' ');
        }
        let request = if let Shape::Multi = shape {
            let checks = self.random.pick(&[100, 1_500]).min(self.max_frame / CHECK_BYTES);
            let mut ops = vec![WriteOp::Check { path: path.into(), version: -1 }; checks];
            ops.push(WriteOp::SetData { path: path.into(), data: Some(&data), version: -1 });
            Request::Multi(ops)
        } else {
            Request::SetData { path: path.into(), data: Some(&data), version: -1 }
        };
        self.send_counted(client, Purpose::Write(Some(mark)), &request);
        if let Shape::Pair = shape {
            self.send_exists(client, path);
        }
        work_of(&request)
    }

    fn send_exists(&mut self, client: usize, path: &str) {
        self.send_counted(
            client,
            Purpose::Read { watch: None },
            &Request::Exists { path: path.into(), watch: false },
        );
    }

    fn send_counted(&mut self, client: usize, what: Purpose, request: &Request<'_>) {
        let Client { role, host, .. } = self.clients[client];
        let fairness = &mut self.promises.fairness;
        fairness.sent(client, role == Some(Role::Quiet), self.now);
        match (&what, role) {
            (&Purpose::Write(Some(mark)), Some(Role::Quiet)) => fairness.quiet_write(mark),
            (&Purpose::Write(Some(mark)), _) => fairness.greedy_write(mark, host, work_of(request)),
            _ => {}
        }
        self.request(client, what, request);
    }

    /// Runs one iteration of a connected client. A quiet one sends one request at a time.
    pub(in crate::client) fn play_role(&mut self, client: usize, role: Role) {
        let state = &mut self.clients[client];
        if let Role::Probe { server } = role {
            self.play_probe(client, server);
        } else if role == Role::Greedy {
            state.next_request = Micros::MAX;
        } else if !self.is_quiet && state.next_request <= self.now && state.pending.is_empty() {
            state.next_request = self.now + if self.promises.fairness.has_backlog() { 0 } else { QUIET_US };
            match self.random.below(8) {
                0 => self.send_counted(
                    client,
                    Purpose::Write(None),
                    &Request::Create(create("/quiet", b"", 0)),
                ),
                1 | 2 => self.send_exists(client, "/quiet"),
                _ => drop(self.send_shape(client, Shape::Small, "/quiet")),
            }
        }
    }
}
