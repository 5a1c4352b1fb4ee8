//! Blocked reads of Keeper clients, long replies and long requests.

use ostler_engine::{Publication, Published};
use ostler_tree::{Operation, incremental_apply};
use ostler_types::time::MonoTime;
use ostler_wire::OpCode;

use super::Between;
use crate::keeper::body;
use crate::long_replies::{NOW, Server, below, create, data, delete, followed_by, names, set, with_data};

/// Applies a multi of `first`, 200 creates below `/q` and `last`, with `turn` in each pause. Then all answers are finished.
fn long_multi(server: &mut Server, [first, last]: [Operation<'_>; 2], mut turn: impl FnMut(&mut Server)) {
    let paths: Vec<String> = (0..200).map(|number| format!("/q/{number}")).collect();
    let operations = [first].into_iter().chain(paths.iter().map(|path| create(path))).chain([last]);
    let command = server.command(Operation::Multi(operations.collect()));
    let lock = server.state.clone();
    let turn = || turn(server);
    incremental_apply::apply(
        &mut Between { lock: &lock, held: Some(lock.write()), turn },
        &command,
        &mut Vec::new(),
    );
    server
        .inbox
        .push(Publication { zxid: lock.read().last_zxid(), items: vec![Published::CommandCompleted] });
    server.frontend.process_inbox(NOW);
    (0..1_000).for_each(|_| server.frontend.tick(NOW));
}

#[test]
fn keepers_reads_wait_for_a_long_multi_if_they_could_show_a_part_of_it() {
    let mut server = Server::with(&["/p", "/p/a", "/q"]);
    let mut waiting = vec![server.ask(&followed_by(data("/p/a"), 2))];
    long_multi(&mut server, [set("/p/a"), set("/q")], |server| {
        if waiting.len() == 1 {
            for read in [followed_by(data("/p"), 0), names("/p")] {
                let id = server.ask(&read);
                assert!(server.answer(id).is_some(), "{read:?}");
            }
            let reads = [followed_by(data("/p/a"), 0), names("/p/a"), with_data("/p"), below("/q")];
            waiting.extend(reads.map(|read| server.ask(&read)));
        }
        server.frontend.tick(NOW);
        assert!(waiting.iter().all(|&id| server.answer(id).is_none()));
    });
    assert_eq!(waiting.len(), 5);
    assert!(waiting.iter().all(|&id| matches!(server.answer(id), Some((0, _)))));
}

#[test]
fn a_long_answer_does_not_begin_during_a_long_multi_and_keeps_no_thread_busy() {
    for read in [(OpCode::GetChildren2.code(), body("/p", &[0])), followed_by(data("/p"), 2)] {
        let mut server = Server::with(&["/p", "/p/a", "/p/b", "/q"]);
        let id = server.ask(&read);
        long_multi(&mut server, [set("/p"), set("/mine")], |server| {
            server.frontend.tick(NOW);
            assert_eq!(server.answer(id), None, "{read:?}");
            assert_ne!(server.frontend.next_deadline(), MonoTime::ZERO, "{read:?}");
        });
        assert!(matches!(server.answer(id), Some((0, _))), "{read:?}");
    }
}

#[test]
fn a_long_list_has_each_child_once_although_a_failed_multi_has_changed_their_order() {
    let mut server = Server::crowded(100);
    server.write(create("/q"));
    let before = server.call(&names("/p")).1;
    let id = server.ask(&names("/p"));
    (0..3).for_each(|_| server.frontend.tick(NOW));
    long_multi(&mut server, [delete("/p/0"), set("/missing")], |server| server.frontend.tick(NOW));
    assert_eq!(server.answer(id), Some((0, before)));
}

#[test]
fn many_watches_stay_in_the_socket_during_a_long_multi() {
    let (mut server, mut asked) = (Server::with(&["/q"]), None);
    long_multi(&mut server, [set("/q"), set("/q")], |server| {
        let id = *asked.get_or_insert_with(|| server.ask(&(OpCode::SetWatches.code(), vec![0; 70_000])));
        assert!(!server.frontend.wants_read(id));
    });
    assert_eq!(server.answer(asked.unwrap()), Some((0, vec![])));
}
