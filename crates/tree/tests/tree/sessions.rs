//! Session state: secrets, write outcomes, and the details of a session's end.

use ostler_tree::{Command, NextSecret, Outcome, SecretChange, WriteOutcome};
use ostler_types::{Generation, Sequence, Slot, WriteId, Xid, Zxid};

use crate::support::commands::{Step, session_id, take, world};
use crate::support::writes::{create, write};

#[test]
fn the_old_secret_and_the_last_two_offers_count_until_the_client_shows_a_new_one() {
    let (mut state, session) = (world(), session_id(1));
    let offered = |newest, before| NextSecret::offered([newest; 32], [before; 32]);
    for (seen, (secret, counts, next)) in (1..).map(Generation).zip([
        (SecretChange::Offer([5; 32]), 1, offered(5, 5)),
        (SecretChange::Offer([6; 32]), 1, offered(6, 5)),
        (SecretChange::Confirm([6; 32]), 6, NextSecret::None),
        (SecretChange::Confirm([5; 32]), 6, NextSecret::None),
    ]) {
        state.apply(&Command::Attach { session, seen, timeout_ms: 5_000, server: Slot(1), secret }, None);
        let row = state.session(session).unwrap();
        assert_eq!((row.secret_hash, &row.next_secret), ([counts; 32], &next), "{secret:?}");
    }
}

#[test]
fn outcomes_of_an_older_generation_go_with_the_first_of_a_newer_one() {
    let mut state = world();
    take(&mut state, &Step::Remember { session: 1, unanswered: 0, reply: None });
    take(&mut state, &Step::Attach { session: 1, behind: 0, timeout_ms: 5_000 });
    take(&mut state, &Step::Remember { session: 1, unanswered: 1, reply: None });
    let record = state.session(session_id(1)).unwrap().in_doubt.as_ref().unwrap();
    assert_eq!((record.generation(), record.outcomes().len()), (Generation(2), 1));
}

#[test]
fn servers_that_remember_different_errors_do_not_agree() {
    let digest = |error| {
        let mut state = world();
        let id = WriteId { session: session_id(1), generation: Generation(1), sequence: Sequence(1) };
        state.remember(id, WriteOutcome { xid: Xid::telling(1, 0), zxid: Zxid(1), error, reply: None });
        state.agreement_digest()
    };
    assert_ne!(digest(0), digest(-101));
}

#[test]
fn the_end_of_a_session_counts_all_its_ephemerals_and_names_the_first_ones_and_their_parents() {
    let mut state = world();
    write(&mut state, 1, create("/p", "", 0)).unwrap();
    write(&mut state, 1, create("/p/persistent", "", 0)).unwrap();
    let paths: Vec<String> =
        ["/e".to_owned()].into_iter().chain((10..30).map(|n| format!("/p/{n}"))).collect();
    for path in paths.iter().rev() {
        write(&mut state, 1, create(path.clone().leak(), "", 1)).unwrap();
    }
    let Some((Outcome::SessionEnded(ended), _)) = take(&mut state, &Step::Kill { session: 1 }) else {
        panic!()
    };
    assert_eq!((ended.ephemerals, &ended.paths[..]), (21, &paths[..16]));
    let parents: Vec<_> = ended.parents.iter().map(|parent| (&*parent.path, parent.deleted)).collect();
    assert_eq!((&parents[..], ended.parents[0].children), (&[("/p", 20), ("/", 1)][..], 21));
}
