//! Servers that can dial, but cannot be dialed.

use ostler_config::ListenAddress;
use ostler_testkit::ports::Ports;

use super::*;

/// The address of a server in the view of the others. No process listens there.
pub(super) struct ClosedPort(Ports);

impl ClosedPort {
    pub(super) fn new() -> ClosedPort {
        ClosedPort(Ports::reserve(1).unwrap())
    }

    pub(super) fn target(&self, server_id: u8) -> PeerTarget {
        target(server_id, (Ipv4Addr::LOCALHOST, self.0[0]).into())
    }

    /// Lets `dialing` dial `other`, which looks for it at this port.
    pub(super) fn hide(&self, dialing: &Server, other: &Server) {
        other.peers.set_targets(vec![self.target(dialing.server_id)]);
        dialing.peers.set_targets(vec![other.target()]);
    }
}

/// Every server is a member at these addresses.
struct Homes(Vec<PeerAddress>);

impl KnownServers for Homes {
    fn standing(&self, _: &Hello) -> Result<PeerStatus, Refusal> {
        Ok(PeerStatus::Member)
    }

    fn homes(&self, _: ServerId) -> Vec<PeerAddress> {
        self.0.clone()
    }
}

fn start(from: Myself) -> Server {
    Server::with(with_a_secret(), from, PeerStatus::Member)
}

/// Returns server 1, and server 2 that it cannot dial, with links both ways.
fn linked() -> (Server, Server, ClosedPort) {
    let ([mut one, mut two], port) = ([1, 2].map(|id| start(myself(id))), ClosedPort::new());
    port.hide(&two, &one);
    one.wait_up(2);
    two.wait_up(1);
    (one, two, port)
}

#[test]
fn frames_and_requests_reach_a_server_that_only_dials_and_both_logs_name_it() {
    let log = Log::start();
    let (one, mut two, _port) = linked();
    assert_eq!(one.peers.send(two.node_id(), vec![bulk(1 << 20)], Delivery::OrBreak), Sent::Queued);
    assert!(two.wait_frames(1, 1) == [bulk(1 << 20)]);
    two.peers.answer_with(Arc::new(|question| question.to_vec()));
    let asked = [1, 2, 3].map(|number| (number, one.peers.ask(2.into(), &[number], TEST_TIMEOUT)));
    for (number, answer) in asked {
        assert_eq!(answer.wait(), Ok(vec![number]));
    }
    assert_eq!((one.peers.connected(), two.peers.one_way()), (vec![2.into()], Vec::new()));
    log.wait("server 1 cannot connect to this server, and uses connections that this server opens");
    log.wait("peer is running but cannot be dialed");
}

#[test]
fn either_server_can_restart_and_refused_dials_prove_no_exit() {
    let (mut one, two, port) = linked();
    drop(two);
    one.wait_down(2);
    let mut two = start(Myself { incarnation: 9, ..myself(2) });
    two.peers.set_targets(vec![one.target()]);
    assert_eq!(one.wait_up(2).from.incarnation, 9);
    assert!(!one.passed.iter().any(|event| matches!(event, PeerEvent::Gone { .. })), "{:?}", one.passed);
    drop(one);
    let mut one = start(Myself { incarnation: 9, ..myself(1) });
    port.hide(&two, &one);
    one.wait_up(2);
    assert_eq!(one.send(&two, b"again"), Sent::Queued);
    assert_eq!(two.wait_frames(1, 1), ["again"]);
}

#[test]
fn a_link_moves_to_a_dialed_connection_without_loss_when_the_server_becomes_reachable() {
    let (mut one, mut two, port) = linked();
    two.peers.listen_also(vec![ListenAddress { host: Some("127.0.0.1".to_owned()), port: port.0[0] }]);
    let (began, mut sent) = (Instant::now(), 0_u32);
    let route = |one: &Server| one.peers.links.linked.lock()[&2.into()].route;
    let mut is_moved = false;
    while !is_moved {
        assert!(began.elapsed() < TEST_TIMEOUT, "the link stays on the offered connection");
        is_moved = route(&one) == crate::offers::Route::Dialed;
        sent += 1;
        let frame = Bytes::from([&urgent(2)[..], &sent.to_le_bytes()].concat());
        assert_eq!(one.peers.send(two.node_id(), vec![frame.clone()], Delivery::OrBreak), Sent::Queued);
        assert_eq!(two.wait_frames(1, 1), [frame]);
        std::thread::sleep(Duration::from_millis(1));
    }
    drop(two);
    one.wait_gone(2);
}

#[test]
fn an_uninitialized_server_learns_its_status_only_on_an_offer_from_the_address_of_a_server() {
    let port = ClosedPort::new();
    let empty = Myself { cluster_id: None, ..myself(1) };
    let homes = Arc::new(Homes(port.target(2).addresses));
    let mut one = Server::asking(PeerSettings::default(), empty, homes);
    let mut without_homes =
        Server::with(PeerSettings::default(), Myself { cluster_id: None, ..myself(3) }, PeerStatus::Member);
    let two = Server::new(2);
    let status = |event: &PeerEvent| match event {
        PeerEvent::Heard { standing, .. } => standing.clone(),
        _ => None,
    };
    port.hide(&two, &without_homes);
    without_homes.wait_heard(2);
    one.peers.set_targets(vec![port.target(2)]);
    two.peers.set_targets(vec![one.target(), without_homes.target()]);
    // Server 3 has been offered connections for longer than it takes server 1 to use ten.
    for _ in 0..10 {
        assert_eq!(one.wait("its status", status), PeerStatus::Member);
    }
    assert!(
        without_homes
            .passed
            .drain(..)
            .chain(without_homes.events.try_iter())
            .all(|event| status(&event).is_none())
    );
    one.peers.set_myself(myself(1));
    one.wait_up(2);
}
