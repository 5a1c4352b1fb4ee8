//! Apply yields to readers and other work within an entry (invariants 7a and 9).

use ostler_testkit::threads::spawn_blocked;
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
    let result =
        |World { replica, .. }: &World| (replica.state.read().agreement_digest(), replica.since_snapshot());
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
    let (state, inbox) = (world.replica.state.clone(), world.replica.outbox.inboxes()[0].clone());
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

/// Returns a world whose client owns more ephemerals than one call deletes, and the entry that ends its session.
fn with_many_ephemerals() -> (World, Bytes) {
    let (mut world, mut client) = World::with_client();
    let creates: Vec<Bytes> =
        (0..300 * SLICE).map(|number| client.create(&format!("/{number}"), b"", 1)).collect();
    creates.chunks(1_000).for_each(|creates| world.apply(creates));
    let mut end = CommandBuffer::default();
    end.push_command(&end_of_replaced(
        client.last.session,
        client.last.generation,
        &world.replica.state.read(),
    ));
    let entry = world.entry(&[end.take_bytes()]);
    (world, entry)
}

#[test]
fn the_end_of_a_session_with_many_ephemerals_spans_several_calls_and_loses_no_event() {
    let ((world, entry), (mut watched, _)) = (with_many_ephemerals(), with_many_ephemerals());
    crate::replay(&world.replica.state.clone(), &[log_entry(world.index + 1, &entry)]).unwrap();
    watched.replica.outbox.inboxes()[0].set_watching(true);
    let (before, calls) = (watched.replica.since_snapshot(), watched.apply_in_turns(&entry, usize::MAX));
    assert!(!calls.is_empty() && calls.iter().all(|&done| done == 0), "{calls:?}");
    assert_eq!(watched.replica.since_snapshot().bytes, before.bytes + entry.len() as u64);
    let [digest, expected] = [&watched, &world].map(|world| world.replica.state.read().agreement_digest());
    assert_eq!((digest, watched.replica.state.read().ephemeral_count()), (expected, 0));
    let events = |item: &Published| match item {
        Published::Changing(packed) | Published::ChangedMany(packed) => packed.clone().unpack().count(),
        item => usize::from(matches!(item, Published::Changed(_))),
    };
    let published = watched.replica.outbox.inboxes()[0].take();
    assert_eq!(published.iter().flat_map(|it| &it.items).map(events).sum::<usize>(), 2 * 300 * SLICE);
}

#[test]
fn the_count_for_a_new_quota_is_a_slow_command() {
    let (mut world, mut client) = World::with_client();
    let paths = ["/zookeeper/quota/a", "/zookeeper/quota/a/zookeeper_stats"];
    let entry = world.entry(&paths.map(|path| client.create(path, b"", 0)));
    let entry = log_entry(world.index + 1, &entry);
    let budget = &mut ApplyBudget { slow: SlowCommands::None, ..ApplyBudget::unlimited() };
    assert!(!world.replica.apply(&entry, budget, None, None, NOW).unwrap());
    assert_eq!(world.replica.cursor().commands_applied(), 1);
}

#[test]
fn a_snapshot_replaces_a_suspended_command() {
    let (mut world, entry) = with_many_ephemerals();
    let (entry, budget) = (log_entry(world.index + 1, &entry), &mut ApplyBudget::unlimited());
    assert!(!world.replica.apply(&entry, budget, None, None, NOW).unwrap());
    world.replied();
    world.replica.install(State::with_index_seed(7));
    assert_eq!(world.replied(), [["replaced", "settled"]]);
    assert!(!world.replica.cursor().is_within_command());
}

#[test]
fn a_backlog_does_not_starve_a_reader_without_a_turnstile() {
    let commands = sessions_of(Slot(1), 4 * SLICE as u64);
    for commands_per_entry in [SLICE, commands.len()].repeat(5) {
        let mut world = World::new();
        let entries = Vec::from_iter(commands.chunks(commands_per_entry).map(|part| world.entry(part)));
        let (state, mut seen) = (world.replica.state.clone(), usize::MAX);
        std::thread::scope(|scope| {
            let _delays_the_backlog = state.read();
            spawn_blocked(scope, || {
                // The first slice ends with a handover. After an ordinary unlock, the reader could be awake but not yet running.
                let budget = &mut ApplyBudget { slices: 1_001, ..ApplyBudget::unlimited() };
                for (entry, index) in entries.iter().zip(1..) {
                    assert!(world.replica.apply(&log_entry(index, entry), budget, None, None, NOW).unwrap());
                }
            });
            spawn_blocked(scope, || seen = state.read().sessions().len());
        });
        assert_eq!(seen, SLICE - 1, "the boot and the sessions of one slice");
    }
}
