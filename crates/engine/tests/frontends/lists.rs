//! Lists of children that are too long to be built in one step.

use ostler_types::EventType;
use ostler_types::time::Millis;
use ostler_wire::{OpCode, Request, Response};

use crate::world::{EPHEMERAL, Frame, Options, Session, World, create, delete, get};

/// Enough children for five parts of a list.
const CHILDREN: usize = 22_000;

/// A world with a znode of many children, and two sessions at the same worker.
fn crowded() -> (World, Session, Session) {
    let options = Options { frontends: 2, outstanding_limit: 1 << 20, ..Options::default() };
    let mut world = World::with(&options);
    let (lister, other) = (world.connect(0, 40_000), world.connect(0, 40_000));
    world.must(other.peer, &create("/p", 0));
    for child in 0..CHILDREN {
        world.ask(other.peer, 1, &create(&format!("/p/{child}"), 0));
    }
    world.settle();
    world.frames(other.peer);
    (world, lister, other)
}

fn list(watch: bool) -> Request<'static> {
    Request::GetChildren2 { path: "/p".into(), watch }
}

fn names(frame: &Frame) -> Vec<String> {
    let Response::ChildrenAndStat { mut children, stat } = frame.response(OpCode::GetChildren2) else {
        panic!()
    };
    assert_eq!(stat.num_children as usize, children.len());
    children.sort_unstable();
    children
}

#[test]
fn others_are_served_while_a_long_list_is_made() {
    let (mut world, lister, other) = crowded();
    world.ask(lister.peer, 5, &list(false));
    world.ask(lister.peer, 6, &get("/p", false));
    world.turn_after(Millis::ZERO);
    assert_eq!(world.frames(lister.peer), []);
    world.ask(other.peer, 1, &get("/p", false));
    world.turn_after(Millis::ZERO);
    assert_eq!(world.frames(other.peer).len(), 1);
    assert_eq!(world.frames(lister.peer), [], "its later requests wait as well");
    world.settle();
    let frames = world.frames(lister.peer);
    assert_eq!(frames.iter().map(|frame| frame.xid).collect::<Vec<_>>(), [5, 6]);
    let mut expected: Vec<String> = (0..CHILDREN).map(|child| child.to_string()).collect();
    expected.sort_unstable();
    assert_eq!(names(&frames[0]), expected);
}

#[test]
fn a_long_list_and_its_watch_are_of_one_moment() {
    for change in [create("/p/new", EPHEMERAL), delete("/p/3"), delete("/p/21000")] {
        let (mut world, lister, other) = crowded();
        world.ask(lister.peer, 5, &list(true));
        world.turn_after(Millis::ZERO);
        world.ask(other.peer, 1, &change);
        world.settle();
        let frames = world.frames(lister.peer);
        assert_eq!(names(&frames[0]).len(), CHILDREN);
        let events: Vec<_> = frames[1..].iter().map(Frame::event).collect();
        assert_eq!(events, [Some((EventType::NodeChildrenChanged, "/p".into()))]);
    }
}

#[test]
fn a_znode_that_loses_children_all_the_time_is_listed_all_the_same() {
    let (mut world, lister, other) = crowded();
    world.ask(lister.peer, 5, &list(false));
    for child in 0.. {
        world.ask(other.peer, 1, &delete(&format!("/p/{child}")));
        world.turn_after(Millis::ZERO);
        if let Some(frame) = world.frames(lister.peer).first() {
            assert!(names(frame).len() > CHILDREN - 50);
            break;
        }
        assert!(child < 50);
    }
}

#[test]
fn a_list_outlives_its_znode_and_ends_with_its_connection() {
    let (mut world, lister, _) = crowded();
    let elsewhere = world.connect(1, 40_000);
    world.ask(lister.peer, 5, &list(false));
    world.turn_after(Millis::ZERO);
    world.asleep[0] = true;
    for child in 0..CHILDREN {
        world.ask(elsewhere.peer, 1, &delete(&format!("/p/{child}")));
    }
    world.ask(elsewhere.peer, 1, &delete("/p"));
    world.settle();
    world.asleep[0] = false;
    world.settle();
    assert_eq!(names(&world.frames(lister.peer)[0]).len(), CHILDREN);

    let (mut world, lister, other) = crowded();
    world.ask(lister.peer, 5, &list(false));
    world.turn_after(Millis::ZERO);
    world.cut(lister.peer);
    world.settle();
    assert_eq!(names(&world.must(other.peer, &list(false))).len(), CHILDREN);
}

#[test]
fn many_ephemerals_are_listed_in_steps_in_order_and_of_one_moment() {
    let options = Options { outstanding_limit: 1 << 20, ..Options::default() };
    let mut world = World::with(&options);
    let (lister, other) = (world.connect(0, 40_000), world.connect(0, 40_000));
    world.must(other.peer, &create("/p", 0));
    world.must(other.peer, &create("/p/of-another", EPHEMERAL));
    // "/p-1" sorts before "/p/0".
    let path = |number: usize| format!("/p{}{}", ["/", "-"][number % 2], number * 7_919 % CHILDREN);
    let mut paths: Vec<String> = (0..CHILDREN).map(path).collect();
    paths.iter().for_each(|path| world.ask(lister.peer, 1, &create(path, EPHEMERAL)));
    world.settle();
    world.frames(lister.peer);

    for prefix in ["/p/", "/"] {
        let mut expected: Vec<String> =
            paths.iter().filter(|path| path.starts_with(prefix)).cloned().collect();
        expected.sort_unstable();
        world.ask(lister.peer, 5, &Request::GetEphemerals { prefix: Some(prefix.into()) });
        world.turn_after(Millis::ZERO);
        assert_eq!(world.frames(lister.peer), []);
        // The search has passed the first, and has not reached the last. Their slots are reused.
        for deleted in [paths.remove(0), paths.remove(paths.len() - 2)] {
            world.ask(other.peer, 1, &delete(&deleted));
            world.ask(other.peer, 1, &create(&format!("{deleted}-new"), EPHEMERAL));
        }
        world.settle();
        assert_eq!(world.frames(other.peer).iter().map(|frame| frame.err).collect::<Vec<_>>(), [0; 4]);
        let response = world.frames(lister.peer)[0].response(OpCode::GetEphemerals);
        assert!(matches!(response, Response::Strings { strings } if strings == expected), "{prefix}");
    }
}
