//! Multis of ClickHouse that exceed `jute.maxbuffer`.

use std::sync::atomic::Ordering;

use ostler_engine::{ConnectionEnd, MAX_DEPTH};
use ostler_types::ErrorCode;
use ostler_types::time::Millis;
use ostler_wire::Request;
use ostler_wire::keeper::{MAX_MULTI_BYTES, MAX_MULTI_OPERATIONS};
use ostler_wire::multi::WriteOp;

use crate::keeper::clickhouse;
use crate::world::{Options, Peer, World, code, create_with, get};

const MAX_FRAME: usize = 10_000;
const MAX_MULTI: usize = 100_000;

fn world() -> World {
    World::with(&Options { max_frame: MAX_FRAME, max_keeper_multi: MAX_MULTI, ..Options::default() })
}

fn frame(request: &Request<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    request.encode(ostler_types::Xid(7), &mut bytes);
    bytes
}

/// A multi that creates `/0`, `/1` and so on, with data of these lengths.
fn multi(lengths: &[usize]) -> Vec<u8> {
    let znodes: Vec<_> =
        lengths.iter().enumerate().map(|(at, &len)| (format!("/{at}"), vec![0; len])).collect();
    let creates = znodes.iter().map(|(path, data)| match create_with(path, data, 0) {
        Request::Create(create) => WriteOp::Create(create),
        _ => unreachable!(),
    });
    frame(&Request::Multi(creates.collect()))
}

/// A multi of a dozen creates whose frame has this length.
fn multi_of(frame_len: usize) -> Vec<u8> {
    let data = frame_len + 4 - multi(&[0; 12]).len();
    multi(&std::array::from_fn::<_, 12, _>(|at| (data + at) / 12))
}

/// Sends a multi in pieces and a read behind it. Returns whether the multi was applied. Otherwise it must be refused, in order.
fn is_applied(world: &mut World, peer: Peer, multi: &[u8]) -> bool {
    for piece in [multi, &frame(&get("/0", false))].concat().chunks(7_000) {
        world.send(peer, piece);
        world.settle();
    }
    world.advance(Millis(100));
    let errors: Vec<_> = world.frames(peer).iter().map(|frame| frame.err).collect();
    let refused = [ErrorCode::BadArguments, ErrorCode::NoNode].map(code);
    assert_eq!(
        (errors, world.closed(peer)),
        (if world.exists("/0") { vec![0; 2] } else { refused.into() }, None)
    );
    assert_eq!(world.stats[0].oversized.get(), u64::from(!world.exists("/0")));
    world.exists("/0")
}

#[test]
fn only_clickhouse_may_exceed_the_limit_and_only_up_to_its_own() {
    for (is_clickhouse, len, expected) in [
        (true, MAX_FRAME + 1, true),
        (true, MAX_MULTI, true),
        (true, MAX_MULTI + 1, false),
        (false, MAX_FRAME, true),
        (false, MAX_FRAME + 1, false),
    ] {
        let mut world = world();
        let session = if is_clickhouse { clickhouse(&mut world) } else { world.connect(0, 40_000) };
        assert_eq!(is_applied(&mut world, session.peer, &multi_of(len)), expected, "{is_clickhouse} {len}");
    }
}

#[test]
fn a_value_has_the_same_limit_inside_a_large_multi_and_on_its_own() {
    let longest = MAX_FRAME + 4 - frame(&create_with("/0", b"", 0)).len();
    for (len, expected) in [(longest, true), (longest + 1, false), (8 * MAX_FRAME, false)] {
        for request in [multi(&[len, 5_000]), frame(&create_with("/0", &vec![0; len], 0))] {
            let mut world = world();
            let peer = clickhouse(&mut world).peer;
            assert_eq!(is_applied(&mut world, peer, &request), expected);
        }
    }
}

#[test]
fn without_memory_a_large_multi_gets_the_error_that_keeps_the_session() {
    let shortages: [fn(&mut World); 3] = [
        |world| world.room.headroom.store(5 * 50_000 - 1, Ordering::Relaxed),
        |world| world.room.largest_write.store(200_000, Ordering::Relaxed),
        |world| world.set_memory(false),
    ];
    for shortage in shortages {
        let mut world = world();
        let peer = clickhouse(&mut world).peer;
        shortage(&mut world);
        assert!(!is_applied(&mut world, peer, &multi_of(50_000)));
    }
}

#[test]
fn multis_in_flight_count_together_until_they_are_answered() {
    let mut world = world();
    let peers = [(); 2].map(|()| clickhouse(&mut world).peer);
    // One of them takes about 110 KB while it waits, and 250 KB more while it is applied.
    world.room.largest_write.store(420_000, Ordering::Relaxed);
    let errors = |world: &mut World| {
        world.advance(Millis(100));
        peers.map(|peer| world.frames(peer).iter().map(|frame| frame.err).collect::<Vec<_>>())
    };
    world.hold_disk = true;
    for peer in peers {
        world.send(peer, &multi_of(50_000));
        world.settle();
    }
    assert_eq!(errors(&mut world), [vec![], vec![code(ErrorCode::BadArguments)]]);
    world.hold_disk = false;
    assert_eq!(errors(&mut world), [vec![0], vec![]]);
    world.send(peers[1], &multi_of(50_000));
    assert_eq!(errors(&mut world), [vec![], vec![0]]);
}

#[test]
fn a_large_multi_that_only_deletes_is_accepted_while_the_tree_cannot_grow() {
    let mut world = world();
    let peer = clickhouse(&mut world).peer;
    let paths: Vec<_> = (0..3).map(|number| format!("/{number:05000}")).collect();
    paths.iter().for_each(|path| drop(world.must(peer, &create_with(path, b"", 0))));
    world.set_memory(false);
    world.must(
        peer,
        &Request::Multi(
            paths.iter().map(|path| WriteOp::Delete { path: path.into(), version: -1 }).collect(),
        ),
    );
    assert!(!world.exists(&paths[0]));
}

fn errors(world: &mut World, peer: Peer) -> Vec<i32> {
    world.advance(Millis(100));
    world.frames(peer).iter().map(|frame| frame.err).collect()
}

fn checks(count: usize) -> Vec<u8> {
    frame(&Request::Multi(vec![WriteOp::Check { path: "/".into(), version: -1 }; count]))
}

#[test]
fn a_multi_of_short_operations_needs_the_memory_of_its_decoded_form() {
    let mut world = world();
    let (peer, multi) = (clickhouse(&mut world).peer, checks(4_097));
    // Enough for the bytes, but not for a vector that has just doubled.
    world.room.headroom.store(12 * multi.len() as u64, Ordering::Relaxed);
    assert!(!is_applied(&mut world, peer, &multi));
}

#[test]
fn a_large_multi_has_a_limited_number_of_operations() {
    let mut world = World::with(&Options { max_keeper_multi: MAX_MULTI_BYTES, ..Options::default() });
    let peer = clickhouse(&mut world).peer;
    world.send(peer, &checks(MAX_MULTI_OPERATIONS + 1));
    assert_eq!(errors(&mut world, peer), [code(ErrorCode::BadArguments)]);
}

#[test]
fn a_large_multi_may_be_cut_at_any_byte() {
    let multi = multi_of(MAX_FRAME + 100);
    for cut in (1..20).chain(multi.len() - 20..multi.len()) {
        let mut world = world();
        let peer = clickhouse(&mut world).peer;
        world.send(peer, &multi[..cut]);
        assert_eq!(errors(&mut world, peer), [0; 0], "{cut}");
        world.send(peer, &multi[cut..]);
        assert_eq!(errors(&mut world, peer), [0], "{cut}");
    }
}

#[test]
fn clickhouse_is_recognised_below_its_root() {
    let mut world = world();
    let peer = world.connect(0, 40_000).peer;
    world.send(peer, &frame(&get("/root/keeper/feature_flags", false)));
    assert_eq!(errors(&mut world, peer), [code(ErrorCode::NoNode)]);
    assert!(is_applied(&mut world, peer, &multi_of(MAX_MULTI)));
}

#[test]
fn multis_that_arrive_slowly_hold_only_their_bytes_and_delay_no_other_write() {
    let mut world =
        World::with(&Options { max_frame: 100_000, max_keeper_multi: 2_000_000, ..Options::default() });
    world.room.headroom.store(8_000_000, Ordering::Relaxed);
    let (slow, multi) = ([(); 4].map(|()| clickhouse(&mut world).peer), multi(&[90_000; 15]));
    let mut send = |range: std::ops::Range<usize>| {
        slow.iter().for_each(|&peer| world.send(peer, &multi[range.clone()]));
        let other = world.connect(0, 40_000).peer;
        for piece in frame(&create_with(&format!("/w{}", range.end), &[0; 90_000], 0)).chunks(30_000) {
            world.send(other, piece);
        }
        assert_eq!(errors(&mut world, other), [0]);
        slow.iter().flat_map(|&peer| errors(&mut world, peer)).collect::<Vec<_>>()
    };
    assert_eq!(send(0..50_000), [0; 0]);
    assert_eq!(
        send(50_000..400_000),
        [code(ErrorCode::BadArguments); 2],
        "only two fit into an eighth of the memory"
    );
    world.advance(Millis(2_500));
    let closed = slow.iter().filter_map(|&peer| world.closed(peer));
    assert_eq!(Vec::from_iter(closed), [ConnectionEnd::Throttled; 2], "those have stalled");
}

#[test]
fn a_path_has_a_limited_depth() {
    let mut world = world();
    let peer = world.connect(0, 40_000).peer;
    for (depth, error) in [(MAX_DEPTH, ErrorCode::NoNode), (MAX_DEPTH + 1, ErrorCode::BadArguments)] {
        world.send(peer, &frame(&create_with(&"/d".repeat(depth), b"", 0)));
        assert_eq!(errors(&mut world, peer), [code(error)]);
    }
}
