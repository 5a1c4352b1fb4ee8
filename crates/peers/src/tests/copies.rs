//! Two processes with one server's ids.

use ostler_engine::identity::{self, Location};

use super::offers::ClosedPort;
use super::*;

struct ByAddress {
    may_be_elsewhere: bool,
}

impl KnownServers for ByAddress {
    fn standing(&self, _: &Hello) -> Result<PeerStatus, Refusal> {
        Ok(PeerStatus::Member)
    }

    fn admits(&self, _: ServerId, location: Location) -> bool {
        identity::admits(location, self.may_be_elsewhere)
    }
}

fn first(may_be_elsewhere: bool) -> Server {
    Server::asking(PeerSettings::default(), myself(1), Arc::new(ByAddress { may_be_elsewhere }))
}

fn refusal(server: &mut Server) -> String {
    server.wait("a refusal", |event| match event {
        PeerEvent::Unreachable { reason } | PeerEvent::Misplaced { reason } => Some(reason.clone()),
        _ => None,
    })
}

#[test]
fn only_the_process_at_the_servers_address_is_read() {
    let (mut one, mut member) = (first(true), Server::new(2));
    let mut copy =
        Server::with(PeerSettings::default(), Myself { incarnation: 77, ..myself(2) }, PeerStatus::Member);
    one.peers.set_targets(vec![member.target()]);
    for server in [&mut member, &mut copy] {
        server.peers.set_targets(vec![one.target()]);
        server.wait_up(1);
    }
    copy.send(&one, b"copy");
    let reason = refusal(&mut copy);
    assert!(reason.contains("another process answers") && reason == refusal(&mut one), "{reason}");
    assert_eq!(member.send(&one, b"member"), Sent::Queued);
    assert_eq!(one.wait_frames(2, 1), ["member"]);
}

#[test]
fn a_server_that_only_dials_needs_its_listed_address_or_the_setting() {
    for (host, has_setting, is_accepted) in
        [("127.0.0.1", false, true), ("127.0.0.2", false, false), ("127.0.0.2", true, true)]
    {
        let (mut one, mut two, port) = (first(has_setting), Server::new(2), ClosedPort::new());
        let mut listed = port.target(2);
        listed.addresses[0].host = host.to_owned();
        one.peers.set_targets(vec![listed]);
        two.peers.set_targets(vec![one.target()]);
        if is_accepted {
            one.wait_up(2);
        } else {
            assert!(refusal(&mut two).contains("quorum.acceptFromAnyAddress=2"));
            assert_eq!(one.peers.connected(), []);
        }
    }
}

#[test]
fn the_links_leave_a_host_that_is_no_longer_the_servers() {
    let (mut one, mut old) = (first(false), Server::new(2));
    let (copy, members) =
        (Myself { incarnation: 77, ..myself(2) }, Arc::new(FixedStatus(Ok(PeerStatus::Member))));
    let new = Server::at(([127, 0, 0, 2], 0).into(), PeerSettings::default(), copy, members);
    one.peers.set_targets(vec![old.target()]);
    old.peers.set_targets(vec![one.target()]);
    one.wait_up(2);
    one.peers.set_targets(vec![new.target()]);
    assert_eq!(one.wait_up(2).from.incarnation, 77);
    assert!(refusal(&mut old).contains("has no vote"));
}

#[test]
fn a_caller_is_read_only_while_the_table_names_its_address() {
    let port = ClosedPort::new();
    for table in [Vec::new(), vec![PeerTarget::new(2.into(), vec![elsewhere(&port)])]] {
        let (mut one, mut two) = (first(false), Server::new(2));
        one.peers.set_targets(vec![two.target()]);
        two.peers.set_targets(vec![one.target()]);
        two.wait_up(1);
        two.send(&one, b"read");
        assert_eq!(one.wait_frames(2, 1), ["read"]);
        one.peers.set_targets(table);
        two.wait_down(1);
        two.wait_up(1);
        assert_eq!(two.send(&one, b"unread"), Sent::Queued);
        while let Ok(event) = one.events.recv_timeout(Duration::from_millis(100)) {
            assert!(!matches!(&event, PeerEvent::Frames { frames, .. } if !frames.is_empty()), "{event:?}");
        }
    }
}

/// Returns an address at which nothing answers, on another host than that of the connections.
fn elsewhere(port: &ClosedPort) -> PeerAddress {
    PeerAddress { host: "127.0.0.2".to_owned(), ..port.target(2).addresses[0].clone() }
}

#[test]
fn the_clone_of_a_replaced_disk_is_named_on_both_sides() {
    let (mut one, mut member) = (first(false), Server::new(2));
    one.peers.set_targets(vec![member.target()]);
    member.peers.set_targets(vec![one.target()]);
    one.wait_up(2);
    member.wait_up(1);
    assert_eq!(member.send(&one, b"member"), Sent::Queued);
    one.wait_frames(2, 1);
    let old_disk = Myself { node_id: 0xdd, incarnation: 77, ..myself(2) };
    let mut clone = Server::with(PeerSettings::default(), old_disk, PeerStatus::Member);
    clone.peers.set_targets(vec![one.target()]);
    for server in [&mut clone, &mut one] {
        assert!(refusal(server).contains("where another process answers"));
    }
}
