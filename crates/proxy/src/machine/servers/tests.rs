mod placement;
mod zones;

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
    /// The servers whose monitors fail in this way instead.
    ends: BTreeMap<u8, MonitorEnd>,
    /// The time that a server takes for a status, in milliseconds. The default is 0.
    delays: BTreeMap<u8, u64>,
    details: BTreeMap<u8, StatusDetails>,
    zones: BTreeMap<u8, String>,
    now: MonoTime,
}

impl World {
    fn new(seeds: &[u8]) -> World {
        let servers = Servers::new(seeds.iter().copied().map(name).collect(), true, 1);
        World {
            servers,
            statuses: (1..=5).map(|number| (number, Some(status(number)))).collect(),
            ends: BTreeMap::new(),
            delays: BTreeMap::new(),
            details: BTreeMap::new(),
            zones: BTreeMap::new(),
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
                let Some(number) = self.number(key) else { continue };
                if let Some(&end) = self.ends.get(&number) {
                    self.servers.monitor_closed(key, end, self.now);
                } else if let Some(status) = &self.statuses[&number] {
                    let now = self.now + Millis(self.delays.get(&number).copied().unwrap_or(0));
                    let mut bytes = Vec::new();
                    status.encode(&mut bytes);
                    if let Some(details) = self.details.get(&number) {
                        details.append_to(&mut bytes, 0);
                    }
                    if let Some(zone) = self.zones.get(&number) {
                        ostler_wire::zone::append_to(zone, &mut bytes, 0);
                    }
                    assert!(bytes.chunks(5).all(|part| self.servers.monitor_received(key, part, now)));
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
        self.servers.acquire(&others, Purpose::Connect).unwrap()
    }

    fn ports(&self) -> Vec<u16> {
        self.servers.iter().map(|(_, server)| server.address.port()).collect()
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
    assert_eq!(world.ports(), [2281; 3]);
}

/// Returns a proxy that has discovered two members from its seed. Each server has a port of its own, and the seed is polled most often.
fn with_different_ports() -> World {
    let mut world = World::new(&[1]);
    for number in 1..=3 {
        world.status(number).members.iter_mut().zip(2181..).for_each(|(member, port)| member.port = port);
    }
    world.run(500);
    world.use_server(1);
    assert_eq!(world.ports(), [2181, 2182, 2183]);
    world
}

#[test]
fn the_last_status_of_a_removed_seed_does_not_change_the_ports_of_the_members() {
    for is_restarting in [false, true] {
        let mut world = with_different_ports();
        if is_restarting {
            world.ends = [2, 3].map(|number| (number, MonitorEnd::Refused)).into();
            world.run(2_100);
        }
        world.status(1).members.remove(0);
        world.run(400);
        assert_eq!(world.ports(), [2181, 2182, 2183], "{is_restarting}");
    }
}

#[test]
fn members_keep_their_working_ports_when_the_seed_is_listed_with_a_new_one() {
    let mut world = with_different_ports();
    (1..=3).for_each(|number| world.status(number).members[0].port = 2191);
    for _ in 0..100 {
        world.run(50);
        assert_eq!(world.ports(), [2181, 2182, 2183]);
    }
}

#[test]
fn a_member_is_found_at_its_new_port_once_the_old_one_is_closed() {
    let mut world = with_different_ports();
    (1..=3).for_each(|number| world.status(number).members[2].port = 2193);
    world.ends.insert(3, MonitorEnd::Refused);
    world.run(3_000);
    assert_eq!(world.ports(), [2181, 2182, 2193]);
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
    while let Some(key) = world.servers.acquire(&tried, Purpose::Connect) {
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
    assert!((0..20).all(|_| world.servers.acquire(&[], Purpose::Connect) != Some(key)));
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
                    *session = world.servers.acquire(&[*session], Purpose::Rebalance).unwrap();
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
            servers.monitor_closed(key, MonitorEnd::Closed, now);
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

/// Five members, of which the proxy lists three. Then the first two are replaced by standalone servers.
fn with_reinstalled_seeds() -> World {
    let mut world = World::new(&[1, 2, 3]);
    let member = |number: u8| MemberAddress { server: number.into(), host: name(number).host, port: 2181 };
    (1..=5).for_each(|number| world.status(number).members = [1, 2, 3, 4, 5].map(member).into());
    world.run(200);
    for number in [1, 2] {
        *world.status(number) = Status { ensemble: 7 + u64::from(number), members: Vec::new(), ..status(1) };
    }
    world
}

#[test]
fn a_running_proxy_keeps_its_ensemble_while_it_has_sessions_or_a_member_answers() {
    let mut world = with_reinstalled_seeds();
    world.statuses.insert(3, None);
    *world.status(2) = world.status(1).clone();
    world.run(60_000);
    assert_eq!((world.servers.ensemble(), world.health()[&1]), (Some(7), Health::Foreign));

    world.servers.set_sessions(1);
    (4..=5).for_each(|number| drop(world.statuses.insert(number, None)));
    world.run(60_000);
    assert_eq!(world.servers.ensemble(), Some(7));
    world.servers.set_sessions(0);
    world.run(3_000);
    assert_eq!(world.servers.ensemble(), Some(8));
}

#[test]
fn a_new_proxy_prefers_the_largest_ensemble_among_its_seeds() {
    let mut world = with_reinstalled_seeds();
    world.servers = World::new(&[1, 2, 3]).servers;
    world.run(200);
    assert_eq!(world.servers.ensemble(), Some(7));
}

#[test]
fn a_proxy_without_sessions_follows_its_only_server_to_a_new_ensemble() {
    let mut world = World::new(&[1]);
    world.status(1).members.clear();
    world.run(200);
    world.status(1).ensemble = 8;
    world.run(2_100);
    assert_eq!(world.health()[&1], Health::Serving);
}

#[test]
fn a_proxy_is_cut_off_unless_it_can_account_for_a_member_of_every_quorum() {
    use MonitorEnd::*;
    // The first server has no quorum. The monitors of the others end in these ways, or are silent without any.
    for (ends, is_cut_off) in [
        (&[][..], true),
        (&[Failed], true),
        (&[Reset, Refused], true),
        (&[Closed, Refused], false),
        (&[Closed, Refused, Closed], false),
        (&[Closed, Closed], true),
        (&[Closed, Reset], true),
        (&[Closed, Reset, Refused], false),
        (&[Closed, Refused, Failed], true),
    ] {
        let mut world = World::new(&[1, 2, 3]);
        world.servers.set_sessions(1);
        world.run(200);
        world.status(1).is_serving = false;
        (2..=3).for_each(|number| drop(world.statuses.insert(number, None)));
        for &end in ends {
            world.ends = [(2, end), (3, end)].into();
            world.run(2_100);
        }
        world.run(3_000);
        assert_eq!(world.servers.is_cut_off(), is_cut_off, "{ends:?}");
    }
}

#[test]
fn an_election_after_the_silence_of_the_leader_is_no_cut_off() {
    let mut world = World::new(&[1, 2, 3]);
    world.servers.set_sessions(1);
    world.run(200);
    world.statuses.insert(3, None);
    (1..=2).for_each(|number| world.status(number).is_serving = false);
    for _ in 0..100 {
        world.run(50);
        assert!(!world.servers.is_cut_off());
    }
}

#[test]
fn sessions_are_not_rebalanced_while_requests_are_slow() {
    let mut world = World::new(&[1, 2, 3]);
    world.status(1).sessions = 900;
    world.run(5_000);
    world.servers.note_slow(world.now);
    assert!((0..100).all(|_| !world.servers.should_rebalance(1.into(), world.now)));
}

#[test]
fn a_probe_finds_the_silent_one_among_servers_without_a_status() {
    let mut world = World::new(&[1, 2]);
    world.ends = [(1, MonitorEnd::Closed), (2, MonitorEnd::Closed)].into();
    world.run(40_000);
    let key = world.use_server(1);
    world.ends.remove(&1);
    world.statuses.insert(1, None);
    for _ in 0..20 {
        world.servers.probe();
        world.run(50);
    }
    assert_eq!(world.servers.failed(), [(key, None, MoveReason::ServerSilent)]);
    assert!((0..20).all(|_| world.servers.acquire(&[], Purpose::Connect) != Some(key)));
}

#[test]
fn the_proxy_is_ready_again_after_zookeeper_has_replaced_its_servers() {
    for has_client in [true, false] {
        let mut world = World::new(&[1]);
        world.status(1).members.clear();
        world.run(200);
        world.ends.insert(1, MonitorEnd::Closed);
        world.run(5_000);
        assert!(!world.servers.is_ready(), "it may be starting");
        if has_client {
            let key = world.use_server(1);
            world.servers.note_session(key, true);
        } else {
            world.run(30_000);
        }
        assert!(world.servers.is_ready());
    }
}

#[test]
fn a_standalone_server_among_zookeepers_is_not_used() {
    let mut world = World::new(&[1, 2, 3]);
    world.ends = [2, 3].map(|number| (number, MonitorEnd::Closed)).into();
    world.status(1).members.clear();
    world.run(5_000);
    assert_eq!((world.servers.ensemble(), world.health()[&1]), (None, Health::Foreign));
}

#[test]
fn the_first_poll_after_a_reload_may_take_longer() {
    let mut world = World::new(&[1, 2, 3]);
    world.run(200);
    let earlier = std::mem::replace(&mut world.servers, World::new(&[1, 2, 3]).servers);
    world.servers.continue_from(earlier);
    world.statuses.values_mut().for_each(|status| *status = None);
    world.run(2_900);
    assert!(!world.servers.is_cut_off());
    world.run(200);
    assert!(world.servers.is_cut_off());
}
