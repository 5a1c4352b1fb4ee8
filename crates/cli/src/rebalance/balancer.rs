//! Decides which connection to close next, and when to stop. Clients choose their next server themselves, so the decision
//! follows from the latest measurement and from where the clients went so far.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Serialize;

/// Time for a client to reconnect. The Java client pauses for up to 2 s, and for 1 s more after each failed attempt.
const RECONNECT_TIME: Duration = Duration::from_secs(10);
/// Maximum number of times that one client is disconnected.
const MAX_CLOSES: usize = 3;
/// A server is given up after this many closes in a row, times the number of servers, that filled no emptier server. For
/// clients that choose at random, the probability of such a series is below 0.005 %.
const FUTILE_PER_SERVER: usize = 10;
/// Number of clients that may be disconnected at once before any has come back. Each one that does allows one more.
const FIRST_AWAY: usize = 5;

#[derive(Clone, Copy)]
pub(super) struct Policy {
    pub(super) tolerance_percent: usize,
    pub(super) includes_keeper: bool,
}

/// The connections of one server.
#[derive(Clone)]
pub(super) struct Load {
    pub(super) server: i64,
    pub(super) direct: usize,
    pub(super) keeper: usize,
    pub(super) proxied: usize,
    /// The direct and Keeper clients, or the newest of them if there are thousands.
    pub(super) clients: Vec<Client>,
}

/// A connection that can be closed.
#[derive(Clone, Debug)]
pub(super) struct Client {
    pub(super) server: i64,
    pub(super) session: String,
    pub(super) attach: u32,
    pub(super) ephemerals: u32,
    pub(super) is_keeper: bool,
}

/// The actual and the desired number of a server's connections.
#[derive(Debug, Serialize)]
pub(super) struct Share {
    pub(super) server: i64,
    pub(super) connections: usize,
    pub(super) proxied: usize,
    pub(super) clickhouse: usize,
    pub(super) target: usize,
    pub(super) excess: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Totals {
    pub(super) closed: usize,
    pub(super) moved: usize,
    pub(super) returned: usize,
    pub(super) missing: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Outcome {
    Planned,
    Balanced,
    OnlySparedLeft,
    ClientsStay,
    ClientsMissing,
    Failed,
}

pub(super) enum Step {
    Close(Client),
    /// Measure again.
    Wait,
    Done(Outcome),
}

pub(super) struct Balancer {
    policy: Policy,
    /// The last measurement, without the connections that have been closed.
    loads: Vec<Load>,
    /// Disconnected clients that have not been seen again, with the time of the close.
    away: Vec<(Client, Duration)>,
    /// Number of closes by session.
    closes: BTreeMap<String, usize>,
    /// By server, the number of closes in a row that filled no emptier server.
    futile: BTreeMap<i64, usize>,
    totals: Totals,
}

impl Load {
    fn count(&self) -> usize {
        self.direct + self.keeper + self.proxied
    }

    fn remove(&mut self, gone: &Client) {
        if let Some(at) =
            self.clients.iter().position(|it| it.session == gone.session && it.attach == gone.attach)
        {
            let count = if self.clients.remove(at).is_keeper { &mut self.keeper } else { &mut self.direct };
            *count = count.saturating_sub(1);
        }
    }
}

impl Balancer {
    pub(super) fn new(policy: Policy, loads: Vec<Load>) -> Balancer {
        let (closes, futile) = (BTreeMap::new(), BTreeMap::new());
        Balancer { policy, loads, away: Vec::new(), closes, futile, totals: Totals::default() }
    }

    pub(super) fn totals(&self) -> Totals {
        self.totals
    }

    pub(super) fn shares(&self) -> Vec<Share> {
        let share = |(load, target): (&Load, usize)| Share {
            server: load.server,
            connections: load.count(),
            proxied: load.proxied,
            clickhouse: load.keeper,
            target,
            excess: load.count().saturating_sub(target),
        };
        self.loads.iter().zip(self.targets(|load| self.spared(load))).map(share).collect()
    }

    /// Returns the outcome if no client needs to move.
    pub(super) fn outcome(&self) -> Option<Outcome> {
        if self.is_near(&self.targets(|_| 0)) {
            return Some(Outcome::Balanced);
        }
        self.is_near(&self.targets(|load| self.spared(load))).then_some(Outcome::OnlySparedLeft)
    }

    pub(super) fn next(&self) -> Step {
        let Totals { moved, returned, missing, .. } = self.totals;
        let targets = self.targets(|load| self.immovable(load));
        let fullest = self.loads.iter().zip(&targets).filter(|(load, target)| load.count() > **target);
        let fullest = fullest.max_by_key(|(load, target)| load.count() - **target);
        // Clients without ephemerals hold no locks. Among equals, the oldest connection goes first.
        let client = fullest.and_then(|(load, _)| {
            let candidates =
                load.clients.iter().filter(|it| self.is_included(it) && self.closes_of(it) < MAX_CLOSES);
            candidates.rev().min_by_key(|it| (self.closes_of(it), it.is_keeper, it.ephemerals > 0))
        });
        let may_close = self.away.len() + missing < FIRST_AWAY + moved + returned;
        match client.filter(|_| !self.is_near(&targets)) {
            Some(client) if may_close => Step::Close(client.clone()),
            _ if !self.away.is_empty() => Step::Wait,
            _ if missing > moved + returned => Step::Done(Outcome::ClientsMissing),
            _ => Step::Done(self.outcome().unwrap_or(Outcome::ClientsStay)),
        }
    }

    pub(super) fn closed(&mut self, client: Client, now: Duration) {
        self.not_found(&client);
        self.totals.closed += 1;
        self.away.push((client, now));
    }

    /// Forgets a connection until the next measurement. The attempt counts, so that it is not repeated without end.
    pub(super) fn not_found(&mut self, client: &Client) {
        *self.closes.entry(client.session.clone()).or_default() += 1;
        self.loads.iter_mut().for_each(|load| load.remove(client));
    }

    /// Takes a new measurement, and finds the disconnected clients in it.
    pub(super) fn measured(&mut self, mut loads: Vec<Load>, now: Duration) {
        // A connection is listed until its last requests are answered.
        for (client, _) in &self.away {
            loads.iter_mut().for_each(|load| load.remove(client));
        }
        let shares = self.shares();
        let before = std::mem::take(&mut self.loads);
        let known: BTreeSet<&str> =
            before.iter().flat_map(|load| &load.clients).map(|it| &*it.session).collect();
        let clients = || loads.iter().flat_map(|load| &load.clients);
        let by_session: BTreeMap<&str, &Client> = clients().map(|it| (&*it.session, it)).collect();
        // A Keeper client comes back with a new session.
        let mut successors = clients().filter(|it| it.is_keeper && !known.contains(&*it.session));
        for (client, since) in std::mem::take(&mut self.away) {
            let resumed = by_session.get(&*client.session).copied();
            let Some(back) = resumed.or_else(|| if client.is_keeper { successors.next() } else { None })
            else {
                match now.saturating_sub(since) < RECONNECT_TIME {
                    true => self.away.push((client, since)),
                    false => self.totals.missing += 1,
                }
                continue;
            };
            self.closes.insert(back.session.clone(), self.closes_of(&client));
            let has_moved = back.server != client.server;
            *if has_moved { &mut self.totals.moved } else { &mut self.totals.returned } += 1;
            let had_room = shares.iter().any(|it| it.server == back.server && it.connections < it.target);
            let futile = self.futile.entry(client.server).or_default();
            *futile = if has_moved && had_room { 0 } else { *futile + 1 };
        }
        self.loads = loads;
    }

    fn closes_of(&self, client: &Client) -> usize {
        self.closes.get(&client.session).copied().unwrap_or(0)
    }

    fn spared(&self, load: &Load) -> usize {
        load.proxied + if self.policy.includes_keeper { 0 } else { load.keeper }
    }

    /// The number of a server's connections that are spared, or that closing has failed to move.
    fn immovable(&self, load: &Load) -> usize {
        if self.futile.get(&load.server).is_some_and(|&futile| futile >= FUTILE_PER_SERVER * self.loads.len())
        {
            return load.count();
        }
        let exhausted =
            load.clients.iter().filter(|it| self.is_included(it) && self.closes_of(it) >= MAX_CLOSES);
        self.spared(load) + exhausted.count()
    }

    fn is_included(&self, client: &Client) -> bool {
        self.policy.includes_keeper || !client.is_keeper
    }

    /// Returns the most even distribution in which each server keeps its `fixed` connections. The fuller servers get the
    /// remainder, so that the fewest clients move.
    fn targets(&self, fixed: impl Fn(&Load) -> usize) -> Vec<usize> {
        let mut targets: Vec<usize> = self.loads.iter().map(fixed).collect();
        let total = self.loads.iter().map(Load::count).sum::<usize>() + self.away.len();
        for _ in targets.iter().sum::<usize>()..total {
            let emptiest =
                (0..targets.len()).min_by_key(|&at| (targets[at], Reverse(self.loads[at].count())));
            targets[emptiest.expect("a connection has a server")] += 1;
        }
        targets
    }

    fn is_near(&self, targets: &[usize]) -> bool {
        let is_near = |(load, &target): (&Load, &usize)| {
            load.count().abs_diff(target) <= target * self.policy.tolerance_percent / 100
        };
        self.loads.iter().zip(targets).all(is_near)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXACT: Policy = Policy { tolerance_percent: 0, includes_keeper: false };

    /// Runs a balancer on servers with these numbers of direct, Keeper and proxied clients. `reconnect` maps the server of a
    /// closed connection to the client's next one. Returns the final numbers of connections too.
    fn run(
        policy: Policy,
        servers: &[[usize; 3]],
        mut reconnect: impl FnMut(i64) -> Option<i64>,
    ) -> (Outcome, Totals, Vec<usize>) {
        let mut clients = Vec::new();
        for (server, &[direct, keeper, _]) in (0..).zip(servers) {
            clients.extend((0..direct + keeper).map(|at| {
                let session = format!("{server}-{at}");
                Client { server, session, attach: 1, ephemerals: 0, is_keeper: at >= direct }
            }));
        }
        let measure = |clients: &[Client]| {
            let load = |(server, &[_, _, proxied]): (i64, &[usize; 3])| {
                let clients: Vec<Client> = clients.iter().filter(|it| it.server == server).cloned().collect();
                let keeper = clients.iter().filter(|it| it.is_keeper).count();
                Load { server, direct: clients.len() - keeper, keeper, proxied, clients }
            };
            (0..).zip(servers).map(load).collect()
        };
        let mut balancer = Balancer::new(policy, measure(&clients));
        for second in 0..10_000 {
            let now = Duration::from_secs(second);
            balancer.measured(measure(&clients), now);
            for _ in 0..4 {
                match balancer.next() {
                    Step::Done(outcome) => {
                        let counts = balancer.shares().iter().map(|share| share.connections).collect();
                        return (outcome, balancer.totals(), counts);
                    }
                    Step::Wait => {}
                    Step::Close(client) => {
                        assert!(policy.includes_keeper || !client.is_keeper);
                        clients.retain(|it| it.session != client.session);
                        let session = client.session.clone() + if client.is_keeper { "+" } else { "" };
                        let back = Client { session, attach: client.attach + 1, ..client.clone() };
                        clients.extend(reconnect(client.server).map(|server| Client { server, ..back }));
                        balancer.closed(client, now);
                    }
                }
            }
        }
        panic!("the balancer does not stop");
    }

    fn at_random(servers: u64, mut seed: u64) -> impl FnMut(i64) -> Option<i64> {
        move |_| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            Some(((seed >> 33) % servers) as i64)
        }
    }

    #[test]
    fn clients_that_find_the_empty_server_are_closed_once() {
        let (outcome, totals, counts) = run(EXACT, &[[15, 0, 0], [16, 0, 0], [0; 3]], |_| Some(2));
        assert_eq!((outcome, totals.closed, totals.moved), (Outcome::Balanced, 10, 10));
        assert_eq!(counts, [11, 10, 10]);
    }

    #[test]
    fn clients_that_choose_at_random_end_up_within_the_tolerance() {
        for seed in 0..10 {
            let policy = Policy { tolerance_percent: 5, ..EXACT };
            let (outcome, totals, counts) =
                run(policy, &[[90, 0, 0], [90, 0, 0], [0; 3]], at_random(3, seed));
            assert_eq!(outcome, Outcome::Balanced, "seed {seed}");
            assert!(counts.iter().all(|count| (57..=63).contains(count)), "{counts:?}");
            // One in three reaches the empty server.
            assert!(totals.closed < 4 * 60, "{totals:?}");
        }
    }

    #[test]
    fn keeper_clients_move_only_if_included_and_proxied_ones_never() {
        let servers = [[2, 10, 6], [0; 3], [0; 3]];
        let mut next = [1, 2].into_iter().cycle();
        let (outcome, _, counts) = run(EXACT, &servers, |_| next.next());
        assert_eq!((outcome, counts), (Outcome::OnlySparedLeft, vec![16, 1, 1]));
        let (outcome, totals, counts) =
            run(Policy { includes_keeper: true, ..EXACT }, &servers, |_| next.next());
        assert_eq!((outcome, totals.moved, counts), (Outcome::Balanced, 12, vec![6, 6, 6]));
    }

    #[test]
    fn few_of_the_clients_that_cannot_reach_the_empty_server_are_disturbed() {
        let (outcome, totals, _) = run(EXACT, &[[500, 0, 0], [0; 3], [0; 3]], Some);
        assert!(outcome == Outcome::ClientsStay && totals.closed < 35, "{outcome:?} {totals:?}");
        assert_eq!(totals.returned, totals.closed);
        let (outcome, totals, _) = run(EXACT, &[[500, 0, 0], [500, 0, 0], [0; 3]], |server| Some(1 - server));
        assert!(outcome == Outcome::ClientsStay && totals.closed < 70, "{outcome:?} {totals:?}");
        let (outcome, totals, _) = run(EXACT, &[[2, 0, 0], [0; 3]], Some);
        assert_eq!((outcome, totals.closed), (Outcome::ClientsStay, 2 * MAX_CLOSES));
    }

    #[test]
    fn closing_stops_if_clients_do_not_come_back() {
        let (outcome, totals, _) = run(EXACT, &[[500, 0, 0], [0; 3]], |_| None);
        assert_eq!(
            (outcome, totals.closed, totals.missing),
            (Outcome::ClientsMissing, FIRST_AWAY, FIRST_AWAY)
        );
    }
}
