//! The same for the reads of Keeper's clients.

use ostler_engine::{Publication, Published};
use ostler_tree::{Operation, long};

use super::Between;
use crate::long_answers::{NOW, Server, below, create, data, followed_by, names, set, with_data};

#[test]
fn keepers_reads_wait_for_a_long_multi_if_they_could_show_a_part_of_it() {
    let mut server = Server::with(&["/p", "/p/a", "/q"]);
    let paths: Vec<String> = (0..200).map(|number| format!("/q/{number}")).collect();
    let operations = [set("/p/a")].into_iter().chain(paths.iter().map(|path| create(path)));
    let command = server.command(Operation::Multi(operations.collect()));
    let mut waiting = vec![server.ask(&followed_by(data("/mine"), 2))];
    let lock = server.state.clone();
    let turn = || {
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
    };
    long::apply(&mut Between { lock: &lock, held: Some(lock.write()), turn }, &command, &mut Vec::new());
    assert_eq!(waiting.len(), 5);

    server.inbox.push(Publication { zxid: lock.read().last_zxid(), items: vec![Published::Settled] });
    server.frontend.process_inbox(NOW);
    (0..300).for_each(|_| server.frontend.tick(NOW));
    assert!(waiting.iter().all(|&id| matches!(server.answer(id), Some((0, _)))));
}
