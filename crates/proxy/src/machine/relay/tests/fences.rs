//! The condition of a move, and responses ahead of the attach.

use ostler_wire::fence::{Fence, UNSOLICITED_ZXID};

use super::*;

const EARLY: Option<Fenced> = Some(Fenced { is_attaching: true });

/// Loses the server, and lets the next one send `response`. Returns the generation in the request.
fn reconnect(relay: &mut Relay, response: &[u8]) -> u64 {
    relay.server_closed(NOW);
    relay.connecting(Some(0), NOW);
    let Fence { since: generation, .. } = Fence::find(&relay.to_server()[4..]).unwrap();
    relay.wrote_to_server(relay.to_server().len(), NOW);
    relay.server_sent(response, NOW);
    generation.0
}

/// A ping reply from a server that awaits the attach.
fn early_ping(zxid: Zxid) -> Vec<u8> {
    let mut bytes = Vec::new();
    ReplyWriter::begin(&mut bytes, Xid::PING, zxid, None);
    Notice::Progress { zxid: Zxid::ZERO, traits: Traits::default() }.encode(&mut bytes);
    bytes
}

#[test]
fn a_move_claims_only_a_generation_whose_attach_was_applied() {
    let mut relay = established(NOW);
    assert_eq!(reconnect(&mut relay, &welcome_with(2, EARLY)), 1);
    relay.server_sent(&early_ping(UNSOLICITED_ZXID), NOW);
    assert_eq!(reconnect(&mut relay, &welcome_with(3, EARLY)), 1);
    assert!(!relay.link.is_serving());
    relay.server_sent(&replies(&[]), NOW);
    assert!(relay.link.is_serving());
    assert_eq!(reconnect(&mut relay, &welcome()), 3);
}

#[test]
fn a_resume_whose_attach_may_be_lost_does_not_move() {
    for (notice, expected) in
        [(early_ping(UNSOLICITED_ZXID), Some(CloseReason::RequestNotRepeatable)), (replies(&[]), None)]
    {
        let mut relay = greeted(NOW);
        relay.connecting(Some(0), NOW);
        relay.server_sent(&[welcome_with(2, EARLY), notice].concat(), NOW);
        assert!(!relay.to_client().is_empty());
        relay.server_closed(NOW);
        assert_eq!(relay.close_reason(), expected);
    }
}

#[test]
fn no_request_is_repeated_after_a_refusal_or_a_gap_that_no_server_has_checked() {
    for (response, attempts, is_repeated) in [
        (closing("attach_lost"), 3, false),
        (welcome_with(3, None), 1, false),
        (welcome_with(2, None), 1, true),
        (welcome_with(3, Some(Fenced { is_attaching: false })), 1, true),
    ] {
        let mut relay = established(NOW);
        send(&mut relay, &[Request::WhoAmI]);
        forwarded(&mut relay);
        (0..attempts).for_each(|_| assert_eq!(reconnect(&mut relay, &response), 1));
        let expected = if is_repeated { (1, None) } else { (0, Some(CloseReason::Superseded)) };
        assert_eq!((forwarded(&mut relay).1.len(), relay.close_reason()), expected);
    }
}

#[test]
fn only_the_pings_of_an_idle_client_are_answered_while_its_move_waits_for_the_attach() {
    for (requests, expected) in [(vec![], vec![8, 16, 24, 32, 40]), (vec![delete()], vec![])] {
        let mut relay = established(NOW);
        send(&mut relay, &requests);
        forwarded(&mut relay);
        reconnect(&mut relay, &welcome_with(2, EARLY));
        let mut told = Vec::new();
        for step in 1..=40 {
            let now = NOW + Millis(250) * step;
            if step % 8 == 0 {
                send(&mut relay, &[Request::Ping]);
                assert_eq!(forwarded(&mut relay).1.last(), Some(&OpCode::Ping));
                relay.server_sent(&early_ping(UNSOLICITED_ZXID), now);
                assert!(relay.to_client().is_empty());
                relay.server_sent(&early_ping(Zxid::ZERO), now);
            }
            relay.tick(now);
            relay.server_sent(&early_ping(UNSOLICITED_ZXID), now);
            told.extend((!relay.to_client().is_empty()).then_some(step));
            relay.wrote_to_client(relay.to_client().len(), now);
        }
        assert_eq!((told, relay.close_reason()), (expected, None));
    }
}

#[test]
fn a_ticket_that_three_servers_refuse_ends_the_move() {
    let mut relay = established(NOW);
    for expected in [None, None, Some(CloseReason::LoginLost)] {
        reconnect(&mut relay, &closing("auth_failed"));
        assert_eq!(relay.close_reason(), expected);
    }
}
