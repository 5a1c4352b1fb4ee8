//! The end of a sequence while a member is absent.

use ostler_tree::{Operation, RestoreStep};
use ostler_types::{AuthId, Perms, Xid};
use ostler_wire::multi::WriteOp;
use ostler_wire::put_back::{HIGH_COUNTERS, PATH};
use ostler_wire::{AclEntry, Create, CreateForm, Request};

use super::clients::{receive, session_of};
use super::*;
use crate::MissingLevels;
use crate::codec::command::{EncodedAuth, NumberedWrite};

/// BADARGUMENTS.
const REFUSED: i32 = -8;

/// Node 1 leads, nodes 1 and 2 have a client each, and the root's next sequence number is `next`. `prepare` runs before that is set.
fn with_counter(next: i32, prepare: impl FnOnce(&mut World)) -> World {
    let mut world = World::new(3);
    for core in &mut world.cores {
        core.settings.replicated.feature_level = Settings::NEWEST_LEVEL;
    }
    world.core(1).replicator.campaign();
    world.pass(Millis(500));
    (1..=3).for_each(|node| world.ask_session(node));
    world.pass(Millis(500));
    prepare(&mut world);
    let id = WriteId { session: session_of(&mut world, 3), generation: Generation(1), sequence: Sequence(1) };
    for core in &world.cores {
        let operation = Operation::RestoreStep(RestoreStep::Count { path: "/", next });
        let command = Command::Write { id, auth: &[AuthId::new("super", "")], operation };
        core.replica.state().write().apply(&command, None);
    }
    world
}

/// The leader has never had a link to node 3, and counts that to node 2 as lost. Frames still arrive.
fn lose_majority_of_links(world: &mut World) {
    world.forget_third();
    let now = world.now;
    world.core(1).link_down(NodeId(2), false, now);
}

fn create(path: &str, flags: i32) -> Create<'_> {
    let acl =
        Some(vec![AclEntry { perms: Perms::ALL, scheme: Some("world".into()), id: Some("anyone".into()) }]);
    Create { form: CreateForm::Create, path: path.into(), data: None, acl, flags }
}

fn sequential() -> Request<'static> {
    Request::Create(create("/n", 2))
}

/// The client of `node` sends its write with this number, and has the outcome recorded.
fn write(world: &mut World, node: u64, number: u64, request: &Request<'_>) {
    let (session, xid) = (session_of(world, node), Xid::telling(number as i32, Xid::MOST_UNANSWERED));
    let id = WriteId { session, generation: Generation(1), sequence: Sequence(number) };
    let (auth, mut frame, mut commands) = (EncodedAuth::new(&[]), Vec::new(), CommandBuffer::default());
    let write = NumberedWrite { id, auth: &auth, xid: Some(xid), any_id: false, introduction: None };
    request.encode(xid, &mut frame);
    match request {
        Request::SetData { path, .. } if path == PATH => commands.push_restore_subtree(&write, &frame[12..]),
        _ => commands.push_write(&write, request.op(), &frame[12..]),
    }
    receive(world, node, commands);
}

fn errors(world: &mut World, node: u64) -> Vec<i32> {
    let session = session_of(world, node);
    let state = world.core(node).replica.state().read();
    state.session(session).unwrap().in_doubt.as_ref().unwrap().outcomes().map(|it| it.error).collect()
}

fn names(world: &mut World, node: u64) -> Vec<String> {
    let state = world.core(node).replica.state().read();
    let names =
        BTreeSet::from_iter(state.lookup("/").unwrap().children().filter(|&name| name != "zookeeper"));
    names.into_iter().map(str::to_owned).collect()
}

fn level(world: &mut World) -> u32 {
    world.core(1).replica.state().read().settings().feature_level
}

fn reported(world: &mut World) -> Option<MissingLevels> {
    let now = world.now;
    world.core(1).publish_service(now).missing_levels.clone()
}

#[test]
fn a_sequence_ends_exactly_while_a_member_is_absent() {
    let mut world = with_counter(i32::MAX - 1, World::forget_third);
    for (node, number) in [(1, 1), (2, 1), (2, 2), (1, 2), (2, 3)] {
        write(&mut world, node, number, &sequential());
    }
    world.pass(Millis(100));
    assert_eq!(names(&mut world, 2), ["n2147483646", "n2147483647"]);
    let errors = [errors(&mut world, 1), errors(&mut world, 2)].concat();
    assert_eq!(errors.iter().filter(|&&error| error == REFUSED).count(), 3);
}

#[test]
fn until_the_level_can_be_set_only_the_writes_that_may_wrap_fail() {
    let mut world = with_counter(i32::MAX - 1, lose_majority_of_links);
    let multi = Request::Multi(vec![WriteOp::Create(create("/a", 0)), WriteOp::Create(create("/n", 2))]);
    let restore = Request::SetData { path: PATH.into(), data: Some(b"/pieces"), version: HIGH_COUNTERS };
    let writes =
        [sequential(), Request::Create(create("/b", 0)), multi, restore, Request::Create(create("/b/n", 2))];
    for node in [1, 2] {
        (1..).zip(&writes).for_each(|(number, request)| write(&mut world, node, number, request));
        world.pass(Millis(100));
    }
    assert_eq!(errors(&mut world, 1), [REFUSED, 0, REFUSED, REFUSED, 0]);
    assert_eq!(errors(&mut world, 2), [REFUSED, ErrorCode::NodeExists.code(), REFUSED, REFUSED, 0]);
    assert_eq!((names(&mut world, 2), level(&mut world)), (vec!["b".to_owned()], Settings::TENANTS));
    assert_eq!(world.core(2).replica.pending(), (0, 0));

    world.link(1, 2, PEER_VERSION);
    write(&mut world, 2, 6, &sequential());
    world.pass(Millis(100));
    assert_eq!(names(&mut world, 2), ["b", "n2147483647"]);
}

#[test]
fn the_leader_reports_the_member_that_the_level_waits_for() {
    let mut world = with_counter(2_000_000_000, lose_majority_of_links);
    write(&mut world, 1, 1, &sequential());
    world.pass(Millis(3_000));
    assert_eq!(names(&mut world, 1), ["n2000000000"], "the end is still far");
    let missing = MissingLevels { levels: vec![Settings::BOUNDED_COUNTERS], servers: vec![3.into()] };
    assert_eq!(reported(&mut world), Some(missing));

    world.link(1, 2, PEER_VERSION);
    world.pass(Millis(100));
    assert_eq!((reported(&mut world), level(&mut world)), (None, Settings::BOUNDED_COUNTERS));
}

#[test]
fn the_level_is_not_raised_without_a_high_counter() {
    let mut world = with_counter(5, World::forget_third);
    write(&mut world, 1, 1, &sequential());
    world.pass(Millis(3_000));
    assert_eq!((reported(&mut world), level(&mut world)), (None, Settings::TENANTS));
}
