//! The preference for the proxy's zone, and the search for it.

use super::placement::Site;
use super::*;
use crate::machine::state;

/// The proxy is in zone `a`. An empty name stands for a server that sends none.
fn site(zones: [&str; 3], delays: [u64; 3]) -> Site {
    let mut site = Site::new(delays);
    site.world.servers.set_zone(Some("a".to_owned()));
    set_zones(&mut site.world, zones);
    site.run(2_100);
    site
}

fn set_zones(world: &mut World, zones: [&str; 3]) {
    let named = (1..).zip(zones).filter(|(_, zone)| !zone.is_empty());
    world.zones = named.map(|(number, zone)| (number, zone.to_owned())).collect();
}

fn missing(known: &[&str]) -> Option<ZoneSearch> {
    Some(ZoneSearch::Missing(known.iter().map(|&zone| zone.to_owned()).collect()))
}

/// Ends a server, and resumes its sessions.
fn kill(site: &mut Site, number: u8) {
    site.world.ends.insert(number, MonitorEnd::Refused);
    site.run(2_100);
    let lost: Vec<_> = site.sessions.extract_if(.., |key| site.world.number(*key) == Some(number)).collect();
    lost.iter().for_each(|&key| site.world.servers.release(key));
    site.add(lost.len(), Purpose::Resume);
}

/// Continues with the state of `world` as a proxy in `zone`. `edit` changes the encoded state.
fn reload(world: &mut World, zone: Option<&str>, edit: impl Fn(&mut [u8])) {
    let mut bytes = Vec::new();
    state::encode(&world.servers, &mut bytes).unwrap();
    edit(&mut bytes);
    world.servers = Servers::new([1, 2, 3].map(name).into(), true, 1);
    world.servers.set_zone(zone.map(str::to_owned));
    world.servers.continue_from(state::decode(&bytes[..]).unwrap());
}

#[test]
fn sessions_stay_in_the_zone_whatever_the_distances_and_the_loads() {
    for (zones, delays) in
        [(["a", "b", "c"], [0, 1, 1]), (["a", "", ""], [0; 3]), (["a", "b", "c"], [80, 0, 20])]
    {
        let mut site = site(zones, delays);
        for purpose in [Purpose::Connect, Purpose::Resume, Purpose::Escape] {
            site.add(20, purpose);
        }
        assert_eq!((site.rounds(20), site.counts()), (0, [60, 0, 0]), "{zones:?} {delays:?}");
    }
}

#[test]
fn zones_change_nothing_unless_one_is_the_proxys() {
    let expected = site([""; 3], [0, 1, 20]).filled().counts();
    assert_eq!(site(["b", "c", ""], [0, 1, 20]).filled().counts(), expected);
    let mut unzoned = site(["a", "b", ""], [0, 1, 20]);
    unzoned.world.servers.set_zone(None);
    assert_eq!(unzoned.filled().counts(), expected);
    assert!(expected[0] > 120 && expected[1] > 120, "{expected:?}");
}

#[test]
fn sessions_spread_over_the_other_zones_and_return_gradually_in_one_move_each() {
    let mut site = site(["a", "b", "c"], [0, 1, 1]).filled();
    kill(&mut site, 1);
    site.rounds(10);
    assert!(matches!(site.counts(), [0, 130..=170, 130..=170]), "{:?}", site.counts());

    site.world.ends.clear();
    let moves: Vec<_> = (0..20).map(|_| site.rounds(1)).collect();
    assert!(moves[0] == 0 && moves.iter().all(|&count| count < 200), "{moves:?}");
    assert_eq!((moves.iter().sum::<usize>(), site.counts()), (300, [300, 0, 0]));
}

#[test]
fn without_its_zone_a_proxy_uses_the_nearest_other_server() {
    let mut site = site(["a", "b", "c"], [0, 80, 20]).filled();
    kill(&mut site, 1);
    assert_eq!((site.rounds(5), site.counts()), (0, [0, 0, 300]));
}

#[test]
fn the_servers_of_the_zone_share_its_sessions() {
    for delays in [[0, 0, 1], [80, 80, 0]] {
        let mut site = site(["a", "a", "b"], delays).filled();
        kill(&mut site, 1);
        assert_eq!(site.counts(), [0, 300, 0]);
        site.world.ends.clear();
        site.rounds(10);
        assert!(matches!(site.counts(), [130..=170, 130..=170, 0]), "{delays:?}: {:?}", site.counts());
        assert_eq!(site.rounds(20), 0);
    }
}

#[test]
fn sessions_leave_a_degraded_zone_and_return_late() {
    let mut site = site(["a", "b", "c"], [0, 1, 1]).filled();
    site.set_degraded(1, true);
    site.rounds(10);
    site.add(10, Purpose::Connect);
    assert_eq!(site.counts()[0], 0);

    site.set_degraded(1, false);
    site.rounds(9);
    assert_eq!(site.counts()[0], 0);
    site.rounds(10);
    assert_eq!(site.counts(), [310, 0, 0]);
}

#[test]
fn a_full_zone_keeps_its_sessions_and_gets_more_only_when_it_has_room() {
    let mut site = site(["a", "b", "c"], [0, 1, 80]);
    site.limit = Some(60);
    site.run(2_100);
    site.add(100, Purpose::Connect);
    assert_eq!((site.rounds(5), site.counts()), (0, [60, 40, 0]));
    site.sessions.drain(..5).for_each(|key| site.world.servers.release(key));
    assert_eq!((site.rounds(5), site.counts()), (5, [60, 35, 0]));
}

#[test]
fn a_zone_of_observers_is_used_while_they_serve() {
    let mut site = site(["a", "b", "b"], [0, 1, 1]);
    site.world.details.iter_mut().for_each(|(&number, details)| details.is_voter = number != 1);
    site.run(2_100);
    site.add(10, Purpose::Connect);
    site.world.status(1).is_serving = false;
    site.run(1_000);
    assert_eq!(site.world.servers.failed().len(), 1);
    site.add(10, Purpose::Escape);
    assert_eq!(site.counts()[0], 10);
}

#[test]
fn sessions_do_not_escape_to_a_server_of_the_zone_whose_poll_is_overdue() {
    let mut site = site(["a", "a", "b"], [0, 0, 1]).filled();
    site.world.statuses.extend([(1, None), (2, None)]);
    site.world.run(750);
    assert!(site.world.health().values().all(|&health| health == Health::Serving));
    site.add(10, Purpose::Escape);
    site.add(10, Purpose::Resume);
    assert_eq!(site.counts()[2], 20);
}

#[test]
fn a_zone_is_missing_only_if_no_member_has_named_it() {
    let mut world = World::new(&[1, 2, 3, 4]);
    world.details = (1..=4).map(|number| (number, StatusDetails::default())).collect();
    world.servers.set_zone(Some("a".to_owned()));
    set_zones(&mut world, ["", "c", "b\n\x1b"]);
    world.zones.insert(4, "a".to_owned());
    world.status(4).ensemble = 8;
    let last = world.statuses.insert(3, None).unwrap();
    world.run(500);
    assert_eq!(world.servers.search_zone(), None);
    world.statuses.insert(3, last);
    world.run(3_000);
    assert_eq!(world.servers.search_zone(), missing(&["b??", "c"]));

    world.zones.insert(1, "a".to_owned());
    world.run(2_100);
    assert_eq!(world.servers.search_zone(), Some(ZoneSearch::Found));
    world.ends.insert(1, MonitorEnd::Refused);
    world.run(5_000);
    assert_eq!(world.servers.search_zone(), Some(ZoneSearch::Found));
}

#[test]
fn a_reload_keeps_the_zones_of_the_servers_and_takes_the_proxys_from_its_settings() {
    let mut site = site(["a", "b", "c"], [0, 1, 1]);
    reload(&mut site.world, Some("b"), |_| ());
    site.add(20, Purpose::Connect);
    assert_eq!(site.counts(), [0, 20, 0]);
    reload(&mut site.world, None, |_| ());
    assert_eq!(site.world.servers.search_zone(), None);
}

#[test]
fn a_state_without_zones_causes_no_warning() {
    let mut site = site(["a", "b", "c"], [0, 1, 1]);
    reload(&mut site.world, Some("a"), |bytes| {
        while let Some(at) = bytes.windows(4).position(|name| name == b"zone") {
            bytes[at] = b'x';
        }
    });
    site.world.servers.tick(site.world.now);
    assert_eq!(site.world.servers.search_zone(), None);
    site.run(3_100);
    assert_eq!(site.world.servers.search_zone(), Some(ZoneSearch::Found));
}
