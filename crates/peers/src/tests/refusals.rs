//! Each refusal, as both sides log it.

use super::*;

/// Has `dialing` dial `dialed` as server 1, and asserts that both log `reason` and no link is established.
fn refused(log: &Log, dialed: &Server, dialing: &Server, reason: &str) {
    dialing.peers.set_targets(vec![PeerTarget { server_id: 1.into(), ..dialed.target() }]);
    log.wait(&format!(
        "peer connection failed: {} refuses this server: {reason} server=1\n",
        dialed.address()
    ));
    let told =
        format!("rejected a peer connection: {reason} server={} address=127.0.0.1:", dialing.server_id);
    log.wait(&told);
    assert_eq!(log.count("refuses this server"), 1, "{}", log.text());
    assert_eq!(log.count("rejected a peer connection"), 1, "{}", log.text());
    for server in [dialed, dialing] {
        let up = server.events.try_iter().find(|event| matches!(event, PeerEvent::Up { .. }));
        assert!(up.is_none(), "{up:?}");
    }
}

fn saying(myself: Myself) -> Server {
    Server::with(PeerSettings::default(), myself, PeerStatus::Member)
}

#[test]
fn another_cluster() {
    let log = Log::start();
    let (mut dialed, mut dialing) = (Server::new(1), saying(Myself { cluster_id: Some(0xc2), ..myself(2) }));
    refused(
        &log,
        &dialed,
        &dialing,
        "server 1 belongs to cluster 00000000000000c1, but server 2 to cluster 00000000000000c2; remedy: check the \
         server.N lines for an address of another ensemble; a server joins this one only with an empty dataDir and \
         dataLogDir",
    );
    let elsewhere = dialed.wait("Elsewhere", |event| match *event {
        PeerEvent::Elsewhere { server_id, cluster_id } => Some((server_id, cluster_id)),
        _ => None,
    });
    assert_eq!(elsewhere, (2.into(), 0xc2));
    let refused_by = dialing.wait("OtherCluster", |event| match *event {
        PeerEvent::OtherCluster { server_id, has_leader: true } => Some(server_id),
        _ => None,
    });
    assert_eq!(refused_by, 1.into());
}

#[test]
fn nothing_in_common() {
    let log = Log::start();
    let settings = PeerSettings { versions: Versions { oldest: 14, newest: 15 }, ..PeerSettings::default() };
    refused(
        &log,
        &Server::new(1),
        &Server::with(settings, myself(2), PeerStatus::Member),
        concat!(
            "server 1 (ostler ",
            env!("CARGO_PKG_VERSION"),
            ") speaks the peer protocol 12 to 13, but server 2 (ostler ",
            env!("CARGO_PKG_VERSION"),
            ") speaks 14 to 15; remedy: upgrade through a release that speaks both"
        ),
    );
}

#[test]
fn a_release_before_0_7_is_refused_with_the_upgrade_step() {
    let settings = PeerSettings { versions: Versions { oldest: 1, newest: 10 }, ..PeerSettings::default() };
    refused(
        &Log::start(),
        &Server::new(1),
        &Server::with(settings, myself(2), PeerStatus::Member),
        concat!(
            "server 2 (ostler ",
            env!("CARGO_PKG_VERSION"),
            ") speaks the peer protocol 1 to 10, which is too old for a link between servers 1 and 2; remedy: run \
             release 0.7.0 on every server first, or stop the ensemble to upgrade it"
        ),
    );
}

#[test]
fn no_feature_level_in_common() {
    let log = Log::start();
    let features = Versions { oldest: 5, newest: 7 };
    refused(
        &log,
        &Server::new(1),
        &saying(Myself { features, ..myself(2) }),
        concat!(
            "server 1 (ostler ",
            env!("CARGO_PKG_VERSION"),
            ") applies feature levels 1, but server 2 (ostler ",
            env!("CARGO_PKG_VERSION"),
            ") applies 5 to 7; remedy: upgrade through a release that applies both"
        ),
    );
}

#[test]
fn a_server_at_the_address_of_another() {
    let log = Log::start();
    refused(
        &log,
        &Server::new(3),
        &Server::new(2),
        "server 2 expected server 1 but reached server 3; remedy: check myid there and the server.N lines here and \
         there",
    );
}

#[test]
fn two_servers_of_one_id() {
    let log = Log::start();
    refused(
        &log,
        &saying(Myself { node_id: 0xaa, incarnation: 7, ..myself(2) }),
        &Server::new(2),
        "two servers have the id 2 (nodes 00000000000000aa and 00000000000000d2); remedy: give each server its own \
         myid",
    );
}

#[test]
fn a_copied_disk() {
    let log = Log::start();
    refused(
        &log,
        &Server::new(1),
        &saying(Myself { node_id: myself(1).node_id, ..myself(2) }),
        "server 1 and server 2 both run with the disk of node 00000000000000d1: a data directory was copied; remedy: \
         empty the copy's dataDir and dataLogDir and let it join as a new server",
    );
}

#[test]
fn a_server_that_reaches_itself() {
    let log = Log::start();
    let one = Server::new(2);
    refused(
        &log,
        &one,
        &one,
        "server 2 connected to itself at the address of server 1; remedy: correct that server.N line",
    );
}

/// Returns server 1 with a membership that refuses every peer.
fn refusing(code: RefusalCode, reason: &str) -> Server {
    let refusal = Refusal { code, reason: reason.to_owned() };
    Server::asking(PeerSettings::default(), myself(1), Arc::new(FixedStatus(Err(refusal))))
}

#[test]
fn refusal_by_the_membership() {
    let log = Log::start();
    let reason = "node 00000000000000d2 was removed from the ensemble; remedy: stop it";
    let one = refusing(RefusalCode::NotAMember, reason);
    refused(&log, &one, &Server::new(2), reason);
}

#[test]
fn refusal_by_the_membership_of_the_dialing_server() {
    let log = Log::start();
    let (one, two) = (refusing(RefusalCode::Data, "its log is too short"), Server::new(2));
    one.peers.set_targets(vec![two.target()]);
    log.wait(&format!(
        "peer connection failed: this server refuses {}: its log is too short server=2\n",
        two.address()
    ));
    let event = one.next_event("the refusal", Instant::now());
    assert!(
        matches!(&event, PeerEvent::Unreachable { reason } if reason == "its log is too short"),
        "{event:?}"
    );
}

#[test]
fn an_id_whose_first_owner_is_connected() {
    let log = Log::start();
    let (mut one, first) = (Server::new(1), Server::new(2));
    one.peers.set_targets(vec![first.target()]);
    first.peers.set_targets(vec![one.target()]);
    assert_eq!(first.peers.send(0, vec!["x".into()], Delivery::MayDrop), Sent::NoLink);
    let mut first = first;
    first.wait_up(1);
    assert_eq!(first.send(&one, b"in"), Sent::Queued);
    one.wait_frames(2, 1);
    let mut second = saying(Myself { node_id: 0xbb, incarnation: 5, ..myself(2) });
    second.peers.set_targets(vec![one.target()]);
    let reason = "server 2 is already connected from 127.0.0.1:";
    log.wait(&format!("rejected a peer connection: {reason}"));
    log.wait(&format!("peer connection failed: {} refuses this server: {reason}", one.address()));
    log.wait(
        " with another disk (node 00000000000000d2, not 00000000000000bb); remedy: give each server its own myid, or \
         stop the other one if this one replaces it",
    );
    // An uninitialized server with this id gets the same refusal.
    let uninitialized = saying(Myself { node_id: 0xcc, incarnation: 6, cluster_id: None, ..myself(2) });
    uninitialized.peers.set_targets(vec![one.target()]);
    log.wait("with another disk (node 00000000000000d2, not 00000000000000cc)");
    drop(uninitialized);
    // The second server is admitted after the first exits.
    drop(first);
    second.wait_up(1);
    log.wait("peer is reachable server=1");
    log.wait("peer connections are accepted again server=2");
}

#[test]
fn a_copy_of_a_disk_under_another_server_id_does_not_replace_the_link() {
    let log = Log::start();
    let (one, mut member) = pair();
    let copy = saying(Myself { node_id: member.node_id(), ..myself(3) });
    copy.peers.set_targets(vec![one.target()]);
    one.peers.set_targets(vec![member.target(), copy.target()]);
    let reason = "server 2 and server 3 both run with the disk of node 00000000000000d2";
    log.wait(&format!("this server refuses {}: {reason}", copy.address()));
    log.wait(&format!("{} refuses this server: {reason}", one.address()));
    assert_eq!(one.send(&member, b"for the member"), Sent::Queued);
    assert_eq!(member.wait_frames(1, 1), ["for the member"]);
}
