//! Establishing, using, losing and re-establishing links.

use std::sync::{OnceLock, Weak};

use ostler_testkit::ports::Ports;

use ostler_config::ListenAddress;

use super::*;

#[test]
fn three_servers_exchange_frames_in_order() {
    let mut servers: Vec<_> = (1..=3).map(Server::new).collect();
    let targets: Vec<_> = servers.iter().map(Server::target).collect();
    for server in &servers {
        // Its own entry is left out.
        server.peers.set_targets(targets.clone());
    }
    for from in 0..3 {
        for to in (0..3).filter(|&to| to != from) {
            let hello = servers[from].wait_up(to as u8 + 1);
            assert_eq!(hello.from, myself(to as u8 + 1));
            for n in 0..1_000u32 {
                let frames = vec![n.to_be_bytes().to_vec().into(), urgent(1 + n as usize)];
                let node_id = servers[to].node_id();
                assert_eq!(servers[from].peers.send(node_id, frames, Delivery::OrBreak), Sent::Queued);
            }
            let got = servers[to].wait_frames(from as u8 + 1, 2_000);
            for (n, pair) in got.chunks(2).enumerate() {
                assert_eq!(pair[0], (n as u32).to_be_bytes()[..]);
                assert_eq!(pair[1], urgent(1 + n));
            }
        }
    }
}

#[test]
fn the_event_callback_may_use_the_handle() {
    let mut one = Server::new(1);
    let handle = Arc::new(OnceLock::<Weak<Peers>>::new());
    let echo = {
        let handle = Arc::clone(&handle);
        move |event: PeerEvent| {
            // The test is over.
            let Some(peers) = handle.get().and_then(Weak::upgrade) else { return };
            let answer = |node_id, frames| {
                assert_eq!(peers.connected(), [ServerId::from(1_u8)]);
                assert_eq!(peers.send(node_id, frames, Delivery::OrBreak), Sent::Queued);
            };
            match event {
                PeerEvent::Up { hello, .. } => answer(hello.from.node_id, vec!["up".into()]),
                PeerEvent::Frames { node_id, frames, .. } => answer(node_id, frames),
                _ => {}
            }
        }
    };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let everybody = Arc::new(FixedStatus(Ok(PeerStatus::Member)));
    let two =
        Arc::new(Peers::start(PeerSettings::default(), vec![listener], myself(2), everybody, echo).unwrap());
    handle.set(Arc::downgrade(&two)).unwrap();
    two.set_targets(vec![one.target()]);
    one.peers.set_targets(vec![target(2, two.addresses()[0])]);
    assert_eq!(one.wait_frames(2, 1), ["up"]);
    one.wait_up(2);
    for n in 0..100_u8 {
        let frame = Bytes::from(vec![n; 1 + usize::from(n)]);
        assert_eq!(one.peers.send(myself(2).node_id, vec![frame.clone()], Delivery::OrBreak), Sent::Queued);
        assert_eq!(one.wait_frames(2, 1), [frame]);
    }
}

#[test]
fn the_longest_frames_pass() {
    let (one, mut two) = pair();
    let long = bulk(MAX_FRAME_BYTES);
    for _ in 0..3 {
        assert_eq!(one.peers.send(two.node_id(), vec![long.clone()], Delivery::OrBreak), Sent::Queued);
        let frames = two.wait_frames(1, 1);
        assert!(frames[0] == long, "{} bytes", frames[0].len());
        while one.peers.links.queued(two.node_id()) > 0 {
            std::thread::yield_now();
        }
    }
}

#[test]
fn a_server_that_ends_is_gone_and_one_that_returns_is_linked_again() {
    let ports = Ports::reserve(1).unwrap();
    let address: SocketAddr = (Ipv4Addr::LOCALHOST, ports[0]).into();
    let everybody = Arc::new(FixedStatus(Ok(PeerStatus::Member)));
    let mut one = Server::new(1);
    let mut two = Server::at(address, PeerSettings::default(), myself(2), everybody.clone());
    one.peers.set_targets(vec![two.target()]);
    two.peers.set_targets(vec![one.target()]);
    one.wait_up(2);
    two.wait_up(1);
    drop(two);
    one.wait_down(2);
    one.wait_gone(2);
    assert_eq!(one.peers.send(myself(2).node_id, vec!["x".into()], Delivery::MayDrop), Sent::NoLink);
    let myself_again = Myself { incarnation: 99, ..myself(2) };
    let mut two = Server::at(address, PeerSettings::default(), myself_again, everybody);
    two.peers.set_targets(vec![one.target()]);
    assert_eq!(one.wait_up(2).from.incarnation, 99);
    two.wait_up(1);
    assert_eq!(one.send(&two, b"again"), Sent::Queued);
    assert_eq!(two.wait_frames(1, 1), ["again"]);
}

#[test]
fn what_is_queued_is_sent_before_a_stop() {
    let (one, mut two) = pair();
    for _ in 0..100 {
        assert_eq!(one.peers.send(two.node_id(), vec![bulk(100_000)], Delivery::MayDrop), Sent::Queued);
    }
    assert_eq!(one.send(&two, b"\x01\x02last"), Sent::Queued);
    one.peers.stop();
    assert_eq!(two.wait_frames(1, 101).last().unwrap(), "\x01\x02last");
    two.wait_gone(1);
}

#[test]
fn targets_can_be_taken_away_and_given_back() {
    let (mut one, mut two) = pair();
    // Wait until the inbound link is established.
    assert_eq!(two.send(&one, b"in"), Sent::Queued);
    one.wait_frames(2, 1);
    one.peers.set_targets(vec![]);
    one.wait_down(2);
    two.wait_down(1);
    assert_eq!(one.send(&two, b"x"), Sent::NoLink);
    one.peers.set_targets(vec![two.target()]);
    one.wait_up(2);
    // Setting the same targets changes nothing.
    one.peers.set_targets(vec![two.target()]);
    assert_eq!(one.send(&two, b"y"), Sent::Queued);
    assert_eq!(two.wait_frames(1, 1), ["y"]);
    assert!(!one.passed.iter().any(|event| matches!(event, PeerEvent::Down { .. })));
    one.peers.set_targets(vec![]);
    one.wait_down(2);
}

#[test]
fn a_server_that_gets_another_address_keeps_its_links_and_is_found_there() {
    let log = Log::start();
    let (one, mut two) = pair();
    let ports = Ports::reserve(1).unwrap();
    let moved: SocketAddr = (Ipv4Addr::LOCALHOST, ports[0]).into();
    let blocked = TcpListener::bind(moved).unwrap();
    let at = |port| ListenAddress { host: Some("127.0.0.1".to_owned()), port };
    two.peers.listen_also(vec![at(two.address().port()), at(ports[0])]);
    log.wait("still listening on the previous address");
    two.peers.set_members("server.2=moved".to_owned());
    assert_eq!(one.send(&two, b"x"), Sent::Queued);
    assert_eq!(two.wait_frames(1, 1), ["x"]);
    assert!(!one.passed.iter().any(|event| matches!(event, PeerEvent::Down { .. })));
    // The port is opened once it is released.
    drop(blocked);
    let mut three = Server::new(3);
    three.peers.set_targets(vec![target(2, moved)]);
    assert_eq!(three.wait_up(2).from.members, "server.2=moved");
    // The old one stays open for servers that do not know the new one.
    let mut four = Server::new(4);
    four.peers.set_targets(vec![two.target()]);
    four.wait_up(2);
    assert_eq!(log.count("still listening on the previous address"), 1, "{}", log.text());
}

#[test]
fn uninitialized_servers_repeat_handshakes_until_they_have_a_cluster() {
    let uninitialized = |id| Myself { cluster_id: None, ..myself(id) };
    let mut one = Server::with(PeerSettings::default(), uninitialized(1), PeerStatus::Member);
    let mut two = Server::with(PeerSettings::default(), uninitialized(2), PeerStatus::Member);
    one.peers.set_targets(vec![two.target()]);
    two.peers.set_targets(vec![one.target()]);
    let standing_of = |server: &mut Server| {
        server.wait("an answer", |event| match event {
            PeerEvent::Heard { standing, is_trusted: true, .. } => standing.clone(),
            _ => None,
        })
    };
    assert_eq!(standing_of(&mut one), PeerStatus::Uninitialized);
    assert_eq!(two.wait_heard(1).from, uninitialized(1));
    assert_eq!(one.send(&two, b"x"), Sent::NoLink);
    // Server 1 bootstraps the cluster.
    one.peers.set_myself(myself(1));
    let born = two.wait("a born server", |event| match event {
        PeerEvent::Heard { hello, standing: Some(standing), .. } if hello.from.cluster_id.is_some() => {
            Some(standing.clone())
        }
        _ => None,
    });
    assert_eq!(born, PeerStatus::Member);
    two.peers.set_myself(myself(2));
    one.wait_up(2);
    two.wait_up(1);
    assert_eq!(two.send(&one, b"now"), Sent::Queued);
    assert_eq!(one.wait_frames(2, 1), ["now"]);
}

#[test]
fn an_uninitialized_server_learns_which_node_it_may_replace() {
    let (mut one, mut two) = (
        Server::with(PeerSettings::default(), myself(1), PeerStatus::Replaceable { node_id: 0xabc }),
        Server::with(PeerSettings::default(), Myself { cluster_id: None, ..myself(2) }, PeerStatus::Member),
    );
    two.peers.set_targets(vec![one.target()]);
    let standing = two.wait("an answer", |event| match event {
        PeerEvent::Heard { standing, .. } => standing.clone(),
        _ => None,
    });
    assert_eq!(standing, PeerStatus::Replaceable { node_id: 0xabc });
    assert_eq!(one.wait_heard(2).from.cluster_id, None);
    // The other way round it is the same: no link.
    one.peers.set_targets(vec![two.target()]);
    one.wait("an uninitialized server's answer", |event| match event {
        PeerEvent::Heard { standing: Some(PeerStatus::Uninitialized), hello, .. } => {
            assert_eq!(hello.from.cluster_id, None);
            Some(())
        }
        PeerEvent::Up { .. } => panic!("a link to an uninitialized server"),
        _ => None,
    });
    assert_eq!(one.send(&two, b"x"), Sent::NoLink);
}

#[test]
fn a_change_of_identity_restarts_all_links() {
    let log = Log::start();
    let (mut one, mut two) = pair();
    // The list of members is not part of the identity.
    one.peers.set_myself(Myself { members: "others".to_owned(), ..myself(1) });
    assert_eq!(one.send(&two, b"x"), Sent::Queued);
    assert_eq!(two.wait_frames(1, 1), ["x"]);
    one.peers.set_myself(Myself { cluster_id: Some(0xc2), ..myself(1) });
    one.wait_down(2);
    two.wait_down(1);
    log.wait(
        "refuses this server: server 2 belongs to cluster 00000000000000c1, but server 1 to cluster \
     00000000000000c2",
    );
    one.peers.set_myself(myself(1));
    one.wait_up(2);
    two.wait_up(1);
}

#[test]
fn ranges_of_versions_meet_at_the_newest_common_one() {
    let offering = |id, oldest, newest| {
        let settings = PeerSettings { versions: Versions { oldest, newest }, ..PeerSettings::default() };
        Server::with(settings, myself(id), PeerStatus::Member)
    };
    let (mut old, mut new) = (offering(1, 12, 13), offering(2, 13, 15));
    old.peers.set_targets(vec![new.target()]);
    new.peers.set_targets(vec![old.target()]);
    for server in [&mut old, &mut new] {
        let version = server.wait("Up", |event| match event {
            PeerEvent::Up { version, .. } => Some(*version),
            _ => None,
        });
        assert_eq!(version, 13);
    }
}

#[test]
fn of_several_addresses_one_that_answers_is_enough() {
    let (mut one, two) = (Server::new(1), Server::new(2));
    let dead = super::offers::ClosedPort::new();
    let mut target = dead.target(2);
    target.addresses.extend(two.target().addresses);
    one.peers.set_targets(vec![target]);
    one.wait_up(2);
}

#[test]
fn a_name_is_looked_up() {
    let (mut one, two) = (Server::new(1), Server::new(2));
    let address = PeerAddress { host: "localhost".to_owned(), port: two.address().port() };
    one.peers.set_targets(vec![PeerTarget::new(2.into(), vec![address])]);
    one.wait_up(2);
}

#[test]
fn the_membership_is_notified_of_a_caller_that_is_not_read() {
    let (meets, met) = std::sync::mpsc::channel();
    let (one, two) =
        (Server::asking(PeerSettings::default(), myself(1), Arc::new(Meeting(meets))), Server::new(2));
    two.peers.set_targets(vec![one.target()]);
    assert_eq!(met.recv_timeout(TEST_TIMEOUT), Ok(2.into()));
}
