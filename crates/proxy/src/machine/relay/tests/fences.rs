//! The condition of a move, and the early responses that releases 0.5 and 0.6 asked for.

use ostler_wire::fence::{Fence, UNSOLICITED_ZXID};

use super::*;
use crate::machine::state;

const EARLY: Option<Fenced> = Some(Fenced { is_attaching: true });

/// Loses the server, and lets the next one send `response`. Returns the generation in the request.
fn reconnect(relay: &mut Relay, response: &[u8]) -> u64 {
    relay.server_closed(NOW);
    relay.connecting(Some(0), NOW);
    let Fence { since: generation, takes_early_response } = Fence::find(&relay.to_server()[4..]).unwrap();
    assert!(!takes_early_response);
    relay.wrote_to_server(relay.to_server().len(), NOW);
    relay.server_sent(response, NOW);
    generation.0
}

#[test]
fn a_move_claims_only_a_generation_whose_attach_was_applied() {
    let mut relay = established(NOW);
    assert_eq!(reconnect(&mut relay, &welcome_with(2, EARLY)), 1);
    assert!(!relay.has_server());
    assert_eq!(reconnect(&mut relay, &welcome_with(3, Some(Fenced { is_attaching: false }))), 1);
    assert!(relay.link.is_serving());
    assert_eq!(reconnect(&mut relay, &welcome()), 3);
}

#[test]
fn an_early_response_does_not_reach_the_client() {
    let mut relay = greeted(NOW);
    relay.connecting(Some(0), NOW);
    assert!(!Fence::find(&relay.to_server()[4..]).unwrap().takes_early_response);
    relay.server_sent(&welcome_with(2, EARLY), NOW);
    assert!(relay.to_client().is_empty() && relay.wants_server(NOW));
}

#[test]
fn a_reload_closes_a_connection_that_was_saved_as_attaching() {
    for (is_attaching, expected) in [(false, None), (true, Some(CloseReason::ProxyStopped))] {
        let mut saved = Vec::new();
        state::encode(&established(NOW), &mut saved).unwrap();
        // In MessagePack, the link is a map with a 16-bit number of fields. This adds the one of release 0.6.
        let start = b"\xa4link\xde\0";
        let count = saved.windows(start.len()).position(|bytes| bytes == start).unwrap() + start.len();
        saved[count] += 1;
        let field = [&b"\xacis_attaching"[..], &[0xc2 + u8::from(is_attaching)]].concat();
        let saved = [&saved[..=count], &field, &saved[count + 1..]].concat();

        let mut relay: Relay = state::decode(&saved[..]).unwrap();
        relay.reloaded(RelayOptions::default());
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
fn a_fence_that_no_server_can_verify_is_not_blamed_on_another_connection() {
    let mut relay = established(NOW);
    (0..3).for_each(|_| assert_eq!(reconnect(&mut relay, &closing("history_unavailable")), 1));
    assert_eq!(relay.close_reason(), Some(CloseReason::HistoryUnavailable));
}

#[test]
fn a_ping_reply_without_a_request_is_dropped() {
    let (mut relay, mut bytes) = (established(NOW), Vec::new());
    ReplyWriter::begin(&mut bytes, Xid::PING, UNSOLICITED_ZXID, None);
    relay.server_sent(&[bytes, replies(&[])].concat(), NOW);
    assert_eq!((relay.to_client(), relay.close_reason()), (&[][..], None));
}

#[test]
fn a_ticket_that_three_servers_refuse_ends_the_move() {
    let mut relay = established(NOW);
    for expected in [None, None, Some(CloseReason::LoginLost)] {
        reconnect(&mut relay, &closing("auth_failed"));
        assert_eq!(relay.close_reason(), expected);
    }
}
