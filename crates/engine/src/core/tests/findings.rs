use ostler_recorder::{Ended, ProxyVerdict};

use super::*;
use crate::evidence::SessionEvidence;
use crate::{Evidence, Finding};

#[test]
fn a_survivor_passes_on_the_finding_of_a_failed_server_to_a_leader_that_lacks_it() {
    let mut world = World::new(3);
    for core in &mut world.cores {
        core.settings.replicated.feature_level = Settings::EXPIRY_EVIDENCE;
    }
    world.core(1).replicator.campaign();
    world.pass(Millis(500));
    world.ask_session(3);
    world.settle();
    let (session, generation) = {
        let state = world.core(1).replica.state().read();
        state.sessions().map(|(session, row)| (session, row.generation)).next().unwrap()
    };
    let evidence = Evidence { finding: Finding::Gone, ..Evidence::default() };
    world.deliver(
        3,
        2,
        PeerFrame::Findings(vec![SessionEvidence { session, generation, evidence }]).encode(),
    );
    world.dead.insert(3);
    let now = world.now;
    [1, 2].into_iter().for_each(|node| world.core(node).link_down(NodeId(3), true, now));
    world.pass(Millis(7_000));
    let findings = world.news.iter().filter_map(|(_, notice)| match notice {
        CoreNotice::SessionEnded(end) => end.finding,
        _ => None,
    });
    assert_eq!(findings.collect::<Vec<_>>(), [Finding::Gone; 2]);
}

#[test]
fn a_verdict_about_a_proxy_is_passed_on_and_logged() {
    let mut world = World::new(3);
    world.core(1).replicator.campaign();
    world.pass(Millis(500));
    world.ask_session(3);
    world.settle();
    let (session, generation, slot) = {
        let state = world.core(1).replica.state().read();
        state.sessions().map(|(session, row)| (session, row.generation, row.server)).next().unwrap()
    };
    let evidence = Evidence { finding: Finding::Gone, proxy: ProxyVerdict::Failed, ..Evidence::default() };
    world.deliver(
        3,
        1,
        PeerFrame::Findings(vec![SessionEvidence { session, generation, evidence }]).encode(),
    );
    // Node 1 passes the finding on once its server has failed.
    world.dead.insert(3);
    let now = world.now;
    [1, 2].into_iter().for_each(|node| world.core(node).link_down(NodeId(3), true, now));
    world.pass(Millis(1_500));
    let [logged, received] = [1, 2].map(|node| {
        let findings = world.core(node).findings.all_mut();
        findings.of_expiry((session, generation), slot, false, now)
    });
    assert_eq!([logged, received], [evidence; 2]);
}

#[test]
fn a_verdict_after_the_expiry_reaches_all_servers_even_if_they_lag() {
    let mut world = World::new(3);
    world.core(1).replicator.campaign();
    world.pass(Millis(500));
    let (session, generation, now) = (ostler_types::SessionId(7), ostler_types::Generation(1), world.now);
    let evidence = Evidence { finding: Finding::Silent, ..Evidence::default() };
    let end = Ended { attached: 1, ..Ended::unknown(0) }.with_details(Some(evidence), Vec::new());
    let recorder = world.core(3).replica.recorder();
    recorder.connected(session, generation, "10.0.0.7:1".parse().unwrap(), 6_000, &[], now);
    recorder.assessed(session, generation, Finding::Silent, Millis::ZERO);
    recorder.ended(session, end.clone());
    recorder.probed(session, generation, Some(true));
    for node in [1, 2] {
        world.core(node).replica.recorder().ended(session, end.clone());
        world.pass(Millis(1_500));
        let decided = world.core(node).replica.recorder().decided_evidence(session);
        assert_eq!(decided, Some(Evidence { host_answers: Some(true), ..evidence }), "{node}");
    }
}

#[test]
fn a_crowd_of_disconnected_sessions_neither_lengthens_a_round_nor_delays_a_new_finding() {
    const CROWD: usize = 5_000;
    let mut world = World::led_by_first(3);
    (0..=CROWD).for_each(|_| world.ask_session(2));
    world.settle();
    let sessions =
        Vec::from_iter(world.core(2).replica.state().read().sessions().map(|(session, _)| session));
    let disconnect = |world: &mut World, session| {
        let (now, generation) = (world.now, ostler_types::Generation(1));
        let recorder = world.core(2).replica.recorder();
        recorder.connected(session, generation, "10.0.0.7:1".parse().unwrap(), 4_000, &[], now);
        recorder.assessed(session, generation, Finding::Gone, Millis::ZERO);
    };
    // The sessions in each frame of a round.
    let round = |world: &mut World| {
        world.sent.clear();
        world.pass(TICK_MS);
        Vec::from_iter(world.sent.iter().filter_map(|sent| match sent {
            (2, 1, PeerFrame::Findings(all)) => Some(Vec::from_iter(all.iter().map(|it| it.session))),
            _ => None,
        }))
    };
    sessions[..CROWD].iter().for_each(|&session| disconnect(&mut world, session));
    assert_eq!([(); 3].map(|()| round(&mut world).concat().len()), [4_096, CROWD - 4_096, 0]);

    world.link(2, 3, PEER_VERSION);
    disconnect(&mut world, sessions[CROWD]);
    let rounds = [(); 6].map(|()| round(&mut world).concat());
    assert_eq!(rounds[0][0], sessions[CROWD]);
    assert!(rounds.iter().all(|round| round.len() <= 1 + 1_024));
    assert_eq!(BTreeSet::from_iter(rounds.concat()).len(), CROWD + 1, "a new link gets all of them");
}
