//! Voluntary moves.

use ostler_wire::inquiry::{self, Inquiry};
use ostler_wire::proxy::Hello;

use super::*;

/// The time at which a request that was sent at [`NOW`] shows a silent server.
const SILENT: MonoTime = MonoTime(NOW.0 + 800);

/// Takes the output for the candidate.
fn to_candidate(relay: &mut Relay) -> Vec<u8> {
    let bytes = relay.to_candidate().to_vec();
    relay.wrote_to_candidate(bytes.len());
    bytes
}

/// Returns a relay whose server is silent and whose candidate has been asked, with the xid of its unanswered write.
fn inquiring() -> (Relay, Xid) {
    let mut relay = established(NOW);
    send(&mut relay, &[delete()]);
    let xid = forwarded(&mut relay).0[0];
    assert_eq!(relay.deadline(), SILENT);
    relay.tick(SILENT);
    assert_eq!(relay.wants_candidate(), Some(MoveReason::ServerSilent));
    relay.candidate_connecting(SILENT);
    let bytes = to_candidate(&mut relay);
    let inquiry = Inquiry::decode(&bytes.strip_prefix(inquiry::PREFIX).unwrap()[4..]).unwrap();
    assert_eq!((inquiry.session, inquiry.writes), (SessionId(9), vec![xid]));
    (relay, xid)
}

fn attaching() -> (Relay, Xid) {
    let (mut relay, xid) = inquiring();
    relay.candidate_sent(inquiry::CONFIRMED, SILENT);
    assert_eq!(Hello::find(&to_candidate(&mut relay)[4..]).unwrap().moved, Some(MoveReason::ServerSilent));
    (relay, xid)
}

#[test]
fn a_slow_server_that_sends_progress_notices_keeps_the_session() {
    let mut relay = established(NOW);
    send(&mut relay, &[delete()]);
    forwarded(&mut relay);
    for now in (1..40).map(|step| NOW + Millis(300) * step) {
        relay.tick(now);
        relay.server_sent(&replies(&[]), now);
        assert!(relay.wants_candidate().is_none() && relay.to_client().is_empty());
    }
    assert!(relay.is_slow(NOW + Millis(300) * 39));
}

#[test]
fn a_server_that_answers_before_the_confirmation_keeps_the_session() {
    let (mut relay, xid) = inquiring();
    relay.server_sent(&replies(&[xid]), SILENT);
    assert!(!relay.has_candidate() && !relay.to_client().is_empty());
}

#[test]
fn without_a_confirmation_the_session_moves_only_when_its_client_is_about_to_give_up() {
    let (mut relay, _) = inquiring();
    let mut now = SILENT;
    while !relay.is_candidate_attaching() {
        relay.candidate_sent(inquiry::DECLINED, now);
        assert!(relay.link.is_serving() && !relay.has_candidate());
        now = relay.deadline();
        relay.client_sent(&[], now);
        relay.tick(now);
        relay.candidate_connecting(now);
    }
    assert!((3_500..4_000).contains(&now.since(NOW).get()), "{now:?}");
}

#[test]
fn the_old_connection_serves_until_the_candidate_has_the_session() {
    let (mut relay, xid) = attaching();
    relay.server_sent(&replies(&[xid]), SILENT);
    assert!(!relay.to_client().is_empty() && !relay.take_promotion());
    assert_eq!(relay.deadline(), MonoTime::MAX, "a slow attach is not abandoned");
    relay.candidate_sent(&welcome(), SILENT);
    assert!(relay.take_promotion() && !relay.has_candidate() && relay.link.is_serving());
}

#[test]
fn the_candidate_takes_over_if_the_old_server_sees_its_attach_first() {
    let (mut relay, _) = attaching();
    relay.server_sent(&closing("moved"), SILENT);
    assert!(relay.take_promotion() && relay.is_detached());
    relay.server_sent(&welcome(), SILENT);
    assert!(matches!(relay.link.phase, Phase::Resuming(_)));
}

#[test]
fn an_attach_with_outdated_traits_is_repeated() {
    let (mut relay, _) = attaching();
    let mut notice = Vec::new();
    Notice::Progress { zxid: Zxid(5), traits: Traits { is_keeper: true, ..Traits::default() } }
        .encode(&mut notice);
    relay.server_sent(&notice, SILENT);
    relay.candidate_sent(&welcome(), SILENT);
    assert!(relay.wants_server(SILENT));
    relay.connecting(Some(0), SILENT);
    assert!(Hello::find(&relay.to_server()[4..]).unwrap().traits.is_keeper);
}

#[test]
fn a_declined_rebalancing_releases_the_requests_that_it_held_back() {
    let mut relay = established(NOW);
    relay.rebalance();
    send(&mut relay, &[delete()]);
    assert_eq!((forwarded(&mut relay).1, relay.wants_candidate()), (vec![], Some(MoveReason::Rebalanced)));
    relay.candidate_connecting(NOW);
    relay.candidate_sent(inquiry::DECLINED, NOW);
    assert_eq!(forwarded(&mut relay).1, [OpCode::Delete]);
}

#[test]
fn a_request_that_cannot_be_repeated_waits_for_the_end_of_an_attach() {
    let (mut relay, xid) = attaching();
    relay.server_sent(&replies(&[xid]), SILENT);
    send(&mut relay, &[Request::Delete { path: "/zookeeper/ostler/sessions/0x1".into(), version: -1 }]);
    assert_eq!(forwarded(&mut relay).1, []);
    relay.candidate_sent(&welcome(), SILENT);
    assert_eq!((forwarded(&mut relay).1, relay.close_reason()), (vec![OpCode::Delete], None));
}

#[test]
fn a_proxy_that_is_cut_off_closes_only_a_client_that_would_have_lost_its_connection() {
    for (is_lost, later, is_closed) in [(true, 799, false), (true, 800, true), (false, 1_500, false)] {
        let (mut relay, _) = attaching();
        if is_lost {
            relay.server_closed(SILENT);
        } else {
            relay.server_sent(&closing("moved"), SILENT);
        }
        relay.cut_off(SILENT + Millis(later));
        assert_eq!(relay.close_reason(), is_closed.then_some(CloseReason::CutOff));
    }
}
