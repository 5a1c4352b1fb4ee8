//! TLS between servers, and mismatched configurations.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use ostler_config::{NameChecks, QuorumSecurity};
use ostler_platform::tls::Certificates;
use ostler_tls::{Authority, Issued, StoreFile, TlsSettings};

use super::*;

const HOUR: Duration = Duration::from_secs(3_600);

/// `sslQuorum` and `portUnification`.
type Mode = (bool, bool);
const ONLY_TLS: Mode = (true, false);

/// Certificates of one authority.
struct Files {
    root: tempfile::TempDir,
    authority: Authority,
}

/// All servers are at this host.
struct At(&'static str);

impl KnownServers for At {
    fn standing(&self, _: &Hello) -> Result<PeerStatus, Refusal> {
        Ok(PeerStatus::Member)
    }

    fn homes(&self, _: ServerId) -> Vec<PeerAddress> {
        vec![PeerAddress { host: self.0.to_owned(), port: 1 }]
    }

    fn is_home(&self, _: ServerId, address: &PeerAddress) -> bool {
        address.port == 1
    }
}

impl Files {
    fn new() -> Files {
        let root = tempfile::tempdir().unwrap();
        // Each authority needs its own name, because certificates identify their issuer by name.
        let authority = Authority::new(root.path().to_str().unwrap(), 24 * HOUR).unwrap();
        let files = Files { root, authority };
        files.trust(&files.authority);
        files
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn trust(&self, authority: &Authority) {
        std::fs::write(self.path("trust.pem"), authority.trust_pem()).unwrap();
    }

    fn issue(&self, name: &str) -> Issued {
        self.authority.server(&[name.to_owned()], HOUR).unwrap()
    }

    fn security(&self, (has_tls, is_unified): Mode, key: &Issued, check: bool) -> QuorumSecurity {
        let file = self.path(&format!("{}.pem", key.info().unwrap().subject));
        std::fs::write(&file, key.pem().reveal()).unwrap();
        QuorumSecurity {
            optional_logins: None,
            secret_file: None,
            logins: None,
            from_any_address: Vec::new(),
            has_tls,
            is_unified,
            tls: Some(settings(&file, &self.path("trust.pem"))),
            names: NameChecks { connecting: check, accepting: check, looks_up: true },
        }
    }

    fn start(&self, id: u8, mode: Mode, key: &Issued) -> Server {
        start(id, &self.security(mode, key, true), "127.0.0.1")
    }
}

fn settings(key: &Path, trust: &Path) -> TlsSettings {
    TlsSettings {
        key_store: Some(StoreFile::new(key)),
        trust_store: Some(StoreFile::new(trust)),
        verify_server_name: false,
        ..TlsSettings::default()
    }
}

fn start(id: u8, security: &QuorumSecurity, host: &'static str) -> Server {
    let settings =
        PeerSettings { tls: PeerTls::load(security, Arc::default()).unwrap(), ..PeerSettings::default() };
    Server::asking(settings, myself(id), Arc::new(At(host)))
}

/// Links two servers and checks that frames arrive in both directions.
fn link(one: &mut Server, two: &mut Server) {
    one.peers.set_targets(vec![two.target()]);
    two.peers.set_targets(vec![one.target()]);
    one.wait_up(two.server_id);
    two.wait_up(one.server_id);
    assert_eq!(one.send(two, b"to two"), Sent::Queued);
    assert_eq!(two.send(one, b"to one"), Sent::Queued);
    assert_eq!(two.wait_frames(one.server_id, 1), ["to two"]);
    assert_eq!(one.wait_frames(two.server_id, 1), ["to one"]);
}

#[test]
fn each_step_of_a_tls_rollout_is_compatible_with_the_previous_one() {
    let files = Files::new();
    let key = files.issue("127.0.0.1");
    let mut plain = Server::new(1);
    let mut first = files.start(2, (false, true), &key);
    let mut second = files.start(3, (true, true), &key);
    let mut last = files.start(4, ONLY_TLS, &key);
    link(&mut plain, &mut first);
    link(&mut first, &mut second);
    link(&mut second, &mut last);
    last.peers.answer_with(Arc::new(|question| question.repeat(20_000)));
    let answer = second.peers.ask(4.into(), b"a long answer", TEST_TIMEOUT).wait();
    assert_eq!(answer, Ok(b"a long answer".repeat(20_000)));
}

#[test]
fn plain_text_and_tls_do_not_meet_and_both_logs_say_why() {
    let log = Log::start();
    let files = Files::new();
    let (plain, secure) = (Server::new(1), files.start(2, ONLY_TLS, &files.issue("127.0.0.1")));
    plain.peers.set_targets(vec![secure.target()]);
    let reason = "server 1 uses plaintext, but server 2 requires TLS; remedy: set sslQuorum=true on server 1";
    log.wait(&format!("rejected a peer connection: {reason}"));
    log.wait(&format!("{} refuses this server: {reason}", secure.address()));
    plain.peers.set_targets(Vec::new());
    secure.peers.set_targets(vec![plain.target()]);
    log.wait(
        "closed a connection to the quorum port: the peer uses TLS, which is not enabled on this quorum port",
    );
    log.wait("but the peer aborted the TLS handshake: it is shutting down or accepts only plaintext. Remedy");
}

#[test]
fn a_certificate_of_another_authority_or_past_its_end_is_refused() {
    let log = Log::start();
    let (files, others) = (Files::new(), Files::new());
    let one = files.start(1, ONLY_TLS, &files.issue("127.0.0.1"));
    others.trust(&files.authority);
    let foreign = others.start(2, ONLY_TLS, &others.issue("127.0.0.1"));
    foreign.peers.set_targets(vec![one.target()]);
    log.wait(
        "closed a connection to the quorum port: the other server's certificate is signed by an \
     authority that is not in",
    );
    log.wait("the other server does not accept this server's certificate");
    let client = files.authority.client("billing", HOUR).unwrap();
    let client = files.start(4, ONLY_TLS, &client);
    client.peers.set_targets(vec![one.target()]);
    log.wait("rejected a peer connection: the certificate of server 4 is a client certificate");
    let short = files.authority.server(&["127.0.0.1".to_owned()], Duration::ZERO).unwrap();
    let a_second_ago = || SystemTime::now() - Duration::from_secs(1);
    while short.info().unwrap().out_of_date(a_second_ago()).is_none() {
        std::thread::sleep(Duration::from_millis(10));
    }
    let expired = files.start(3, ONLY_TLS, &short);
    one.peers.set_targets(vec![expired.target()]);
    log.wait("but the other server's certificate expired on 20");
}

#[test]
fn a_certificate_must_be_for_the_host_that_the_membership_names() {
    let log = Log::start();
    let files = Files::new();
    let (right, wrong) = (files.issue("zk1.example.com"), files.issue("zk9.example.com"));
    let at_home =
        |id, key: &Issued, check| start(id, &files.security(ONLY_TLS, key, check), "zk1.example.com");
    let mut one = at_home(1, &right, true);
    link(&mut one, &mut at_home(2, &right, true));
    let third = at_home(3, &wrong, false);
    let reason = "the certificate of server 3 is for zk9.example.com, but its address in the membership is \
     zk1.example.com";
    third.peers.set_targets(vec![one.target()]);
    log.wait(&format!("rejected a peer connection: {reason}"));
    log.wait(&format!("refuses this server: {reason}"));
    third.peers.set_targets(Vec::new());
    one.peers.set_targets(vec![third.target()]);
    log.wait(&format!("this server refuses {}: {reason}", third.address()));
}

#[test]
fn a_name_fits_the_address_that_it_stands_for() {
    let files = Files::new();
    let key = files.issue("localhost");
    let mut both = [1, 2].map(|id| files.start(id, ONLY_TLS, &key));
    let [one, two] = &mut both;
    link(one, two);
}

#[test]
fn new_files_count_for_new_connections() {
    let files = Files::new();
    let security = files.security(ONLY_TLS, &files.issue("127.0.0.1"), true);
    let ends = Arc::<Certificates>::default();
    let tls = PeerTls::load(&security, ends.clone()).unwrap().unwrap();
    let in_use = || ends.all()[0].current().stores.chain().to_vec();
    let first = in_use();
    let settings = PeerSettings { tls: Some(Arc::clone(&tls)), ..PeerSettings::default() };
    let mut one = Server::asking(settings, myself(1), Arc::new(At("127.0.0.1")));
    let mut two = start(2, &security, "127.0.0.1");
    link(&mut one, &mut two);
    let other = Files::new();
    files.trust(&other.authority);
    let key = other.authority.server(&["127.0.0.1".to_owned()], 5 * HOUR).unwrap();
    std::fs::write(&security.tls.as_ref().unwrap().key_store.as_ref().unwrap().path, key.pem().reveal())
        .unwrap();
    ends.reload_during_start();
    assert_ne!(in_use(), first, "the new certificate counts");
    assert_eq!(one.send(&two, b"goes on"), Sent::Queued);
    assert_eq!(two.wait_frames(1, 1), ["goes on"]);
    let mut three = other.start(3, ONLY_TLS, &key);
    one.peers.set_targets(vec![two.target(), three.target()]);
    three.peers.set_targets(vec![one.target()]);
    one.wait_up(3);
    three.wait_up(1);
}

#[test]
fn a_server_finds_new_files_by_itself() {
    let (log, files) = (Log::start(), Files::new());
    let write = |key| files.security(ONLY_TLS, &key, true);
    let mut tls = PeerTls::load(&write(files.issue("127.0.0.1")), Arc::default()).unwrap().unwrap();
    assert_eq!(log.count("quorum TLS enabled"), 1);
    Arc::get_mut(&mut tls).unwrap().reload_interval = Duration::from_millis(1);
    write(files.issue("127.0.0.1"));
    let settings = PeerSettings { tls: Some(tls), ..PeerSettings::default() };
    let _one = Server::with(settings, myself(1), PeerStatus::Member);
    log.wait("new connections between servers use the new key and trust stores");
}

#[test]
fn stalled_tls_handshakes_do_not_block_others() {
    let files = Files::new();
    let key = files.issue("127.0.0.1");
    let mut one = files.start(1, ONLY_TLS, &key);
    let pending: Vec<_> = (0..STRANGERS + 5)
        .map(|_| {
            let mut pending_handshake = TcpStream::connect(one.address()).unwrap();
            pending_handshake.write_all(b"\x16\x03\x01\x02\x00").unwrap();
            pending_handshake
        })
        .collect();
    link(&mut one, &mut files.start(2, ONLY_TLS, &key));
    drop(pending);
}

#[test]
fn a_port_is_called_open_to_all_unless_it_asks_for_a_secret_or_for_certificates() {
    let (log, files) = (Log::start(), Files::new());
    let (key, warnings) =
        (files.issue("127.0.0.1"), || log.count("any program that reaches the quorum port"));
    Server::with(with_a_secret(), myself(1), PeerStatus::Member);
    files.start(1, ONLY_TLS, &key);
    assert_eq!(warnings(), 0);
    files.start(1, (true, true), &key);
    let mut trusting = files.security(ONLY_TLS, &key, false);
    trusting.tls.as_mut().unwrap().client_auth = ostler_tls::ClientAuth::None;
    start(1, &trusting, "127.0.0.1");
    assert_eq!(warnings(), 2);
}

#[test]
fn a_certificate_for_another_address_is_refused_even_from_the_membership_address() {
    let (log, files) = (Log::start(), Files::new());
    let [one, two] =
        [(1, "127.0.0.1"), (2, "127.0.0.2")].map(|(id, name)| files.start(id, ONLY_TLS, &files.issue(name)));
    two.peers.set_targets(vec![one.target()]);
    log.wait("rejected a peer connection: the certificate of server 2 is for 127.0.0.2");
}

#[test]
fn the_verification_of_host_names_can_be_turned_off() {
    let (log, files) = (Log::start(), Files::new());
    let key = files.issue("127.0.0.2");
    let [mut one, mut two] = [1, 2].map(|id| start(id, &files.security(ONLY_TLS, &key, false), "127.0.0.1"));
    link(&mut one, &mut two);
    assert_eq!(log.count("refuses"), 0, "{}", log.text());
}

#[test]
fn a_server_that_only_dials_is_linked_with_tls_and_gets_the_secret_for_its_certificate() {
    let (files, port) = (Files::new(), super::offers::ClosedPort::new());
    let security = files.security(ONLY_TLS, &files.issue("127.0.0.1"), true);
    let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
    Secret::random().unwrap().store(directories[0].path()).unwrap();
    let [mut one, mut two] = [1, 2].map(|id| {
        let directory = Some(directories[usize::from(id) - 1].path().to_owned());
        let settings = PeerSettings {
            tls: PeerTls::load(&security, Arc::default()).unwrap(),
            secrets: Secrets { directory, ..Secrets::default() },
            ..PeerSettings::default()
        };
        Server::asking(settings, myself(id), Arc::new(At("127.0.0.1")))
    });
    port.hide(&two, &one);
    one.wait_up(2);
    two.wait_up(1);
    assert_eq!(one.send(&two, b"to two"), Sent::Queued);
    assert_eq!(two.wait_frames(1, 1), ["to two"]);
    assert_eq!(two.peers.secrets().authenticate(b""), one.peers.secrets().authenticate(b""));
}
