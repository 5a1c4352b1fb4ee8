use super::*;

const START: MonoTime = MonoTime(1_000_000);

fn name(number: u8) -> Name {
    Name { host: format!("10.0.0.{number}"), port: 2181 }
}

fn address(name: &Name) -> SocketAddr {
    name.to_string().parse().unwrap()
}

fn status(number: u8) -> Status {
    let member = |number: u8| MemberAddress { server: number.into(), host: name(number).host, port: 2181 };
    Status {
        ensemble: 7,
        server: number.into(),
        is_serving: true,
        has_history: true,
        sessions: 0,
        members: [1, 2, 3].map(member).into(),
    }
}

/// A proxy's table, and servers that answer its polls at once unless their status is `None`.
struct World {
    servers: Servers,
    statuses: BTreeMap<u8, Option<Status>>,
    now: MonoTime,
}

impl World {
    fn new(seeds: &[u8]) -> World {
        let servers = Servers::new(seeds.iter().copied().map(name).collect(), true, 1);
        World {
            servers,
            statuses: (1..=4).map(|number| (number, Some(status(number)))).collect(),
            now: START,
        }
    }

    fn status(&mut self, number: u8) -> &mut Status {
        self.statuses.get_mut(&number).unwrap().as_mut().unwrap()
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / 50 {
            self.now += Millis(50);
            for name in self.servers.names() {
                self.servers.resolved(&name, &[address(&name)]);
            }
            for (key, _) in self.servers.tick(self.now) {
                if let Some(status) = self.number(key).and_then(|number| self.statuses[&number].as_ref()) {
                    let mut bytes = Vec::new();
                    status.encode(&mut bytes);
                    assert!(bytes.chunks(5).all(|part| self.servers.monitor_received(key, part, self.now)));
                }
            }
        }
    }

    fn number(&self, key: ServerKey) -> Option<u8> {
        self.servers.get(key)?.name.host.rsplit('.').next()?.parse().ok()
    }

    /// Puts a session on this server.
    fn use_server(&mut self, number: u8) -> ServerKey {
        let others: Vec<_> =
            self.servers.iter().map(|(key, _)| key).filter(|&key| self.number(key) != Some(number)).collect();
        self.servers.acquire(&others, false).unwrap()
    }

    fn health(&self) -> BTreeMap<u8, Health> {
        self.servers.iter().map(|(key, server)| (self.number(key).unwrap(), server.health)).collect()
    }
}

#[test]
fn members_are_added_and_removed_but_seeds_stay() {
    let mut world = World::new(&[1]);
    world.run(200);
    assert_eq!(world.health().into_keys().collect::<Vec<_>>(), [1, 2, 3]);
    for number in 1..=4 {
        world.status(number).members = [2, 4]
            .map(|number| MemberAddress { server: number.into(), host: name(number).host, port: 0 })
            .into();
    }
    world.run(5_000);
    assert_eq!(world.health().into_keys().collect::<Vec<_>>(), [1, 2, 4]);
}

#[test]
fn a_port_that_the_membership_does_not_list_is_used_for_all_members() {
    let mut world = World::new(&[]);
    world.servers = Servers::new(vec![Name { port: 2281, ..name(1) }], true, 1);
    world.run(200);
    assert_eq!(world.servers.iter().map(|(_, server)| server.address.port()).collect::<Vec<_>>(), [2281; 3]);
}

#[test]
fn a_server_of_another_ensemble_is_never_used() {
    let mut world = World::new(&[4, 1, 2]);
    *world.status(4) = Status { ensemble: 8, members: Vec::new(), ..status(4) };
    world.run(200);
    assert_eq!(world.health()[&4], Health::Foreign);
    (1..=3).for_each(|number| drop(world.statuses.insert(number, None)));
    world.run(10_000);
    assert!(!world.servers.is_ready());
    let mut tried = Vec::new();
    while let Some(key) = world.servers.acquire(&tried, false) {
        tried.push(key);
    }
    assert!(tried.len() == 3 && tried.iter().all(|&key| world.number(key) != Some(4)));
}

#[test]
fn sessions_leave_a_silent_server_within_about_a_second() {
    let mut world = World::new(&[1, 2, 3]);
    world.run(5_000);
    let key = world.use_server(2);
    world.run(1_000);
    world.statuses.insert(2, None);
    world.run(750);
    assert_eq!(world.servers.failed(), []);
    world.run(300);
    assert_eq!(world.servers.failed(), [(key, Some(2.into()), MoveReason::ServerSilent)]);
    assert!((0..20).all(|_| world.servers.acquire(&[], false) != Some(key)));
}

#[test]
fn sessions_stay_during_an_election_and_after_a_pause_of_the_proxy() {
    let mut world = World::new(&[1, 2, 3]);
    world.run(5_000);
    let key = world.use_server(1);
    for is_serving in [false, true] {
        (1..=3).for_each(|number| world.status(number).is_serving = is_serving);
        for _ in 0..40 {
            world.run(50);
            assert_eq!(world.servers.failed(), []);
        }
    }
    world.now += POLL.1;
    world.servers.tick(world.now);
    world.now += Millis(2_000);
    world.servers.resumed(world.now);
    world.servers.tick(world.now);
    assert_eq!(world.health()[&1], Health::Serving);

    world.status(1).is_serving = false;
    world.run(4_000);
    assert_eq!(world.servers.failed(), [(key, Some(1.into()), MoveReason::ServerNotServing)]);
}

#[test]
fn sessions_spread_out_and_then_stay() {
    for total in [2, 12, 3_000] {
        let mut world = World::new(&[1, 2, 3]);
        world.status(1).sessions = total;
        world.run(5_000);
        let mut sessions: Vec<_> = (0..total).map(|_| world.use_server(1)).collect();
        let mut moves = [0; 16];
        for count in &mut moves {
            world.run(2_100);
            for session in &mut sessions {
                let from = world.number(*session).unwrap();
                if world.servers.should_rebalance(from.into(), world.now) {
                    world.servers.release(*session);
                    *session = world.servers.acquire(&[*session], true).unwrap();
                    let to = world.number(*session).unwrap();
                    world.status(from).sessions -= 1;
                    world.status(to).sessions += 1;
                    *count += 1;
                }
            }
        }
        let most = (1..=3).map(|number| world.status(number).sessions).max().unwrap();
        assert!(most <= (total * 11).div_ceil(30), "{most} of {total}");
        assert!(moves.iter().sum::<u32>() <= (total * 2).div_ceil(3) && moves[15] == 0, "{moves:?}");
    }
}

#[test]
fn a_server_without_a_status_is_polled_rarely() {
    let mut servers = Servers::new(vec![name(1)], true, 1);
    servers.resolved(&name(1), &[address(&name(1))]);
    let mut attempts = 0;
    for now in (0..1_200).map(|step| START + Millis(100) * step) {
        for (key, _) in servers.tick(now) {
            attempts += 1;
            assert!(!servers.monitor_received(key, b"\0\0\0\x02no", now));
            servers.monitor_closed(key, true, now);
        }
    }
    assert!(servers.is_ready() && attempts <= 11, "{attempts}");
}

#[test]
fn sessions_are_not_rebalanced_if_a_server_has_no_history() {
    for has_history in [true, false] {
        let mut world = World::new(&[1, 2, 3]);
        (world.status(1).sessions, world.status(2).has_history) = (900, has_history);
        world.run(10_000);
        assert_eq!((0..100).any(|_| world.servers.should_rebalance(1.into(), world.now)), has_history);
    }
}
