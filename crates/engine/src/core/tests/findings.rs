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
