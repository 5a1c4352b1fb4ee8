//! A client that floods does not take the share of others.

use ostler_types::time::Millis;
use ostler_types::{AddWatchMode, ErrorCode, Xid};
use ostler_wire::multi::WriteOp;
use ostler_wire::{OpCode, Request};

use crate::records::{connect_as, path, read};
use crate::world::{EPHEMERAL, Options, Peer, World, code, create, create_with, delete, get, set};

/// A world with one frontend, and clients that have written `/flood` and `/quiet`.
fn two_clients(outstanding_limit: usize) -> (World, Peer, Peer) {
    let mut world = World::with(&Options { frontends: 1, outstanding_limit, ..Options::default() });
    let [flood, quiet] = [(); 2].map(|()| world.connect(0, 6_000).peer);
    world.must(flood, &create_with("/flood", &[0; 20_000], 0));
    world.must(quiet, &create("/quiet", 0));
    (world, flood, quiet)
}

fn queue_long_multis(world: &mut World, peer: Peer) {
    world.hold_disk = true;
    let multi = Request::Multi(vec![WriteOp::Check { path: "/flood".into(), version: -1 }; 2_000]);
    (0..10).for_each(|xid| world.ask(peer, xid, &multi));
    world.settle();
}

fn release_disk(world: &mut World) {
    world.settle();
    world.hold_disk = false;
    world.advance(Millis(2_000));
}

#[test]
fn a_small_write_a_handshake_and_a_close_follow_one_long_write() {
    let (mut world, flood, quiet) = two_clients(1_000);
    let leaving = world.connect(0, 6_000).peer;
    queue_long_multis(&mut world, flood);
    world.ask(flood, 10, &set("/quiet", b"keeps its place in the session"));
    world.ask(quiet, 1, &set("/quiet", b""));
    world.ask(leaving, 1, &Request::CloseSession);
    let arriving = world.open(0);
    world.ask_session(arriving, 6_000, None);
    release_disk(&mut world);
    let replies = world.frames(flood);
    assert!(replies.iter().map(|reply| (reply.xid, reply.err)).eq((0..=10).map(|xid| (xid, 0))));
    assert_eq!(replies[1].zxid - replies[0].zxid, 4, "three transactions are between them");
}

#[test]
fn a_kill_does_not_overtake_the_earlier_writes_of_its_sender() {
    let (mut world, ..) = two_clients(1_000);
    let (victim, operator) = (world.connect(0, 6_000), connect_as(&mut world, b"super:admin"));
    world.must(victim.peer, &create("/e", EPHEMERAL));
    queue_long_multis(&mut world, operator);
    world.ask(operator, 10, &set("/e", b""));
    world.ask(operator, 11, &delete(&path(&victim)));
    release_disk(&mut world);
    assert!(world.frames(operator).iter().map(|reply| reply.err).eq([0; 12]));
    assert!(!world.exists("/e"));
}

#[test]
fn a_client_has_its_share_of_the_request_limit_while_another_exceeds_it() {
    let (mut world, flood, quiet) = two_clients(100);
    world.hold_disk = true;
    for (peer, path, outstanding) in [(flood, "/flood", 100), (quiet, "/quiet", 150)] {
        (0..500).for_each(|xid| world.ask(peer, xid, &set(path, b"")));
        world.settle();
        assert_eq!(world.stats[0].outstanding.get(), outstanding);
    }
    release_disk(&mut world);
    assert_eq!([flood, quiet].map(|peer| world.frames(peer).len()), [500; 2]);
}

#[test]
fn ostlers_client_gets_its_pings_answered_while_it_waits_for_capacity() {
    let (mut world, ..) = two_clients(2);
    let flood = world.connect_ostler(0, 6_000).peer;
    world.hold_disk = true;
    (0..2).for_each(|xid| world.ask(flood, xid, &set("/flood", b"")));
    for _ in 0..5 {
        world.advance(Millis(2_000));
        assert_eq!(world.call(flood, Xid::PING.0, &Request::Ping).len(), 1);
    }
}

#[test]
fn a_read_does_not_wait_for_the_reads_of_many_other_connections() {
    let (mut world, _, quiet) = two_clients(1_000);
    let flood: Vec<Peer> = (0..20).map(|_| world.connect(0, 6_000).peer).collect();
    for &peer in &flood {
        (0..100).for_each(|xid| world.ask(peer, xid, &get("/flood", false)));
    }
    (0..25).for_each(|_| world.turn_frontend(0));
    let served = |world: &mut World| flood.iter().map(|&peer| world.frames(peer).len()).sum::<usize>();
    let before = served(&mut world);
    world.ask(quiet, 1, &get("/quiet", false));
    world.turn_frontend(0);
    let meanwhile = served(&mut world);
    assert!(world.frames(quiet).len() == 1 && (1..=50).contains(&meanwhile), "{before} {meanwhile}");
    world.settle();
    assert_eq!(before + meanwhile + served(&mut world), 2_000);
}

#[test]
fn a_flood_of_control_requests_takes_turns_but_a_single_ping_does_not() {
    for request in [Request::Ping, Request::Auth { scheme: Some("digest".into()), auth: Some(b"a:b") }] {
        let (mut world, flood, quiet) = two_clients(1_000);
        (0..5_000).for_each(|xid| world.ask(flood, xid, &request));
        world.ask(quiet, Xid::PING.0, &Request::Ping);
        world.turn_frontend(0);
        let served = world.frames(flood).len();
        assert!(world.frames(quiet).len() == 1 && served < 2_500, "{served}");
        world.settle();
        assert_eq!(served + world.frames(flood).len(), 5_000);
    }
}

#[test]
fn undecodable_writes_take_turns_and_are_answered_in_order_before_a_close() {
    for follows_write in [false, true] {
        let (mut world, flood, _) = two_clients(10_000);
        world.ask(flood, 0, &if follows_write { set("/flood", b"") } else { get("/quiet", false) });
        (1..4_000).for_each(|xid| world.ask_raw(flood, xid, OpCode::SetData.code(), b""));
        world.ask(flood, 4_000, &Request::CloseSession);
        let batches = [(); 100].map(|()| {
            world.turn_after(Millis(1));
            world.frames(flood)
        });
        assert!(batches.iter().all(|batch| batch.len() < 2_500), "{:?}", batches.map(|it| it.len()));
        let error = |xid| if xid % 4_000 == 0 { 0 } else { code(ErrorCode::MarshallingError) };
        let replies = batches.iter().flatten().map(|reply| (reply.xid, reply.err));
        assert!(replies.eq((0..=4_000).map(|xid| (xid, error(xid)))));
    }
}

#[test]
fn large_refused_writes_take_turns_by_their_size() {
    let (mut world, _, quiet) = two_clients(1_000);
    let flood: Vec<Peer> = (0..20).map(|_| world.connect(0, 6_000).peer).collect();
    let rounds = [(); 3].map(|()| {
        flood.iter().for_each(|&peer| world.ask_raw(peer, 1, OpCode::SetData.code(), &[1; 60_000]));
        [(); 20].map(|()| {
            world.ask(quiet, 1, &get("/quiet", false));
            world.turn_after(Millis(1));
            flood.iter().map(|&peer| world.frames(peer).len()).sum::<usize>()
        })
    });
    let is_paced = |replies: &[usize; 20]| replies.iter().sum::<usize>() == 20 && replies[0] <= 10;
    assert!(rounds[1..].iter().all(is_paced), "{rounds:?}");
}

#[test]
fn large_refused_writes_take_turns_after_they_were_deferred() {
    let (mut world, flood, _) = two_clients(1_000);
    world.hold_disk = true;
    world.ask(flood, 0, &set("/flood", b""));
    (1..=60).for_each(|xid| world.ask_raw(flood, xid, OpCode::SetData.code(), &[1; 60_000]));
    world.settle();
    world.hold_disk = false;
    let replies = [(); 60].map(|()| {
        world.turn_after(Millis(1));
        world.frames(flood).len()
    });
    assert!(replies.iter().sum::<usize>() == 61 && replies.iter().all(|&count| count < 30), "{replies:?}");
}

#[test]
fn a_ping_after_a_large_refused_write_needs_no_turn() {
    let (mut world, flood, quiet) = two_clients(1_000);
    world.ask_raw(quiet, 1, OpCode::SetData.code(), &[1; 60_000]);
    world.settle();
    assert_eq!(world.frames(quiet).len(), 1);
    (0..5_000).for_each(|xid| world.ask(flood, xid, &Request::Ping));
    world.ask(quiet, Xid::PING.0, &Request::Ping);
    world.turn_frontend(0);
    assert_eq!(world.frames(quiet).len(), 1);
}

#[test]
fn a_ping_that_has_waited_for_a_turn_does_not_wait_for_capacity() {
    let (mut world, flood, _) = two_clients(2);
    let client = world.connect_ostler(0, 6_000).peer;
    world.hold_disk = true;
    (0..5_000).for_each(|xid| world.ask(flood, xid, &Request::Ping));
    world.ask(client, 1, &set("/quiet", b""));
    world.ask_raw(client, 2, OpCode::SetData.code(), &[1; 20_000]);
    world.ask(client, Xid::PING.0, &Request::Ping);
    world.settle();
    assert!(world.frames(client).iter().map(|reply| reply.xid).eq([Xid::PING.0]));
}

fn list(path: &str) -> Request<'_> {
    Request::GetChildren { path: path.into(), watch: false }
}

/// A world in which the listings of `/flood` and `/quiet` are long reads, and the quiet client.
fn long_lists() -> (World, Peer) {
    let (mut world, _, quiet) = two_clients(1_000);
    for (parent, child) in ["/flood", "/quiet"].into_iter().flat_map(|it| (0..30).map(move |n| (it, n))) {
        world.must(quiet, &create(&format!("{parent}/{child:010000}"), 0));
    }
    (world, quiet)
}

#[test]
fn a_long_read_does_not_wait_for_those_of_many_other_connections() {
    let (mut world, quiet) = long_lists();
    let flood: Vec<Peer> = (0..50).map(|_| world.connect(0, 6_000).peer).collect();
    flood.iter().for_each(|&peer| world.ask(peer, 1, &list("/flood")));
    world.turn_frontend(0);
    world.ask(quiet, 1, &list("/quiet"));
    let is_answered = (0..10_000).any(|_| {
        world.turn_frontend(0);
        !world.received(quiet).is_empty()
    });
    let ahead = flood.iter().filter(|&&peer| !world.received(peer).is_empty()).count();
    assert!(is_answered && ahead < 10, "{ahead}");
}

#[test]
fn a_client_whose_socket_is_not_read_is_not_reported_as_silent() {
    let (mut world, ..) = two_clients(2);
    let (flood, operator) = (world.connect(0, 4_000), connect_as(&mut world, b"super:admin"));
    world.hold_disk = true;
    (0..10).for_each(|xid| world.ask(flood.peer, xid, &set("/flood", b"")));
    world.advance(Millis(3_000));
    let record = read(&mut world, operator, &path(&flood));
    let heard_ms = record["connections"][0]["heard_ms"].as_i64().unwrap();
    assert!(record["now_ms"].as_i64().unwrap() - heard_ms < 2_000, "{record}");
}

#[test]
fn a_queued_long_read_counts_as_slowed_only_under_contention() {
    for has_rival in [false, true] {
        let (mut world, quiet) = long_lists();
        world.advance(Millis(2_100));
        let operator = connect_as(&mut world, b"super:admin");
        let flood: Vec<_> = (0..50).map(|_| world.connect(0, 30_000)).collect();
        flood.iter().for_each(|session| world.ask(session.peer, 1, &list("/flood")));
        for _ in 0..40 {
            if has_rival {
                world.ask(quiet, 1, &get("/quiet", false));
            }
            world.turn_after(Millis(50));
        }
        let record = read(&mut world, operator, &path(&flood[49]));
        assert_eq!(record["notes"]["slowed"].is_object(), has_rival, "{record}");
    }
}

#[test]
fn the_watchers_on_another_frontend_count_towards_the_cost_of_a_write() {
    for (watchers, expected_ahead) in [(0, 10), (50, 1)] {
        let mut world = World::with(&Options { frontends: 2, ..Options::default() });
        for _ in 0..watchers {
            let watcher = world.connect(1, 6_000).peer;
            world.must(
                watcher,
                &Request::AddWatch { path: "/flood".into(), mode: AddWatchMode::PersistentRecursive },
            );
        }
        world.advance(Millis(300));
        let [flood, quiet] = [(); 2].map(|()| world.connect(0, 6_000).peer);
        world.must(flood, &create("/flood", 0));
        world.must(flood, &create("/flood/a", 0));
        world.must(quiet, &create("/quiet", 0));
        world.hold_disk = true;
        let multi =
            Request::Multi(vec![WriteOp::SetData { path: "/flood/a".into(), data: None, version: -1 }; 100]);
        (0..10).for_each(|xid| world.ask(flood, xid, &multi));
        world.settle();
        world.ask(quiet, 1, &set("/quiet", b""));
        release_disk(&mut world);
        assert_eq!(world.frames(quiet)[0].zxid - world.frames(flood)[0].zxid, expected_ahead);
    }
}

#[test]
fn reads_between_writes_are_limited_by_their_cost_under_contention() {
    for has_rival in [false, true] {
        let (mut world, flood, quiet) = two_clients(1_000);
        (0..1_000).for_each(|child| drop(world.must(flood, &create(&format!("/flood/{child}"), 0))));
        world.advance(Millis(2_000));
        if has_rival {
            world.must(quiet, &get("/quiet", false));
        }
        world.must(flood, &get("/flood", false));
        world.hold_disk = true;
        for xid in 0..60 {
            world.ask(flood, 2 * xid, &set("/flood", b""));
            world.ask(flood, 2 * xid + 1, &list("/flood"));
        }
        world.settle();
        world.ask(quiet, 1, &set("/quiet", b""));
        release_disk(&mut world);
        let replies = world.frames(flood);
        let submitted = world.frames(quiet)[0].zxid - replies[0].zxid;
        assert_eq!((replies.len(), submitted), (120, if has_rival { 26 } else { 60 }));
    }
}
