//! Links whose connection stops carrying bytes without being closed.

use std::io::Read;

use super::*;

/// Relays one connection to `to`, but only the first `limit` bytes from the dialer. Returns the sockets, which stay open.
pub(super) fn relay(listener: &TcpListener, to: SocketAddr, limit: u64) -> [TcpStream; 2] {
    let sockets = [accept(listener), TcpStream::connect(to).unwrap()];
    for (from, limit) in [(0, limit), (1, u64::MAX)] {
        let [from, mut to] = [from, 1 - from].map(|side| sockets[side].try_clone().unwrap());
        std::thread::spawn(move || io::copy(&mut from.take(limit), &mut to));
    }
    sockets
}

/// Returns two servers whose link stalls within a bulk message of 1 MiB, and the relay between them.
fn stalled() -> (Server, Server, TcpListener, [TcpStream; 2]) {
    let [mut one, mut two] = [1, 2].map(|id| Server::with(with_a_secret(), myself(id), PeerStatus::Member));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    two.peers.set_targets(vec![one.target()]);
    one.peers.set_targets(vec![target(2, listener.local_addr().unwrap())]);
    let sockets = relay(&listener, two.address(), 200_000);
    one.wait_up(2);
    assert_eq!(one.peers.send(two.node_id(), vec![bulk(1 << 20)], Delivery::OrBreak), Sent::Queued);
    two.wait("the first bytes", |event| {
        matches!(event, PeerEvent::Frames { frames, .. } if frames.is_empty()).then_some(())
    });
    (one, two, listener, sockets)
}

#[test]
fn a_stalled_link_continues_on_a_new_connection_with_urgent_messages_first() {
    let (one, mut two, listener, _first) = stalled();
    assert_eq!(one.peers.send(two.node_id(), vec![bulk(9), urgent(9)], Delivery::OrBreak), Sent::Queued);
    // Too few bytes for sending the whole message again.
    let _second = relay(&listener, two.address(), 1_000_000);
    assert!(two.wait_frames(1, 3) == [urgent(9), bulk(1 << 20), bulk(9)]);
    assert!(one.events.try_recv().is_err(), "the link stays up");
}

#[test]
fn a_stalled_link_ends_when_another_process_answers_at_a_new_address() {
    let (mut one, _two, _listener, _first) = stalled();
    let restarted =
        Server::with(with_a_secret(), Myself { incarnation: 99, ..myself(2) }, PeerStatus::Member);
    one.peers.set_targets(vec![restarted.target()]);
    one.wait_down(2);
    assert_eq!(one.wait_up(2).from.incarnation, 99);
}

#[test]
fn a_stalled_link_ends_when_the_port_is_closed() {
    let (mut one, _two, listener, _first) = stalled();
    drop(listener);
    one.wait("the exit", |event| matches!(event, PeerEvent::Gone { .. }).then_some(()));
}
