//! The contact time is the start of a confirmed round, never its end (invariant 8b). The server has every entry committed
//! by then, but possibly none that was committed during the round.

use bytes::Bytes;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{Generation, LogIndex, NodeId, SessionId, Slot};

use super::{TICK_MS, World};
use crate::FrontendId;
use crate::core::session_reports::SessionReports;
use crate::peer::{PeerFrame, Report, VERSION};
use crate::shared::inbox::Published;

/// The frames that one node has sent to another one, also those that did not arrive.
pub(super) fn frames(world: &World, from: u64, to: u64) -> impl Iterator<Item = &PeerFrame> {
    world.sent.iter().filter(move |sent| (sent.0, sent.1) == (from, to)).map(|(.., frame)| frame)
}

/// A client of `node` waits for a barrier, so that it reports at once.
pub(super) fn ask_barrier(world: &mut World, node: u64, ticket: u64) {
    let now = world.now;
    world.core(node).reports.heard(FrontendId(0), vec![(SessionId(5), now)], now, Some(ticket));
}

/// The newest report that `node` has sent to node 1.
pub(super) fn last_report(world: &World, node: u64) -> &Report {
    let reports = frames(world, node, 1).filter_map(|frame| match frame {
        PeerFrame::Report(report) => Some(report),
        _ => None,
    });
    reports.last().unwrap()
}

fn contact(world: &mut World, node: u64) -> MonoTime {
    world.core(node).lease.contact()
}

/// The barriers released to the frontend of `node` since the last call.
fn passed(world: &World, node: usize) -> Vec<u64> {
    let items = world.inboxes[node - 1].take().into_iter().flat_map(|publication| publication.items);
    let tickets = items.filter_map(|item| match item {
        Published::BarrierPassed(ticket) => Some(ticket),
        _ => None,
    });
    tickets.collect()
}

#[test]
fn a_followers_contact_is_the_sending_of_its_report() {
    let mut world = World::led_by_first(3);
    let before = contact(&mut world, 2);
    world.now += Millis(7);
    let sent = world.now;
    world.muted.insert(2);
    ask_barrier(&mut world, 2, 1);
    world.settle();
    let is_report = |frame: &&PeerFrame| matches!(frame, PeerFrame::Report(Report { .. }));
    let report: Bytes = frames(&world, 2, 1).find(is_report).unwrap().encode();
    // The report is delayed, and later ones are lost.
    world.pass(Millis(300));
    assert_eq!(contact(&mut world, 2), before);
    world.muted.clear();
    let now = world.now;
    world.core(1).frame(NodeId(2), report, now).unwrap();
    world.settle();
    assert_eq!(contact(&mut world, 2), sent);
}

#[test]
fn a_leaders_contact_is_the_beginning_of_its_round() {
    let mut world = World::led_by_first(3);
    world.muted.extend([2, 3]);
    world.now += Millis(7);
    let started = world.now;
    ask_barrier(&mut world, 1, 1);
    world.settle();
    let answers: Vec<(u64, Bytes)> = [2, 3]
        .iter()
        .flat_map(|&from| frames(&world, from, 1).map(move |frame| (from, frame.encode())))
        .collect();
    // Later rounds start meanwhile. This round still counts when it is finally confirmed.
    world.pass(Millis(300));
    assert!(contact(&mut world, 1) < started && passed(&world, 1).is_empty());
    let now = world.now;
    for (from, answer) in answers {
        world.core(1).frame(NodeId(from), answer, now).unwrap();
    }
    world.settle();
    assert_eq!((contact(&mut world, 1), passed(&world, 1)), (started, vec![1]));
    // The newest round is requested again, and its confirmation covers all others.
    world.muted.clear();
    world.core(1).replicator.send_heartbeats();
    world.settle();
    assert!((now - Millis(100)..=now).contains(&contact(&mut world, 1)));
}

/// Restarts the process of node 2.
fn restart_second(world: &mut World, nonce: u64) {
    let now = world.now;
    world.core(2).reports = SessionReports::new(1, nonce, now);
    world.core(1).link_up(NodeId(2), 2.into(), VERSION, now);
}

#[test]
fn an_acknowledgement_for_the_process_before_is_none_for_this_one() {
    let mut world = World::with_rounds();
    passed(&world, 2);
    // The leader counts a report, and cannot be confirmed.
    world.muted.extend([3, 4]);
    ask_barrier(&mut world, 2, 1);
    let now = world.now;
    world.core(2).advance(now, now.get() as i64).unwrap();
    let report = world.core(2).take_effects().into_iter().find_map(|effect| match effect {
        super::CoreEffect::Send { frame, .. } => match PeerFrame::decode(frame.clone()) {
            Ok(PeerFrame::Report(report)) => Some((report.number, frame)),
            _ => None,
        },
        _ => None,
    });
    let (number, report) = report.unwrap();
    world.core(1).frame(NodeId(2), report, now).unwrap();
    restart_second(&mut world, 1 << 40);
    world.now += Millis(10);
    let before = contact(&mut world, 2);
    // The new process has its own barrier, which has not reached the leader yet.
    world.muted = [2].into();
    ask_barrier(&mut world, 2, 7);
    world.pass(Millis(100));
    let is_answered = |number| {
        let is_answer =
            |frame: &PeerFrame| matches!(frame, PeerFrame::ReportAck { number: n, .. } if *n == number);
        frames(&world, 1, 2).any(is_answer)
    };
    assert!(!is_answered(number), "the leader has forgotten it");
    // An acknowledgement may already be in flight.
    let (commit, now) = (world.core(2).applied(), world.now);
    world.core(2).frame(NodeId(1), PeerFrame::ReportAck { number, commit }.encode(), now).unwrap();
    world.core(2).frame(NodeId(1), PeerFrame::ReportAck { number: u64::MAX, commit }.encode(), now).unwrap();
    world.settle();
    assert_eq!((contact(&mut world, 2), passed(&world, 2)), (before, vec![]));
    world.muted.clear();
    world.pass(Millis(100));
    assert_eq!(passed(&world, 2), [7]);
}

#[test]
fn many_barriers_do_not_push_out_reports_that_are_about_to_be_acknowledged() {
    let mut world = World::led_by_first(3);
    passed(&world, 2);
    world.muted.insert(1);
    let first = world.now;
    for ticket in 1..=300 {
        world.now += Millis(1);
        ask_barrier(&mut world, 2, ticket);
        world.settle();
    }
    let reports = world.reports(2);
    assert!(reports.len() < 20, "{}", reports.len());
    let (commit, now) = (world.core(2).applied(), world.now);
    world
        .core(2)
        .frame(NodeId(1), PeerFrame::ReportAck { number: reports[0], commit }.encode(), now)
        .unwrap();
    world.settle();
    assert_eq!((contact(&mut world, 2), passed(&world, 2)), (first + Millis(1), vec![1]));
}

#[test]
fn contact_and_barriers_wait_until_the_commit_index_is_applied() {
    let mut world = World::led_by_first(3);
    let before = contact(&mut world, 2);
    world.now += Millis(7);
    let sent = world.now;
    ask_barrier(&mut world, 2, 1);
    // The leader's entries no longer arrive, only its acknowledgement.
    world.muted.insert(1);
    world.settle();
    world.inboxes[1].take();
    let number = world.reports(2)[0];
    let commit = LogIndex(world.core(2).applied().0 + 1);
    world.core(2).frame(NodeId(1), PeerFrame::ReportAck { number, commit }.encode(), sent).unwrap();
    world.settle();
    assert_eq!(contact(&mut world, 2), before);
    assert!(!world.inboxes[1].is_waiting(), "the frontend has heard nothing of its barrier");
    world.muted.clear();
    world.ask_session(1);
    world.settle();
    world.pass(Millis(200));
    assert!(world.core(2).applied() >= commit && contact(&mut world, 2) >= sent);
    assert!(world.inboxes[1].is_waiting());
}

/// Advances node 2's heard-through time on every tick for the given duration.
fn listen(world: &mut World, ms: Millis) {
    for _ in 0..ms.get() / TICK_MS.get() {
        let now = world.now;
        world.core(2).reports.heard(FrontendId(0), vec![], now, None);
        world.pass(TICK_MS);
    }
}

#[test]
fn reported_activity_is_dated_by_the_send_time() {
    let mut world = World::led_by_first(3);
    listen(&mut world, Millis(200));
    world.ask_session(2);
    world.settle();
    let [(_, session)] = world.core(1).deadlines(MonoTime::ZERO)[..] else { panic!("one session") };
    listen(&mut world, Millis(1_000));
    let heard = world.now;
    world.core(2).reports.heard(FrontendId(0), vec![(session, heard)], heard, None);
    listen(&mut world, Millis(3_900));
    let silent = |world: &mut World| {
        let now = world.now;
        world.core(1).role.tasks().unwrap().expiry.silent_ms(session, now)
    };
    assert_eq!(silent(&mut world), Some(Millis(3_900)));
    // The report after next is delayed until the session's 4 s timeout has passed.
    world.muted.insert(2);
    world.sent.clear();
    listen(&mut world, Millis(200));
    let is_report = |frame: &&PeerFrame| matches!(frame, PeerFrame::Report(_));
    let report: Bytes = frames(&world, 2, 1).find(is_report).unwrap().encode();
    world.muted.clear();
    let now = world.now;
    world.core(1).frame(NodeId(2), report, now).unwrap();
    world.core(1).advance(now, now.get() as i64).unwrap();
    // The report does not cover the time since it was sent, during which the client was active.
    let touched = heard + Millis(3_980);
    world.core(2).reports.heard(FrontendId(0), vec![(session, touched)], now, None);
    listen(&mut world, Millis(500));
    assert_eq!((world.sessions(2), silent(&mut world)), (1, Some(world.now - touched)));
    listen(&mut world, Millis(5_000));
    assert_eq!(world.sessions(2), 0, "nobody hears it any more");
}

#[test]
fn a_leader_that_may_have_a_successor_answers_no_report() {
    let mut world = World::led_by_first(5);
    let before = contact(&mut world, 2);
    world.now += Millis(7);
    // Only server 2 can still reach the leader. The others could elect a new leader and commit without these two.
    world.muted.extend([3, 4, 5]);
    ask_barrier(&mut world, 2, 1);
    world.pass(Millis(300));
    assert!(world.reports(2).len() > 1);
    assert_eq!((contact(&mut world, 2), passed(&world, 2)), (before, vec![]));
    world.muted.clear();
    world.pass(Millis(300));
    assert!(contact(&mut world, 2) > before);
    assert_eq!(passed(&world, 2), [1]);
}

#[test]
fn a_node_that_is_no_member_any_more_is_not_answered() {
    let mut world = World::led_by_first(3);
    // For example, the previous disk of server 3.
    world.dead.insert(4);
    let now = world.now;
    world.core(1).link_up(NodeId(4), 3.into(), VERSION, now);
    world.muted.insert(2);
    ask_barrier(&mut world, 2, 1);
    world.settle();
    world.muted.clear();
    let report = frames(&world, 2, 1).find(|frame| matches!(frame, PeerFrame::Report(_))).unwrap().encode();
    world.core(1).frame(NodeId(4), report, now).unwrap();
    world.pass(Millis(200));
    let answers =
        |to| frames(&world, 1, to).filter(|frame| matches!(frame, PeerFrame::ReportAck { .. })).count();
    assert!(answers(2) > 0);
    assert_eq!(answers(4), 0, "it would believe that it still belongs here");
}

#[test]
fn a_barrier_whose_report_is_lost_is_asked_for_again() {
    let mut world = World::led_by_first(3);
    passed(&world, 2);
    world.muted.insert(2);
    ask_barrier(&mut world, 2, 1);
    world.settle();
    world.muted.clear();
    world.core(2).unreachable(NodeId(1));
    world.settle();
    assert_eq!(passed(&world, 2), [1]);
}

#[test]
fn a_deposed_leader_reports_its_barrier_as_a_follower() {
    let mut world = World::led_by_first(3);
    passed(&world, 1);
    world.muted.extend([2, 3]);
    // Each barrier has its own round.
    for ticket in [1, 2] {
        ask_barrier(&mut world, 1, ticket);
        world.skip(Millis(30));
    }
    assert!(passed(&world, 1).is_empty());
    world.muted.clear();
    for node in 1..=3 {
        world.core(node).replicator.leader_exited();
    }
    world.core(2).replicator.campaign();
    world.pass(Millis(200));
    assert_eq!(world.core(1).role.leader(), Some(NodeId(2)));
    assert_eq!(passed(&world, 1), [2], "the newest speaks for both");
}

#[test]
fn a_report_that_is_the_first_thing_after_a_stall_earns_no_credit_for_it() {
    let mut world = World::led_by_first(3);
    world.ask_session(2);
    world.pass(Millis(200));
    world.now += Millis(60_000);
    let now = world.now;
    let [(_, session)] = world.core(1).deadlines(now)[..] else { panic!("one session") };
    let (applied, touches) = (world.core(2).applied(), vec![(session, 0)]);
    let report =
        Report { number: 99, clock: now, heard_through_age_ms: 0, applied, checkpoint: None, touches };
    world.deliver(2, 1, PeerFrame::Report(report).encode());
    world.settle();
    assert_eq!(world.core(1).deadlines(now), [(now + Millis(4_000), session)]);
}

#[test]
fn an_idle_core_wakes_when_a_report_is_due() {
    let mut not_in_office = World::new(1);
    not_in_office.stuck.insert(1);
    for (what, mut world) in [
        ("no leader", World::new(3)),
        ("a leader before its first entry", not_in_office),
        ("a server alone", World::led_by_first(1)),
        ("a leader and its follower", World::led_by_first(2)),
    ] {
        for _ in 0..2 {
            world.skip(Millis(100));
            assert!(
                world.cores.iter().all(|core| core.next_deadline() == Some(world.now + Millis(100))),
                "{what}"
            );
        }
    }
}

#[test]
fn an_overlapping_round_starts_after_a_pause_if_requested() {
    let mut world = World::led_by_first(2);
    world.dead.insert(2);
    let started = world.now;
    ask_barrier(&mut world, 1, 1);
    world.settle();
    assert_eq!(world.core(1).next_deadline(), Some(started + Millis(100)));
    ask_barrier(&mut world, 1, 2);
    world.skip(Millis(19));
    assert_eq!(
        (frames(&world, 1, 2).count(), world.core(1).next_deadline()),
        (1, Some(started + Millis(20)))
    );
    world.skip(Millis(1));
    assert_eq!(
        (frames(&world, 1, 2).count(), world.core(1).next_deadline()),
        (2, Some(started + Millis(120)))
    );
}

#[test]
fn a_round_in_flight_acknowledges_no_report_of_the_previous_process() {
    let mut world = World::with_rounds();
    world.muted.extend([2, 3, 4]);
    let now = world.now;
    world.core(1).frame(NodeId(2), PeerFrame::Report(Report::default()).encode(), now).unwrap();
    world.skip(Millis(7));
    restart_second(&mut world, 1 << 40);
    world.muted = [2].into();
    world.settle();
    assert_eq!(contact(&mut world, 1), world.now, "the round is confirmed");
    assert!(!frames(&world, 1, 2).any(|frame| matches!(frame, PeerFrame::ReportAck { .. })));
}

#[test]
fn the_confirmation_of_a_round_counts_for_those_before_it() {
    let mut world = World::with_rounds();
    world.dead.extend([2, 3, 4]);
    // Each report has a round of its own.
    for node in [2, 3] {
        world.deliver(node, 1, PeerFrame::Report(Report { number: node, ..Report::default() }).encode());
        world.skip(Millis(30));
    }
    let commit = world.core(1).applied();
    let core = world.core(1);
    core.reports.confirmed(u64::MAX, commit, core.role.tasks_mut(), &mut core.replicator, &mut core.effects);
    world.settle();
    assert_eq!(contact(&mut world, 1), world.now);
    for node in [2, 3] {
        assert!(world.sent.contains(&(1, node, PeerFrame::ReportAck { number: node, commit })));
    }
}

#[test]
fn a_server_alone_passes_a_barrier_at_once() {
    let mut world = World::led_by_first(1);
    ask_barrier(&mut world, 1, 1);
    world.settle();
    assert_eq!(passed(&world, 1), [1]);
}

#[test]
fn a_new_link_to_the_leader_gets_a_report_at_once_of_when_each_session_was_heard_last() {
    let mut world = World::led_by_first(2);
    let (session, now) = (SessionId(5), world.now);
    let touches = [30, 10, 20].map(|ago_ms| (session, now - Millis(ago_ms)));
    world.core(2).reports.heard(FrontendId(0), touches.into(), now, None);
    world.link(1, 2, VERSION);
    world.settle();
    assert_eq!(last_report(&world, 2).touches, [(session, 10)]);
}

#[test]
fn a_barrier_is_not_lost_however_many_reports_go_unanswered() {
    let mut world = World::led_by_first(2);
    world.dead.insert(1);
    ask_barrier(&mut world, 2, 1);
    (0..70).for_each(|_| world.skip(Millis(100)));
    world.dead.clear();
    world.skip(Millis(100));
    assert_eq!(passed(&world, 2), [1]);
}

#[test]
fn a_server_that_was_removed_takes_no_acknowledgement_for_a_report_from_before() {
    let mut world = World::led_by_first(3);
    world.muted.insert(2);
    ask_barrier(&mut world, 2, 1);
    world.settle();
    let (number, commit) = (last_report(&world, 2).number, world.core(2).applied());
    world.core(2).handle_not_member(NodeId(1), LogIndex(commit.0 + 1));
    world.deliver(1, 2, PeerFrame::ReportAck { number, commit }.encode());
    world.settle();
    assert!(passed(&world, 2).is_empty());
}

#[test]
fn a_client_that_a_removed_server_has_heard_counts_as_heard() {
    let mut world = World::led_by_first(3);
    world.ask_session(2);
    world.settle();
    world.pass(Millis(2_000));
    let now = world.now;
    let [(_, session)] = world.core(1).deadlines(now)[..] else { panic!("one session") };
    let report = Report { number: 1, touches: vec![(session, 30)], ..Report::default() };
    world.core(1).frame(NodeId(9), PeerFrame::Report(report).encode(), now).unwrap();
    assert_eq!(world.core(1).deadlines(now), [(now - Millis(30) + Millis(4_000), session)]);
}

#[test]
fn a_short_session_outlasts_the_lease_of_a_server_that_is_not_heard() {
    const TIMEOUT_MS: u32 = 600;
    let mut world = World::led_by_first(3);
    let (session, now) = (SessionId(7), world.now);
    let served_ms = world.core(2).lease.length(TIMEOUT_MS);
    assert!(served_ms > Millis::from(TIMEOUT_MS));
    world.core(1).role.tasks_mut().unwrap().expiry.add(session, Generation(1), TIMEOUT_MS, Slot(2), now);
    ask_barrier(&mut world, 2, 1);
    world.settle();
    let expected = [(now + served_ms + Millis::from(TIMEOUT_MS), session)];
    assert_eq!(world.core(1).deadlines(now + Millis(5_000)), expected, "its reports have ended");
    let expiry = &mut world.core(1).role.tasks_mut().unwrap().expiry;
    expiry.add(session, Generation(2), TIMEOUT_MS, Slot(9), now);
    assert_eq!(world.core(1).deadlines(now), expected, "its server has never reported");
}

#[test]
fn a_leader_that_is_left_alone_before_its_first_contact_opens_its_lane() {
    let mut world = World::led_by_first(1);
    // As on a leader that was elected while it had a learner.
    world.core(1).replica.begin_install();
    assert!(!world.core(1).is_serving());
    world.pass(Millis(200));
    assert!(world.core(1).is_serving());
}

#[test]
fn a_barrier_takes_one_round_trip_if_the_leader_and_the_sender_are_a_majority() {
    for (voters, expected) in [(2, &[1][..]), (3, &[1]), (4, &[]), (5, &[])] {
        let mut world = World::led_by_first(voters);
        world.muted.extend(2..=voters);
        ask_barrier(&mut world, 2, 1);
        world.settle();
        let (report, now) = (PeerFrame::Report(last_report(&world, 2).clone()), world.now);
        world.core(1).frame(NodeId(2), report.encode(), now).unwrap();
        world.settle();
        assert_eq!(passed(&world, 2), expected, "{voters} voters");
    }
}
