//! A ClickHouse server that restarts while its earlier session is on another server.

use ostler_wire::Request;

use super::clients::{receive, session_of, write_as};
use super::*;
use crate::codec::command::ProgramAnnouncement;
use crate::replica::end_of_replaced;
use crate::shared::inbox::Published;

/// The client of `node` announces its program name.
fn introduce(world: &mut World, node: u64, introduction: ProgramAnnouncement) {
    let request = Request::SetData { path: "/".into(), data: Some(b""), version: -1 };
    write_as(world, node, 1, &request, Some(introduction));
}

/// Sessions whose connections this server's frontend is asked about.
fn asked_about(world: &World, node: u64) -> Vec<SessionId> {
    let items = world.inboxes[node as usize - 1].take().into_iter().flat_map(|publication| publication.items);
    items
        .filter_map(|item| match item {
            Published::ProgramStarted { session, .. } => Some(session),
            _ => None,
        })
        .collect()
}

#[test]
fn the_earlier_sessions_server_closes_it_across_a_leader_change() {
    let mut world = World::led_by_first(3);
    for (node, introduction) in [(2, ProgramAnnouncement::Running), (3, ProgramAnnouncement::Started)] {
        world.ask_session(node);
        world.settle();
        introduce(&mut world, node, introduction);
        world.settle();
    }
    let former = session_of(&mut world, 2);
    assert_eq!([1, 2, 3].map(|node| asked_about(&world, node)), [vec![], vec![former], vec![]]);

    // The leader dies with the command.
    world.dead.insert(1);
    let state = world.core(2).replica.state().clone();
    let mut commands = CommandBuffer::default();
    commands.push_command(&end_of_replaced(former, Generation(1), &state.read()));
    receive(&mut world, 2, commands);
    world.settle();
    assert_eq!(world.sessions(2), 2);
    let now = world.now;
    for node in 2..=3 {
        world.core(node).link_down(NodeId(1), true, now);
    }
    world.pass(Millis(1_000));
    assert_eq!([2, 3].map(|node| world.sessions(node)), [1, 1]);
    assert!(world.news.iter().any(
        |(_, news)| matches!(news, CoreNotice::SessionEnded(end) if end.session == former && end.cause == EndCause::Replaced)
    ));
}
