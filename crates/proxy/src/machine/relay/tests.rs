mod candidates;
mod fences;
mod limits;

use ostler_types::{Generation, Xid};
use ostler_wire::fence::Fenced;
use ostler_wire::proxy::{Notice, ReplyWindow, Welcome};
use ostler_wire::{
    ConnectRequest, ConnectResponse, OpCode, ReplyWriter, Request, RequestHeader, SetWatches, frame,
};

use super::*;

const TIMEOUT_MS: i32 = 6_000;
const WINDOW: u32 = 64 << 10;
const NOW: MonoTime = MonoTime(1_000);

/// Returns a relay whose session was established at [`NOW`], by a handshake that began at `opened`.
fn established(opened: MonoTime) -> Relay {
    let mut relay = greeted(opened);
    connect(&mut relay, opened, NOW);
    relay
}

fn greeted(opened: MonoTime) -> Relay {
    let (mut request, password) = (Vec::new(), Some(&[7; 16][..]));
    let (timeout_ms, read_only) = (TIMEOUT_MS, Some(false));
    let (last_zxid_seen, session) = (Zxid::ZERO, SessionId::NONE);
    ConnectRequest { protocol_version: 0, last_zxid_seen, timeout_ms, session, password, read_only }
        .encode(&mut request);

    let mut relay = Relay::new(RelayOptions::default(), opened);
    relay.client_sent(&request, opened);
    relay
}

/// Performs a handshake that begins at `opened` and ends at `now`.
fn connect(relay: &mut Relay, opened: MonoTime, now: MonoTime) {
    relay.connecting(Some(0), opened);
    relay.wrote_to_server(relay.to_server().len(), opened);
    relay.server_sent(&welcome(), now);
    relay.wrote_to_client(relay.to_client().len(), now);
}

fn welcome() -> Vec<u8> {
    welcome_with(1, Some(Fenced { is_attaching: false }))
}

fn welcome_with(generation: u64, fenced: Option<Fenced>) -> Vec<u8> {
    let (mut response, password, timeout_ms, read_only) =
        (Vec::new(), Some(&[7; 16][..]), TIMEOUT_MS, Some(false));
    ConnectResponse { protocol_version: 0, timeout_ms, session: SessionId(9), password, read_only }
        .encode(&mut response);
    Welcome {
        ensemble: 1,
        server: ServerId::from(1_u8),
        generation: Generation(generation),
        max_frame: 1 << 20,
    }
    .append_to(&mut response, 0);
    ReplyWindow(WINDOW).append_to(&mut response, 0);
    fenced.inspect(|fenced| fenced.append_to(&mut response, 0));
    response
}

fn closing(reason: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    Notice::Closing { reason: reason.into() }.encode(&mut bytes);
    bytes
}

/// Passes requests to the relay in one piece.
fn send(relay: &mut Relay, requests: &[Request<'_>]) {
    let mut bytes = Vec::new();
    requests.iter().zip(1..).for_each(|(request, xid)| request.encode(Xid(xid), &mut bytes));
    relay.client_sent(&bytes, NOW);
}

/// Takes the requests for the server.
fn forwarded(relay: &mut Relay) -> (Vec<Xid>, Vec<OpCode>) {
    let mut headers = Vec::new();
    while let frame::Scan::Frame(payload) = frame::scan(relay.to_server(), usize::MAX) {
        let (header, _) = RequestHeader::decode(&relay.to_server()[payload.clone()]).unwrap();
        headers.push((header.xid, OpCode::from_code(header.op).unwrap()));
        relay.wrote_to_server(payload.end, NOW);
    }
    headers.into_iter().unzip()
}

/// Returns empty replies with a progress notice.
fn replies(xids: &[Xid]) -> Vec<u8> {
    let mut bytes = Vec::new();
    xids.iter().for_each(|&xid| drop(ReplyWriter::begin(&mut bytes, xid, Zxid(5), None)));
    Notice::Progress { zxid: Zxid(5), traits: Traits::default() }.encode(&mut bytes);
    bytes
}

fn delete() -> Request<'static> {
    Request::Delete { path: "/a".into(), version: -1 }
}

fn write_login_read() -> [Request<'static>; 3] {
    [
        delete(),
        Request::Auth { scheme: Some("digest".into()), auth: Some(b"user:pass") },
        Request::GetData { path: "/b".into(), watch: false },
    ]
}

#[test]
fn credentials_wait_for_earlier_replies_and_precede_later_requests() {
    let mut relay = established(NOW);
    send(&mut relay, &write_login_read());
    let (xids, operations) = forwarded(&mut relay);
    assert_eq!(operations, [OpCode::Delete]);

    relay.server_sent(&replies(&xids), NOW);
    assert_eq!(forwarded(&mut relay).1, [OpCode::Auth, OpCode::GetData]);
}

#[test]
fn the_last_requests_of_a_client_keep_their_order() {
    let mut relay = established(NOW);
    send(&mut relay, &write_login_read());
    relay.client_closed(NOW);
    assert_eq!(forwarded(&mut relay).1, [OpCode::Delete, OpCode::Auth, OpCode::GetData]);
}

#[test]
fn a_ping_keeps_its_place_among_the_requests() {
    let mut relay = established(NOW);
    send(&mut relay, &[Request::SetWatches(SetWatches::default()), Request::Ping, Request::WhoAmI]);
    assert_eq!(forwarded(&mut relay).1, [OpCode::SetWatches, OpCode::Ping, OpCode::WhoAmI]);
}

#[test]
fn a_ping_reply_keeps_its_place_even_behind_a_reply_that_passes_in_pieces() {
    for data_bytes in [0, 100_000] {
        let mut relay = established(NOW);
        relay.set_allowance(0);
        send(&mut relay, &[delete(), Request::WhoAmI, Request::Ping, Request::WhoAmI]);
        let (xids, _) = forwarded(&mut relay);
        let mut bytes = replies(&[Xid::PING, xids[0]]);
        ReplyWriter::begin(&mut bytes, xids[1], Zxid(5), None).token(Some(&vec![0; data_bytes]));
        bytes.extend(replies(&[xids[3]]));
        bytes.chunks(1_000).for_each(|piece| relay.server_sent(piece, NOW));
        let mut answered = Vec::new();
        while let frame::Scan::Frame(payload) = frame::scan(relay.to_client(), usize::MAX) {
            answered
                .push(ostler_wire::ReplyHeader::decode(&relay.to_client()[payload.clone()]).unwrap().0.xid);
            relay.wrote_to_client(payload.end, NOW);
        }
        assert_eq!(answered, [Xid(1), Xid(2), Xid::PING, Xid(4)]);
    }
}

#[test]
fn a_slow_ensemble_gets_more_time_for_an_attach() {
    for (opened, patience) in [(NOW, 1_000), (MonoTime(500), 1_500), (MonoTime(0), 2_000)] {
        let mut relay = established(opened);
        relay.server_closed(NOW);
        relay.connecting(Some(0), NOW);
        assert_eq!(relay.deadline(), NOW + Millis(patience));
    }
}

#[test]
fn a_client_with_a_full_queue_is_attached_only_while_it_sends() {
    let mut relay = established(NOW);
    send(&mut relay, &vec![Request::GetData { path: "/a".into(), watch: false }; 4_096]);
    assert!(!relay.reads_client());
    let later = NOW + Millis(TIMEOUT_MS as u64 / 2);
    relay.server_closed(later);
    assert!(!relay.wants_server(later));
    relay.client_has_input();
    assert!(relay.wants_server(later));
}

#[test]
fn an_abandoned_handshake_may_displace_the_session_once_and_long_after_its_timeout() {
    let moved = closing("moved");
    let mut relay = established(NOW);
    relay.server_closed(NOW);
    relay.connecting(Some(0), NOW);
    relay.server_closed(NOW);
    connect(&mut relay, NOW, NOW);
    let later = NOW + Millis(3 * TIMEOUT_MS as u64);
    relay.server_sent(&moved, later);
    assert_eq!(relay.close_reason, None);
    connect(&mut relay, later, later);
    relay.server_sent(&moved, later);
    assert_eq!(relay.close_reason, Some(CloseReason::ServerClosed));
}

#[test]
fn a_connection_that_has_timed_out_moves() {
    let mut relay = established(NOW);
    relay.server_sent(&closing("timed_out"), NOW);
    assert_eq!((relay.close_reason, relay.wants_server(NOW)), (None, true));
}

#[test]
fn a_move_that_runs_out_of_time_ends_with_the_last_refusal() {
    let mut relay = established(NOW);
    relay.server_closed(NOW);
    relay.connecting(Some(0), NOW);
    relay.refused(CloseReason::HistoryUnavailable, NOW);
    relay.tick(NOW + Millis(TIMEOUT_MS as u64));
    assert_eq!(relay.close_reason, Some(CloseReason::HistoryUnavailable));
}
