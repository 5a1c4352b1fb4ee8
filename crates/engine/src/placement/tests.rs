use super::*;
use crate::service::{RoundTrip, ServiceReport};

/// Three voters on a local network. Node 1 leads.
fn view() -> ServiceView {
    let member = |id: u8| MemberService {
        server: id.into(),
        node: NodeId(id.into()),
        votes: true,
        presence: Presence::Reporting,
        fault: None,
        report: ServiceReport {
            priority: 1,
            is_serving: true,
            round_trips: (1..=3)
                .filter(|&to| to != id)
                .map(|to| (NodeId(to.into()), RoundTrip::default()))
                .collect(),
            ..ServiceReport::default()
        },
    };
    ServiceView {
        own: NodeId(1),
        leader: Some(NodeId(1)),
        members: [1, 2, 3].map(member).into(),
        ..Default::default()
    }
}

fn report(view: &mut ServiceView, node: u64) -> &mut ServiceReport {
    &mut view.members[node as usize - 1].report
}

/// Sets the shortest and the mean round trip of all links of `node`.
fn set_links(view: &mut ServiceView, node: u64, shortest: u64, mean: u64) {
    for member in &mut view.members {
        let is_own = member.node.0 == node;
        for (_, time) in member.report.round_trips.iter_mut().filter(|(to, _)| is_own || to.0 == node) {
            *time = RoundTrip { recent: Millis(mean), shortest: Millis(shortest), unloaded: Millis(mean) };
        }
    }
}

fn succession(view: &ServiceView) -> Succession<'_> {
    let others = vec![NodeId(3), NodeId(2)];
    Succession {
        view,
        leader: &view.members[0],
        responsive: others.clone(),
        caught_up: others,
        is_loaded: false,
    }
}

fn fault(succession: &Succession<'_>) -> Option<PenaltyKind> {
    succession.healthier().map(|(_, reason)| match reason {
        TransferReason::Penalty(penalty) => penalty.kind,
        other => panic!("{other:?}"),
    })
}

#[test]
fn each_fault_is_recognized_unless_all_servers_have_it() {
    type Fault = fn(&mut ServiceView, u64);
    let faults: [(Fault, _); 3] = [
        (|view, node| set_links(view, node, 80, 81), PenaltyKind::Distant),
        (|view, node| set_links(view, node, 0, 40), PenaltyKind::Lossy),
        (|view, node| report(view, node).times.scheduling = Millis(30), PenaltyKind::Throttled),
    ];
    for (inject, kind) in faults {
        let mut view = view();
        inject(&mut view, 1);
        assert_eq!(fault(&succession(&view)), Some(kind));
        [2, 3].into_iter().for_each(|node| inject(&mut view, node));
        assert_eq!(fault(&succession(&view)), None, "{kind:?}");
    }
}

#[test]
fn load_is_not_a_fault() {
    let mut view = view();
    set_links(&mut view, 1, 0, 100);
    assert_eq!(fault(&Succession { is_loaded: true, ..succession(&view) }), None);
    report(&mut view, 1).times.scheduling = Millis(30);
    (1..=3).for_each(|node| report(&mut view, node).cpu_limit = 500);
    assert_eq!(fault(&succession(&view)), None, "the others have the same CPU limit");
    report(&mut view, 3).cpu_limit = 2_000;
    assert_eq!(succession(&view).healthier().map(|(node, _)| node), Some(NodeId(3)));
}

#[test]
fn one_fault_is_not_exchanged_for_a_larger_one() {
    let mut view = view();
    report(&mut view, 1).times.scheduling = Millis(20);
    report(&mut view, 2).priority = 0;
    set_links(&mut view, 3, 80, 80);
    assert_eq!(fault(&succession(&view)), None);
}

#[test]
fn health_outranks_priority_and_leaves_a_gap_between_the_two_decisions() {
    for distance in 0..20 {
        let mut view = view();
        set_links(&mut view, 3, distance, distance);
        report(&mut view, 3).priority = 9;
        let succession = succession(&view);
        assert_eq!(succession.preferred(true).is_some(), distance <= 1, "{distance}");
        assert_eq!(succession.penalty_of(&view.members[2]).is_some(), distance > 3, "{distance}");
        assert_eq!(succession.preferred(false), Some((NodeId(3), TransferReason::Priority)));
    }
}

#[test]
fn a_member_with_an_obstacle_is_never_chosen() {
    type Change = fn(&mut MemberService);
    let cases: [(Change, _); 9] = [
        (|it| it.votes = false, Obstacle::NoVote),
        (|it| it.report.round_trips.truncate(1), Obstacle::CutOff(3.into())),
        (|it| it.presence = Presence::Unreachable, Obstacle::Unreachable),
        (|it| it.presence = Presence::Silent, Obstacle::Unreachable),
        (|it| it.report.is_serving = false, Obstacle::NotServing),
        (|it| it.report.is_drained = true, Obstacle::Drained),
        (|it| it.report.priority = 0, Obstacle::ZeroPriority),
        (|it| it.report.times.fsync_age = Millis(400), Obstacle::SlowDisk),
        (|it| it.report.times.apply = Millis(5_000), Obstacle::Lagging),
    ];
    for (change, obstacle) in cases {
        let mut view = view();
        (report(&mut view, 1).priority, report(&mut view, 2).priority) = (0, 9);
        change(&mut view.members[1]);
        let succession = succession(&view);
        assert_eq!(succession.obstacle(&view.members[1]), Some(obstacle));
        assert_eq!(succession.instead_of_unwilling(), Some((NodeId(3), TransferReason::Priority)));
    }
}

#[test]
fn a_member_that_has_just_fallen_silent_is_unreachable() {
    let view = view();
    let succession = Succession { responsive: vec![NodeId(3)], ..succession(&view) };
    assert_eq!(succession.obstacle(&view.members[1]), Some(Obstacle::Unreachable));
}

#[test]
fn a_server_is_degraded_only_if_a_follower_is_better_off() {
    let is_degraded = |slow: &[u64]| {
        let mut view = ServiceView { own: NodeId(3), ..view() };
        slow.iter().for_each(|&node| set_links(&mut view, node, 80, 80));
        view.degradation(Millis(200), false) == Some(crate::Degradation::Link(Millis(80)))
    };
    assert_eq!([&[][..], &[3], &[2], &[1], &[2, 3]].map(is_degraded), [false, true, false, false, false]);
}
