//! Apply yields to readers and other work within an entry (invariants 7a and 9).

use ostler_wire::multi::WriteOp;

use super::*;

fn long_multi(client: &mut Client) -> Bytes {
    let check = WriteOp::Check { path: "/".into(), version: -1 };
    client.write(OpCode::Multi, &Request::Multi(vec![check; 3 * SLICE]))
}

#[test]
fn an_entry_may_span_several_budgets() {
    let (mut at_once, mut in_turns) = (World::new(), World::new());
    let commands = sessions_of(Slot(1), 300);
    at_once.apply(&commands);
    let entry = in_turns.entry(&commands);
    assert_eq!(in_turns.apply_in_turns(&entry, 2), [128, 256]);
    let result = |World { replica, .. }: &World| {
        (replica.state.read().agreement_digest(), replica.bytes_since_snapshot, replica.replayed_bytes)
    };
    assert_eq!(result(&in_turns), result(&at_once));
}

#[test]
fn the_steps_of_a_long_command_use_up_the_budget() {
    let (mut world, mut client) = World::with_client();
    let entry = world.entry(&[long_multi(&mut client), client.set()]);
    assert_eq!(world.apply_in_turns(&entry, 3), [1]);
}

#[test]
fn a_large_command_starts_a_new_slice_within_the_same_budget() {
    let (mut world, mut client) = World::with_client();
    let entry = world.entry(&[client.set(), client.create("/large", &[7; 20_000], 0), client.set()]);
    assert_eq!(world.apply_in_turns(&entry, 2), [0; 0]);
    assert!(world.replica.state.read().lookup("/large").is_some());
}

#[test]
fn earlier_results_are_published_before_a_long_command_and_its_end_is_announced() {
    let (mut world, mut client) = World::with_client();
    world.carry_out(&[client.set(), client.set(), long_multi(&mut client), client.set()]);
    assert_eq!(world.replied(), [&["reply", "reply"][..], &["settled", "reply"], &["reply"]]);
    world.carry_out(&[client.set(), client.restore_subtree()]);
    assert_eq!(world.replied(), [["reply"], ["reply"]]);
}

/// Yields to other threads after each write while the lock is held, so that a reader blocks on it even with one
/// processor.
#[derive(Debug)]
struct Yields;

impl Audit for Yields {
    fn record(&self, _: AuditEntry) {
        std::thread::yield_now();
    }
}

#[test]
fn a_reader_never_sees_a_state_that_is_ahead_of_its_inbox() {
    let (mut world, mut client) = World::with_client();
    world.replica.settings.audit = Some(Arc::new(Yields));
    let (state, inbox) = (world.replica.state.clone(), world.replica.inboxes[0].clone());
    let mut replied = state.read().last_zxid();
    let reader = std::thread::spawn(move || {
        let mut looks = 0;
        while looks < 10 {
            std::thread::yield_now();
            let state = state.read();
            if let Some(newest) = inbox.take().pop_back() {
                (replied, looks) = (newest.zxid, looks + 1);
            }
            assert_eq!(state.last_zxid(), replied);
        }
    });
    while !reader.is_finished() {
        world.carry_out(&[(); SLICE].map(|()| client.set()));
    }
    reader.join().unwrap();
}
