//! Authentication with a shared secret, and refusal of peers that lack it.

use std::io::Read;
use std::path::PathBuf;

use super::super::frame::{FRAME_HEADER, frame_header};
use super::super::hello::{Greeting, MAGIC};
use super::offers::ClosedPort;
use super::*;

/// The members of an ensemble, as each of them knows them.
#[derive(Default)]
struct Members(Mutex<Vec<PeerTarget>>);

/// The membership as seen by server `myself`.
struct Known {
    myself: u8,
    members: Arc<Members>,
}

impl KnownServers for Known {
    fn standing(&self, _: &Hello) -> Result<PeerStatus, Refusal> {
        Ok(PeerStatus::Member)
    }

    fn homes(&self, server_id: ServerId) -> Vec<PeerAddress> {
        let members = self.members.0.lock().unwrap();
        members
            .iter()
            .filter(|member| member.server_id == server_id)
            .flat_map(|member| member.addresses.clone())
            .collect()
    }

    fn is_home(&self, server_id: ServerId, address: &PeerAddress) -> bool {
        let members = self.members.0.lock().unwrap();
        members.iter().any(|member| member.server_id == server_id && member.addresses.contains(address))
    }

    fn to_agree_with(&self) -> Option<Vec<u64>> {
        let members = self.members.0.lock().unwrap();
        let node = |member: &PeerTarget| myself(member.server_id.get() as u8).node_id;
        (self.myself == 1 && members.len() > 1).then(|| members[1..].iter().map(node).collect())
    }
}

/// An ensemble whose servers keep their secrets below `root`.
struct Ensemble {
    root: tempfile::TempDir,
    members: Arc<Members>,
}

impl Ensemble {
    fn new() -> Ensemble {
        Ensemble { root: tempfile::tempdir().unwrap(), members: Arc::default() }
    }

    fn directory(&self, id: u8) -> PathBuf {
        let directory = self.root.path().join(id.to_string());
        std::fs::create_dir_all(&directory).unwrap();
        directory
    }

    fn start(&self, id: u8, configured: &[&str]) -> Server {
        self.start_as(configured, myself(id))
    }

    fn start_as(&self, configured: &[&str], from: Myself) -> Server {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        self.start_on(listener, configured, from)
    }

    fn start_on(&self, listener: TcpListener, configured: &[&str], from: Myself) -> Server {
        let id = from.server_id.get() as u8;
        let configured = configured.iter().map(|text| Secret::new(text)).collect();
        let secrets = Secrets { configured, optional: Vec::new(), directory: Some(self.directory(id)) };
        let settings = PeerSettings { secrets, ..PeerSettings::default() };
        let known = Arc::new(Known { myself: id, members: Arc::clone(&self.members) });
        Server::on(listener, settings, from, known)
    }

    /// Makes these servers the members, each dialing the others.
    fn join(&self, servers: &[&Server]) {
        let targets: Vec<_> = servers.iter().map(|server| server.target()).collect();
        self.members.0.lock().unwrap().clone_from(&targets);
        servers.iter().for_each(|server| server.peers.set_targets(targets.clone()));
    }

    /// Waits until a server has stored the ensemble's secret.
    fn secret(&self, id: u8) -> String {
        let path = self.directory(id).join(SECRET_FILE);
        let given_up = Instant::now() + TEST_TIMEOUT;
        loop {
            match std::fs::read_to_string(&path) {
                Ok(secret) => return secret,
                Err(_) => assert!(Instant::now() < given_up, "server {id} has no secret"),
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

/// Connects as server 2 without a secret, and returns the reply.
fn intrude(server: &Server, from: Myself) -> (Greeting, Vec<u8>) {
    let hello = Hello {
        from,
        versions: PROTOCOL,
        to_server_id: server.server_id.into(),
        purpose: Purpose::Link,
        software: "a test".to_owned(),
    };
    let payload = Greeting::Hello(hello).encode();
    let mut stream = TcpStream::connect(server.address()).unwrap();
    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    stream.write_all(&[&MAGIC[..], &frame_header(&payload), &payload].concat()).unwrap();
    // It may be closed by then.
    let _ = stream.write_all(&[&frame_header(b"intruder")[..], b"intruder"].concat());
    let mut start = [0; 8 + FRAME_HEADER];
    stream.read_exact(&mut start).unwrap();
    let mut answer = vec![0; u32::from_le_bytes(start[8..12].try_into().unwrap()) as usize];
    stream.read_exact(&mut answer).unwrap();
    let mut rest = Vec::new();
    // A reset also counts as closed.
    let _ = stream.read_to_end(&mut rest);
    (Greeting::decode(&answer).unwrap(), rest)
}

#[test]
fn servers_agree_on_a_secret_and_then_strangers_get_nothing() {
    let ensemble = Ensemble::new();
    let [mut one, mut two, mut three] = [1, 2, 3].map(|id| ensemble.start(id, &[]));
    let wait_links = |servers: [&mut Server; 3]| {
        for (server, others) in servers.into_iter().zip([[2, 3], [1, 3], [1, 2]]) {
            others.into_iter().for_each(|other| drop(server.wait_up(other)));
        }
    };
    // All links are there before the secret is.
    let targets = vec![one.target(), two.target(), three.target()];
    [&one, &two, &three].iter().for_each(|server| server.peers.set_targets(targets.clone()));
    wait_links([&mut one, &mut two, &mut three]);
    ensemble.join(&[&one, &two, &three]);
    let secret = ensemble.secret(1);
    assert_eq!([ensemble.secret(2), ensemble.secret(3)], [secret.clone(), secret.clone()]);
    // Each link is re-established with proofs.
    wait_links([&mut one, &mut two, &mut three]);
    let (answer, rest) = intrude(&one, Myself { incarnation: 1, ..myself(2) });
    let Greeting::Refusal(refusal) = answer else { panic!("{answer:?}") };
    assert_eq!(refusal.code, RefusalCode::Unproven);
    assert!(refusal.reason.contains("server 2 (a test) cannot prove that it belongs to the ensemble"));
    assert_eq!(rest, b"");
    assert_eq!(two.send(&one, b"from a member"), Sent::Queued);
    assert_eq!(one.wait_frames(2, 1), ["from a member"]);
    one.peers.answer_with(Arc::new(|question| question.to_vec()));
    assert_eq!(
        two.peers.ask(1.into(), b"a member's question", TEST_TIMEOUT).wait(),
        Ok(b"a member's question".to_vec())
    );
    // The secret survives a restart, and a server that lost its disk receives it again.
    drop((two, three));
    std::fs::remove_dir_all(ensemble.directory(3)).unwrap();
    let [two, three] = [2, 3].map(|id| {
        let from = Myself { incarnation: 9, ..myself(id) };
        ensemble.start_as(&[], from)
    });
    ensemble.join(&[&one, &two, &three]);
    assert_eq!(ensemble.secret(3), secret);
    let mut three = three;
    three.wait_up(1);
    assert_eq!(three.send(&one, b"told again"), Sent::Queued);
    assert_eq!(one.wait_frames(3, 1), ["told again"]);
}

#[test]
fn the_secret_goes_only_where_the_membership_says_that_a_server_is() {
    let ensemble = Ensemble::new();
    let log = Log::start();
    let [one, two] = [1, 2].map(|id| ensemble.start(id, &[]));
    ensemble.join(&[&one, &two]);
    ensemble.secret(2);
    drop(two);
    std::fs::remove_dir_all(ensemble.directory(2)).unwrap();
    // The same server, dialed at an address that is not in the membership.
    let two = ensemble.start_as(&[], Myself { incarnation: 9, ..myself(2) });
    one.peers.set_targets(vec![two.target()]);
    two.peers.set_targets(vec![one.target()]);
    log.wait("server 2 has not received the quorum secret yet; server 1 sends it to the membership address");
    assert!(!ensemble.directory(2).join(SECRET_FILE).exists());
    ensemble.join(&[&one, &two]);
    ensemble.secret(2);
}

#[test]
fn a_secret_of_an_operators_is_needed_from_the_start_and_can_be_changed() {
    let log = Log::start();
    let ensemble = Ensemble::new();
    let [old, new] = ["o".repeat(32), "n".repeat(32)];
    let mut one = ensemble.start(1, &[&new, &old]);
    let [mut two, three] = [(2, &old), (3, &"x".repeat(32))].map(|(id, text)| ensemble.start(id, &[text]));
    let none = ensemble.start(4, &[]);
    ensemble.join(&[&one, &two, &three, &none]);
    one.wait_up(2);
    two.wait_up(1);
    log.wait("rejected a peer connection: quorum secret mismatch between servers 3 and 1");
    log.wait(
        "rejected a peer connection: server 1 requires a quorum secret, but server 4 has none configured",
    );
    log.wait(&format!(
        "this server refuses {}: server 1 requires a quorum secret, but server 4",
        none.address()
    ));
    for frame in [b"a", b"b"] {
        assert_eq!(one.send(&two, frame), Sent::Queued);
        assert_eq!(two.wait_frames(1, 1), [&frame[..]]);
    }
    let text = log.text();
    assert!(![&old, &new].into_iter().any(|secret| text.contains(secret.as_str())), "{text}");
    assert!(!ensemble.directory(4).join(SECRET_FILE).exists());
}

#[test]
fn an_empty_server_that_proves_nothing_is_not_believed() {
    let ensemble = Ensemble::new();
    let mut one = ensemble.start_as(&[], Myself { last_index: 7, last_term: 3, ..myself(1) });
    let two = ensemble.start(2, &[]);
    ensemble.join(&[&one, &two]);
    ensemble.secret(1);
    let empty = Myself { cluster_id: None, node_id: 0xee, ..myself(3) };
    let mut third = ensemble.start_as(&[], empty);
    third.peers.set_targets(vec![one.target()]);
    let is_trusted = |event: &PeerEvent| match event {
        PeerEvent::Heard { hello, is_trusted, .. } if hello.from.server_id == 3.into() => Some(*is_trusted),
        _ => None,
    };
    assert!(!one.wait("the empty server", is_trusted));
    assert_eq!(
        third.wait_heard(1).from,
        Myself { members: String::new(), last_index: 0, last_term: 0, ..myself(1) }
    );
    one.peers.set_targets(vec![two.target(), third.target()]);
    let has_answered = |event: &PeerEvent| {
        is_trusted(event).filter(|_| matches!(event, PeerEvent::Heard { standing: Some(_), .. }))
    };
    assert!(!one.wait("its answer", has_answered));
    // Once in the membership, the server receives the secret at its address.
    ensemble.join(&[&one, &two, &third]);
    one.wait("proof", |event| has_answered(event).filter(|&is_trusted| is_trusted));
    assert!(!ensemble.directory(3).join(SECRET_FILE).exists(), "it belongs to nobody yet");
}

#[test]
fn an_empty_server_gets_the_secret_even_if_the_old_one_was_never_seen_to_exit() {
    let ensemble = Ensemble::new();
    let mut one = ensemble.start(1, &[]);
    let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    // Connections wait here while no server runs, so that none is refused.
    let port_stays_open = port.try_clone().unwrap();
    let two = ensemble.start_on(port, &[], myself(2));
    ensemble.join(&[&one, &two]);
    ensemble.secret(2);
    one.wait_up(2);
    drop(two);
    std::fs::remove_dir_all(ensemble.directory(2)).unwrap();
    let empty = Myself { cluster_id: None, node_id: 0xee, ..myself(2) };
    let two = ensemble.start_on(port_stays_open, &[], empty);
    two.peers.set_targets(vec![one.target()]);
    wait_proof(&mut one, 0xee);
}

#[test]
fn an_empty_server_beside_an_old_ensemble_takes_the_secret_of_the_one_that_it_joins() {
    let (old, new) = (Ensemble::new(), Ensemble::new());
    let [mut old_one, old_two] = [1, 2].map(|id| old.start(id, &[]));
    old.join(&[&old_one, &old_two]);
    let old_secret = old.secret(1);
    let empty = Myself { cluster_id: None, ..myself(3) };
    let mut third = old.start_as(&[], empty);
    old.join(&[&old_one, &old_two, &third]);
    old_one.wait("proof", |event| match event {
        PeerEvent::Heard { hello, is_trusted: true, .. } => (hello.from.server_id == 3.into()).then_some(()),
        _ => None,
    });
    // A snapshot was restored, and the old servers still run.
    let of_new = |id| Myself { cluster_id: Some(0xc2), incarnation: 9, ..myself(id) };
    let [new_one, new_two] = [1, 2].map(|id| new.start_as(&[], of_new(id)));
    new.join(&[&new_one, &new_two]);
    let new_secret = new.secret(1);
    assert_ne!(new_secret, old_secret);
    new.join(&[&new_one, &new_two, &third]);
    third.wait("the new ensemble", |event| match event {
        PeerEvent::Heard { hello, .. } => (hello.from.cluster_id == Some(0xc2)).then_some(()),
        _ => None,
    });
    third.peers.set_myself(of_new(3));
    third.wait_up(1);
    assert_eq!(old.secret(3), new_secret);
}

/// Waits until an uninitialized server with this node id has proven the secret to `server`.
fn wait_proof(server: &mut Server, node_id: u64) {
    server.wait("proof of the empty server", |event| {
        matches!(event, PeerEvent::Heard { hello, is_trusted: true, .. } if hello.from.node_id == node_id)
            .then_some(())
    });
}

#[test]
fn a_server_that_only_dials_generates_or_receives_the_secret_and_gets_it_again_after_losing_its_disk() {
    for (hidden_id, other_id) in [(1, 2), (2, 1)] {
        let (ensemble, port) = (Ensemble::new(), ClosedPort::new());
        let [hidden, mut other] = [hidden_id, other_id].map(|id| ensemble.start(id, &[]));
        let mut members = vec![port.target(hidden_id), other.target()];
        members.sort_by_key(|member| member.server_id);
        *ensemble.members.0.lock().unwrap() = members;
        port.hide(&hidden, &other);
        assert_eq!(ensemble.secret(1), ensemble.secret(2));
        if hidden_id == 2 {
            // The link that predates the secret, and its replacement.
            (0..2).for_each(|_| drop(other.wait_up(2)));
            drop(hidden);
            std::fs::remove_dir_all(ensemble.directory(2)).unwrap();
            let empty = ensemble
                .start_as(&[], Myself { cluster_id: None, node_id: 0xee, incarnation: 9, ..myself(2) });
            empty.peers.set_targets(vec![other.target()]);
            wait_proof(&mut other, 0xee);
        }
    }
}

#[test]
fn an_offer_in_the_name_of_a_server_that_used_to_be_dialed_gets_no_secret_but_a_remedy() {
    let (ensemble, port) = (Ensemble::new(), ClosedPort::new());
    let [mut one, two] = [1, 2].map(|id| ensemble.start(id, &[]));
    ensemble.join(&[&one, &two]);
    ensemble.secret(2);
    drop(two);
    std::fs::remove_dir_all(ensemble.directory(2)).unwrap();
    ensemble.members.0.lock().unwrap()[1] = port.target(2);
    let empty = Myself { cluster_id: None, node_id: 0xee, incarnation: 9, ..myself(2) };
    let mut two = ensemble.start_as(&[], empty.clone());
    port.hide(&two, &one);
    let reason = two.wait("the refusal", |event| match event {
        PeerEvent::Unreachable { reason } => Some(reason.clone()),
        _ => None,
    });
    assert!(reason.contains("the first word of another server's dataDir/ostler/quorum-secret"), "{reason}");
    assert!(two.peers.secrets().authenticate(b"").is_empty());
    drop(two);
    let secret = ensemble.secret(1);
    let two = ensemble.start_as(&[secret.split(' ').next().unwrap()], Myself { node_id: 0xef, ..empty });
    two.peers.set_targets(vec![one.target()]);
    wait_proof(&mut one, 0xef);
    let is_trusted = |event: &PeerEvent| matches!(event, PeerEvent::Heard { hello, is_trusted: true, .. } if hello.from.node_id == 0xee);
    assert!(!one.passed.iter().any(is_trusted));
}
