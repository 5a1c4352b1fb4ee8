//! Delivery of command outcomes.

use serde_json::{Value, json};

use super::*;
use crate::{CleanerSettings, ExpirySettings};

#[test]
fn a_handshake_is_given_up_after_a_third_of_its_timeout_or_five_seconds() {
    let (mut world, _) = World::with_client();
    for (timeout_ms, late, answer) in [
        (3_000, 1_000, "session"),
        (3_000, 1_001, "try again"),
        (40_000, 5_000, "session"),
        (40_000, 5_001, "try again"),
    ] {
        world.ask_session_late(timeout_ms, Millis(late));
        world.settle();
        assert_eq!(world.replied(), [[answer]], "{late} of {timeout_ms} ms");
    }
}

#[test]
fn a_client_whose_session_is_not_created_does_not_wait_for_ever() {
    let (mut world, _) = World::with_client();
    world.ask_session();
    world.apply(&[registered_by_another(2)]);
    world.settle();
    assert_eq!(world.replied(), [["try again"]]);
}

#[test]
fn commands_that_come_twice_or_too_early_are_not_answered() {
    let (mut world, mut client) = World::with_client();
    let (first, _lost, close) = (client.set(), client.set(), client.close());
    world.carry_out(std::slice::from_ref(&first));
    assert_eq!(world.replied(), [["reply"]]);
    world.apply(&[first, close]);
    assert_eq!(world.replied().concat(), [""; 0]);
}

#[test]
fn only_a_frontend_with_watches_receives_changes() {
    let (mut world, mut client) = World::with_client();
    for (is_watching, replied) in [(false, &["reply"][..]), (true, &["change", "reply"])] {
        world.replica.outbox.inboxes()[0].set_watching(is_watching);
        world.carry_out(&[client.set()]);
        assert_eq!(world.replied(), [replied]);
    }
}

#[test]
fn the_end_of_a_session_is_logged_and_recorded_with_its_evidence() {
    let (mut world, client) = World::with_client();
    let (session, state) = (client.last.session, world.replica.state.clone());
    let (cleaner, expiry) = (CleanerSettings::default(), ExpirySettings::default());
    let mut leader =
        Leader::new(Slot(1), &Default::default(), cleaner, &expiry, Default::default(), &state.read(), NOW);
    leader.expiry.observe(NOW + Millis(300));
    (world.leader, world.time_ms) = (Some(leader), 50_000);
    let (condition, cause) = (EndCondition::StillGeneration(Generation(1)), EndCause::Expired);
    world.apply(&[encoded(&Command::EndSession {
        session,
        condition,
        cause,
        last_heard_ms: 45_700,
        owner: Slot(1),
    })]);

    let zxid = state.read().last_zxid();
    let (owner, timeout_ms, stalled_ms) = (1.into(), Some(4_000), Some(Millis(300)));
    let end = SessionEnd {
        session,
        cause,
        zxid,
        owner,
        timeout_ms,
        silent_ms: Millis(4_300),
        stalled_ms,
        ephemerals: 0,
        peer: None,
        finding: None,
    };
    assert_eq!(world.replica.take_ended(), [end]);
    let record = world.replica.recorder().describe(session, &state.read(), NOW).unwrap();
    let record: Value = serde_json::from_slice(&record).unwrap();
    assert_eq!(["owner", "timeout_ms", "attached"].map(|field| record[field].clone()), [1, 4_000, 1]);
    assert_eq!(
        record["end"],
        json!({
            "cause": "expired", "at_ms": 50_000, "zxid": zxid.to_string(), "last_heard_ms": 45_700,
            "silent_ms": 4_300, "stalled_ms": 300, "ephemerals": 0,
        })
    );
}

#[test]
fn a_write_that_goes_over_a_quota_is_reported_once() {
    let (mut world, mut client) = World::with_client();
    let znodes = [
        ("/q", ""),
        ("/zookeeper/quota/q", ""),
        ("/zookeeper/quota/q/zookeeper_limits", "count=1,bytes=-1"),
        ("/zookeeper/quota/q/zookeeper_stats", "count=0,bytes=0"),
        ("/q/second", ""),
    ];
    world.carry_out(&znodes.map(|(path, data)| client.create(path, data.as_bytes(), 0)));
    let [over] = world.replica.take_over_quota().try_into().unwrap();
    assert_eq!((&*over.path, over.limit, over.value), ("/q", 1, 2));
    assert_eq!(world.replica.take_over_quota(), []);
}

#[test]
fn a_replica_holds_a_command_until_it_is_applied_and_then_nothing() {
    let (mut world, _) = World::with_client();
    let guard = |world: &World| -> Vec<usize> {
        world.replica.leak_check().into_iter().map(|(_, count)| count).filter(|&count| count > 0).collect()
    };
    world.ask_session();
    let commands = world.take_new();
    assert_eq!(
        (guard(&world), world.replica.is_settled()),
        (vec![1, commands[0].len(), commands[0].len()], false)
    );
    world.apply(&commands);
    assert_eq!((guard(&world), world.replica.is_settled()), (vec![], true));
}

#[test]
fn the_digests_of_the_newest_256_checkpoints_are_kept() {
    let mut world = World::new();
    for checkpoint in 1..=257 {
        world.index = 64 * checkpoint - 1;
        world.apply_in_turns(&[], 1);
    }
    let is_known = |checkpoint: u64| world.replica.checkpoint(LogIndex(64 * checkpoint)).is_some();
    assert_eq!([1, 2, 257].map(is_known), [false, true, true]);
}
