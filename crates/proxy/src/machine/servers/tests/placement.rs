//! The preference for near and sound servers.

use super::*;

/// Three servers, and the sessions of one proxy.
pub(super) struct Site {
    pub(super) world: World,
    pub(super) sessions: Vec<ServerKey>,
    /// `maxClientCnxns`.
    pub(super) limit: Option<u32>,
}

impl Site {
    pub(super) fn new(delays: [u64; 3]) -> Site {
        let mut site = Site { world: World::new(&[1, 2, 3]), sessions: Vec::new(), limit: None };
        site.world.details = (1..=3).map(|number| (number, StatusDetails::default())).collect();
        site.set_delays(delays);
        site.run(5_000);
        site
    }

    fn set_delays(&mut self, delays: [u64; 3]) {
        self.world.delays = (1..).zip(delays).collect();
    }

    pub(super) fn set_degraded(&mut self, number: u8, is_degraded: bool) {
        self.world.details.get_mut(&number).unwrap().is_degraded = is_degraded;
    }

    pub(super) fn counts(&self) -> [u32; 3] {
        let mut counts = [0; 3];
        for &key in &self.sessions {
            counts[usize::from(self.world.number(key).unwrap()) - 1] += 1;
        }
        counts
    }

    pub(super) fn run(&mut self, ms: u64) {
        for (number, count) in (1..).zip(self.counts()) {
            self.world.status(number).sessions = count;
            let spare = self.limit.map(|limit| limit.saturating_sub(count));
            self.world.details.get_mut(&number).unwrap().spare_connections = spare;
        }
        self.world.run(ms);
    }

    pub(super) fn add(&mut self, count: usize, purpose: Purpose) {
        for _ in 0..count {
            self.sessions.push(self.world.servers.acquire(&[], purpose).unwrap());
        }
    }

    /// Lets each session consider a move every 3 s, and returns the number of moves.
    pub(super) fn rounds(&mut self, count: usize) -> usize {
        let mut moves = 0;
        for _ in 0..count {
            self.run(3_000);
            let world = &mut self.world;
            for session in &mut self.sessions {
                if world.servers.should_rebalance(world.number(*session).unwrap().into(), world.now) {
                    let next = world.servers.acquire(&[*session], Purpose::Rebalance).unwrap();
                    world.servers.release(std::mem::replace(session, next));
                    moves += 1;
                }
            }
        }
        moves
    }

    fn remote(&self) -> Vec<u8> {
        let remote = self.world.servers.iter().filter(|(_, server)| server.is_remote());
        remote.filter_map(|(key, _)| self.world.number(key)).collect()
    }

    /// Adds 300 sessions, and waits until they have spread out.
    pub(super) fn filled(mut self) -> Site {
        self.add(300, Purpose::Connect);
        self.rounds(10);
        self
    }
}

#[test]
fn only_a_clearly_longer_round_trip_makes_a_server_remote() {
    for (delays, remote) in
        [([0, 1, 3], &[][..]), ([0, 2, 4], &[3]), ([20, 30, 43], &[]), ([80, 1, 20], &[1, 3])]
    {
        assert_eq!(Site::new(delays).remote(), remote, "{delays:?}");
    }
}

#[test]
fn a_new_proxy_knows_the_distances_within_five_polls() {
    for (delay, is_measuring) in [(1, false), (20, true)] {
        let mut world = World::new(&[1, 2, 3]);
        world.delays.insert(2, delay);
        world.run(50);
        assert_eq!(world.servers.is_measuring(), is_measuring);
        world.run(200);
        assert!(!world.servers.is_measuring());
    }
}

#[test]
fn sessions_use_the_nearest_server_that_serves_and_return_gradually() {
    let mut site = Site::new([0, 20, 80]);
    for purpose in [Purpose::Connect, Purpose::Resume, Purpose::Escape] {
        site.add(100, purpose);
    }
    assert_eq!((site.rounds(5), site.counts()), (0, [300, 0, 0]));

    site.world.ends.insert(1, MonitorEnd::Refused);
    site.run(250);
    site.sessions.drain(..).for_each(|key| site.world.servers.release(key));
    site.add(300, Purpose::Resume);
    assert_eq!((site.rounds(5), site.counts()), (0, [0, 300, 0]));

    site.world.ends.clear();
    let moves: Vec<_> = (0..10).map(|_| site.rounds(1)).collect();
    assert!(moves[0] == 0 && moves.iter().all(|&count| count < 200), "{moves:?}");
    assert_eq!(site.counts(), [300, 0, 0]);
}

#[test]
fn noise_and_load_move_no_session() {
    let mut random = fastrand::Rng::with_seed(1);
    for distances in [[0, 1, 2], [0, 0, 20], [10, 23, 24]] {
        let mut site = Site::new(distances).filled();
        let remote = site.remote();
        // The load is on none, one or all of the servers.
        for load in [[1, 1, 1], [200, 0, 0], [200, 200, 200]] {
            for _ in 0..40 {
                for _ in 0..10 {
                    site.set_delays([0, 1, 2].map(|at| distances[at] + random.u64(load[at] / 8..=load[at])));
                    site.run(200);
                }
                assert_eq!((site.rounds(1), &site.remote()), (0, &remote), "{distances:?} {load:?}");
            }
        }
    }
}

#[test]
fn sessions_follow_a_lasting_change_of_one_route_only() {
    for (delays, remote) in [([60, 60, 60], &[][..]), ([0, 60, 0], &[2])] {
        let mut site = Site::new([0; 3]).filled();
        site.set_delays(delays);
        assert_eq!(site.rounds(9), 0);
        let moves = site.rounds(10);
        assert_eq!((&site.remote()[..], moves > 0), (remote, !remote.is_empty()));
        assert_eq!(site.counts()[1] == 0, !remote.is_empty());
    }
}

#[test]
fn the_near_server_gets_no_sessions_beyond_its_limit() {
    let mut site = Site::new([0, 20, 80]);
    site.limit = Some(60);
    site.run(2_100);
    site.add(50, Purpose::Connect);
    site.add(50, Purpose::Resume);
    assert_eq!((site.rounds(5), site.counts()), (0, [60, 40, 0]));
    site.sessions.drain(..5).for_each(|key| site.world.servers.release(key));
    assert_eq!((site.rounds(5), site.counts()), (5, [60, 35, 0]));
}

#[test]
fn a_near_server_that_answers_later_than_a_remote_one_gets_no_more_sessions() {
    let mut site = Site::new([0, 5, 80]).filled();
    site.set_delays([18, 5, 80]);
    site.run(1_000);
    site.add(100, Purpose::Connect);
    assert_eq!((site.rounds(20), site.counts()), (0, [300, 100, 0]));
}

#[test]
fn sessions_leave_a_degraded_server_gradually_and_return_late() {
    let mut site = Site::new([0; 3]).filled();
    let before = site.counts()[0];
    site.set_degraded(1, true);
    site.world.servers.note_slow(site.world.now);
    site.rounds(1);
    let left = site.counts()[0];
    assert!((before / 4..before * 3 / 4).contains(&left), "{left} of {before}");
    site.add(100, Purpose::Connect);
    site.add(100, Purpose::Resume);
    assert_eq!(site.counts()[0], left);
    site.rounds(15);
    assert_eq!(site.counts()[0], 0);

    site.set_degraded(1, false);
    assert_eq!(site.rounds(9), 0);
    site.rounds(10);
    assert!(site.counts()[0] > 130, "{:?}", site.counts());
}

#[test]
fn a_remote_server_is_preferred_to_a_degraded_one() {
    let mut site = Site::new([0, 20, 80]);
    site.add(1, Purpose::Connect);
    site.set_degraded(1, true);
    assert_eq!((site.rounds(1), site.counts()), (1, [0, 1, 0]));
}

#[test]
fn a_server_far_from_the_leader_is_left_only_for_a_server_near_the_proxy() {
    for (distance, moves) in [(1, 1), (80, 0)] {
        let mut site = Site::new([0, distance, distance]);
        site.sessions.push(site.world.use_server(1));
        site.set_degraded(1, true);
        site.world.details.get_mut(&1).unwrap().link_delay_ms = 80;
        assert_eq!(site.rounds(3), moves);
    }
}

#[test]
fn a_degraded_server_is_used_if_there_is_no_better_one() {
    let mut site = Site::new([0; 3]);
    site.sessions.push(site.world.use_server(1));
    site.world.status(3).is_serving = false;
    (1..=2).for_each(|number| site.set_degraded(number, true));
    for _ in 0..100 {
        site.run(50);
        assert!(!site.world.servers.should_rebalance(1.into(), site.world.now));
    }
    site.add(20, Purpose::Connect);
    assert!(site.world.servers.is_ready() && site.counts()[2] == 0);
}
