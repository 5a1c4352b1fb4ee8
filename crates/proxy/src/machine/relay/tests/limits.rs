//! Requests and replies that are held back, or passed through.

use ostler_wire::multi::WriteOp;

use super::*;

fn set(data: &[u8]) -> Request<'_> {
    Request::SetData { path: "/a".into(), data: Some(data), version: -1 }
}

/// Lets the server send progress notices until the relay has sent another request, and returns that time.
fn wait_for_release(relay: &mut Relay) -> Option<Millis> {
    (1..60).map(|step| Millis(100) * step).find(|&later| {
        relay.server_sent(&replies(&[]), NOW + later);
        relay.tick(NOW + later);
        !relay.to_server().is_empty()
    })
}

#[test]
fn the_replies_in_flight_fit_into_the_servers_window_but_any_single_request_is_sent() {
    let mut relay = established(NOW);
    send(&mut relay, &vec![set(b""); 1_000]);
    let (xids, _) = forwarded(&mut relay);
    assert!((500..=WINDOW as usize / 68).contains(&xids.len()), "{}", xids.len());
    relay.server_sent(&replies(&xids), NOW);
    assert_eq!(forwarded(&mut relay).0.len(), 1_000 - xids.len());

    let multi =
        |count, data| Request::Multi(vec![WriteOp::SetData { path: "/a".into(), data, version: -1 }; count]);
    for (request, sent) in [(multi(2_000, None), 1), (multi(1, Some(&[0; 100_000][..])), 3)] {
        let mut relay = established(NOW);
        send(&mut relay, &vec![request; 3]);
        assert_eq!(forwarded(&mut relay).0.len(), sent);
    }
}

#[test]
fn input_is_held_back_for_a_quarter_of_the_timeout_at_most() {
    let sync = Request::Sync { path: Some("/".into()) };
    let [_, login, _] = write_login_read();
    let long = vec![0; 9 << 20];
    for (first, next, is_repeatable) in [
        (vec![sync.clone(); 4_096], Request::Ping, true),
        (vec![Request::WhoAmI], delete(), false),
        (vec![delete()], login, false),
        (vec![sync], set(&long), false),
    ] {
        let mut relay = established(NOW);
        send(&mut relay, &first);
        forwarded(&mut relay);
        let mut bytes = Vec::new();
        next.encode(Xid(0), &mut bytes);
        bytes.truncate(1_000);
        relay.client_sent(&bytes, NOW + Millis(1));
        assert_eq!(wait_for_release(&mut relay), Some(Millis(1_500)), "{:?}", first[0]);
        assert_eq!(relay.obstacle().is_none(), is_repeatable, "{:?}", first[0]);
    }
}

#[test]
fn the_requests_of_a_client_that_has_since_been_silent_do_not_renew_its_session() {
    let mut relay = established(NOW);
    send(&mut relay, &[Request::WhoAmI, delete()]);
    forwarded(&mut relay);
    assert_eq!(wait_for_release(&mut relay), None);
}

#[test]
fn the_held_requests_of_a_frozen_client_are_released_together() {
    for (later, released) in [(2_900, 2), (3_000, 4)] {
        let mut relay = established(NOW);
        send(&mut relay, &[Request::WhoAmI, delete(), Request::WhoAmI, delete(), delete()]);
        let (xids, _) = forwarded(&mut relay);
        relay.server_sent(&replies(&xids), NOW + Millis(later));
        assert_eq!((xids.len(), forwarded(&mut relay).0.len()), (1, released), "{later}");
    }
}

/// Returns a relay with one unanswered read, and a reply of 100 kB with its progress notice.
fn reading() -> (Relay, Vec<u8>) {
    let mut relay = established(NOW);
    send(&mut relay, &[Request::GetData { path: "/a".into(), watch: false }]);
    let mut reply = Vec::new();
    ReplyWriter::begin(&mut reply, forwarded(&mut relay).0[0], Zxid(5), None).token(Some(&[7; 100_000]));
    (relay, [reply, replies(&[])].concat())
}

#[test]
fn a_reply_is_kept_if_its_memory_was_free_when_it_began_and_otherwise_passes_through() {
    for (at_first, is_kept) in [(200_000, true), (4_096, false)] {
        let (mut relay, reply) = reading();
        relay.set_allowance(at_first);
        let mut received = 0;
        for piece in reply.chunks(4_096) {
            assert!(received == 0 || relay.obstacle().is_some());
            relay.server_sent(piece, NOW);
            relay.set_allowance(4_096);
            assert!(is_kept || relay.memory() < 20_000);
            received += relay.to_client().len();
            relay.wrote_to_client(relay.to_client().len(), NOW);
            assert!(is_kept || received > 0);
        }
        assert_eq!((received, relay.obstacle()), (100_024, None));
    }
}

#[test]
fn a_reply_that_arrives_slowly_is_not_hidden_from_the_client() {
    let (mut relay, reply) = reading();
    for (piece, later, shown) in [(0, 0, 0), (1, 1_400, 0), (2, 1_500, 3_000)] {
        relay.server_sent(&reply[piece * 1_000..][..1_000], NOW + Millis(later));
        assert_eq!(relay.to_client().len(), shown);
    }
}

#[test]
fn a_session_whose_watches_were_dropped_works_until_it_loses_its_server() {
    let mut relay = established(NOW);
    relay.forget_watches();
    relay.leave_server(MoveReason::ServerSilent, NOW);
    assert_eq!((relay.wants_candidate(), relay.close_reason()), (None, None));
    relay.server_closed(NOW);
    assert_eq!(relay.close_reason(), Some(CloseReason::MemoryLimit));
}

#[test]
fn long_credentials_are_kept_even_without_free_memory() {
    let (mut relay, mut bytes) = (established(NOW), Vec::new());
    relay.set_allowance(0);
    Request::Auth { scheme: Some("digest".into()), auth: Some(&[b'x'; 10_000]) }
        .encode(Xid::AUTH, &mut bytes);
    for piece in bytes.chunks(1_000) {
        assert!(relay.reads_client());
        relay.client_sent(piece, NOW);
    }
    assert_eq!((forwarded(&mut relay).0, relay.obstacle()), (vec![Xid::AUTH], None));
}
