//! Snapshot transfers, including over connections that break.

use std::io::Read;
use std::num::NonZeroU64;
use std::path::Path;

use ostler_storage::{
    Disk, Fault, Identity, IncomingSnapshot, Origin, SimDisk, SnapshotInfo, SnapshotMeta, SnapshotStore,
    SnapshotTicket,
};

use super::*;

const DIR: &str = "/snapshots";

fn store(disk: &SimDisk) -> SnapshotStore {
    disk.create_dir_all(Path::new(DIR)).unwrap();
    SnapshotStore::open(Arc::new(disk.clone()), Path::new(DIR)).unwrap()
}

fn identity(server_id: u8) -> Identity {
    Identity { cluster_id: 0xc1, node_id: myself(server_id).node_id }
}

/// Bytes that do not compress.
fn noise(len: usize) -> Vec<u8> {
    let mut state = 7u64;
    let next = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 56) as u8
    };
    std::iter::repeat_with(next).take(len).collect()
}

/// Writes a snapshot of server 1 with `len` bytes.
fn snapshot(store: &SnapshotStore, len: usize) -> SnapshotInfo {
    let meta = SnapshotMeta {
        identity: identity(1),
        index: 20,
        term: 3,
        zxid: 5,
        conf_state: vec![1, 2, 3],
        created_ms: 1_700_000_000_000,
        origin: Origin::Local,
    };
    let mut writer = store.create(&meta).unwrap();
    writer.push(&noise(len)).unwrap();
    writer.finish(1, 0xd1).unwrap()
}

/// Server 1, which has a snapshot.
fn sender(len: usize) -> (Server, SnapshotInfo) {
    let store = store(&SimDisk::new(1));
    let info = snapshot(&store, len);
    let one = Server::new(1);
    one.peers.serve_snapshots(store);
    (one, info)
}

/// Server 2, whose address the sender has.
fn receiver(sender: &Server) -> Server {
    let two = Server::new(2);
    sender.peers.set_targets(vec![two.target()]);
    two
}

/// Forwards connections to `server`, and cuts each after `lives()` bytes from the server.
fn proxy(server: SocketAddr, mut lives: impl FnMut() -> usize + Send + 'static) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for client in listener.incoming() {
            // The test may be over.
            let (Ok(client), Ok(there)) = (client, TcpStream::connect(server)) else { return };
            let life = lives();
            let (mut from_client, mut to_client) = (client.try_clone().unwrap(), client);
            let (mut from_there, mut to_there) = (there.try_clone().unwrap(), there);
            std::thread::spawn(move || drop(std::io::copy(&mut from_client, &mut to_there)));
            std::thread::spawn(move || {
                let _ = std::io::copy(&mut (&mut from_there).take(life as u64), &mut to_client);
                // One end or the other may be gone already.
                let _ = to_client.shutdown(std::net::Shutdown::Both);
                let _ = from_there.shutdown(std::net::Shutdown::Both);
            });
        }
    });
    address
}

enum End {
    Fetched(IncomingSnapshot),
    Failed(FetchError),
}

impl Server {
    fn wait_fetch(&mut self, ticket: SnapshotTicket) -> End {
        let began = Instant::now();
        loop {
            match self.next_event("the end of a fetch", began) {
                PeerEvent::SnapshotFetched { ticket: of, file, .. } => {
                    assert_eq!(of, ticket);
                    return End::Fetched(file);
                }
                PeerEvent::SnapshotFailed { ticket: of, error, .. } => {
                    assert_eq!(of, ticket);
                    return End::Failed(error);
                }
                other => self.passed.push_back(other),
            }
        }
    }

    fn fetched(&mut self, ticket: SnapshotTicket) -> IncomingSnapshot {
        match self.wait_fetch(ticket) {
            End::Fetched(file) => file,
            End::Failed(error) => panic!("{error}"),
        }
    }

    fn fetch_failed(&mut self, ticket: SnapshotTicket) -> FetchError {
        match self.wait_fetch(ticket) {
            End::Fetched(file) => panic!("{file:?}"),
            End::Failed(error) => error,
        }
    }
}

#[test]
fn a_snapshot_arrives_and_its_progress_is_reported() {
    let (one, info) = sender(40 << 20);
    let mut two = receiver(&one);
    two.peers.set_targets(vec![one.target()]);
    let store = store(&SimDisk::new(2));
    two.peers.fetch_snapshot(1.into(), one.node_id(), info.ticket(), store.receive(20).unwrap());
    let adopted = two.fetched(info.ticket()).adopt(identity(2), &info.ticket()).unwrap();
    assert_eq!((adopted.meta.origin, adopted.meta.identity), (Origin::Received, identity(2)));
    let told: Vec<u64> = two
        .passed
        .iter()
        .filter_map(|event| match event {
            PeerEvent::SnapshotProgress { received, .. } => Some(*received >> 20),
            _ => None,
        })
        .collect();
    assert_eq!(told, [16, 32]);
}

#[test]
fn a_repeatedly_cut_transfer_resumes_at_its_offset() {
    let log = Log::start();
    let (one, info) = sender(6 << 20);
    let mut cuts = [100, 300, 1 << 10, 700_000, 5, 600_000].into_iter().cycle();
    let address = proxy(one.address(), move || cuts.next().expect("it has no end"));
    let mut two = receiver(&one);
    two.peers.set_targets(vec![target(1, address)]);
    let disk = SimDisk::new(2);
    let store = store(&disk);
    two.peers.fetch_snapshot(1.into(), one.node_id(), info.ticket(), store.receive(20).unwrap());
    two.fetched(info.ticket()).adopt(identity(2), &info.ticket()).unwrap();
    let file = Path::new(DIR).join("0000000000000014.snap");
    assert_eq!(disk.contents(&file).unwrap().len() as u64, info.file_bytes);
    // No attempt restarted from the beginning: all offsets differ.
    let text = log.text();
    let starts: Vec<_> = text.lines().filter(|line| line.contains("sending a snapshot server=2")).collect();
    assert!(starts.len() >= 10, "{text}");
    let offset = |line: &str| line.rsplit_once("offset=").unwrap().1.parse::<u64>().unwrap();
    assert!(starts.iter().map(|line| offset(line)).is_sorted(), "{starts:?}");
    assert!(offset(starts.last().unwrap()) > 5 << 20);
    let told = "snapshot download interrupted, resuming: the connection ended in the middle of a frame";
    assert_eq!(log.count(told), 1, "{}", log.text());
}

#[test]
fn bytes_changed_on_their_way_are_fetched_again() {
    let log = Log::start();
    let (one, info) = sender(1 << 20);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = listener.local_addr().unwrap();
    let server = one.address();
    std::thread::spawn(move || {
        for (n, client) in listener.incoming().enumerate() {
            let (Ok(client), Ok(there)) = (client, TcpStream::connect(server)) else { return };
            let (mut from_client, mut to_client) = (client.try_clone().unwrap(), client);
            let (mut from_there, mut to_there) = (there.try_clone().unwrap(), there);
            std::thread::spawn(move || drop(std::io::copy(&mut from_client, &mut to_there)));
            std::thread::spawn(move || {
                // Flip one bit after the handshake on every second connection.
                let _ = std::io::copy(&mut (&mut from_there).take(300_000), &mut to_client);
                let mut byte = [0];
                if from_there.read_exact(&mut byte).is_ok() {
                    byte[0] ^= (n as u8) & 1;
                    let _ = to_client.write_all(&byte);
                }
                let _ = std::io::copy(&mut from_there, &mut to_client);
                let _ = to_client.shutdown(std::net::Shutdown::Both);
            });
        }
    });
    let mut two = receiver(&one);
    two.peers.set_targets(vec![target(1, address)]);
    let store = store(&SimDisk::new(2));
    for _ in 0..4 {
        two.peers.fetch_snapshot(1.into(), one.node_id(), info.ticket(), store.receive(20).unwrap());
        two.fetched(info.ticket()).adopt(identity(2), &info.ticket()).unwrap();
    }
    assert_eq!(log.count("data was corrupted in transit: a frame of"), 1, "{}", log.text());
}

#[test]
fn attempts_that_bring_nothing_are_given_up() {
    let (one, info) = sender(1 << 20);
    let address = proxy(one.address(), || 250);
    let mut two = receiver(&one);
    two.peers.set_targets(vec![target(1, address)]);
    let disk = SimDisk::new(2);
    let store = store(&disk);
    two.peers.fetch_snapshot(1.into(), one.node_id(), info.ticket(), store.receive(20).unwrap());
    let error = two.fetch_failed(info.ticket());
    assert_eq!(
        error.to_string(),
        "failed after 10 attempts without progress; last error: the connection ended in the middle of a \
         frame"
    );
    wait_empty(&disk);
}

/// Waits until the partial file is removed.
fn wait_empty(disk: &SimDisk) {
    while !disk.list(Path::new(DIR)).unwrap().is_empty() {
        std::thread::yield_now();
    }
}

#[test]
fn failed_fetches_report_their_cause() {
    let (one, info) = sender(10);
    let mut two = receiver(&one);
    two.peers.set_targets(vec![one.target()]);
    let disk = SimDisk::new(2);
    let store = store(&disk);
    let fetch = |server_id: u8, node_id, ticket| {
        two.peers.fetch_snapshot(server_id.into(), node_id, ticket, store.receive(20).unwrap());
        match two.events.iter().find_map(|event| match event {
            PeerEvent::SnapshotFailed { error, .. } => Some(Some(error)),
            PeerEvent::SnapshotFetched { .. } => Some(None),
            _ => None,
        }) {
            Some(Some(error)) => error,
            other => panic!("{other:?}"),
        }
    };
    let ticket = info.ticket();
    assert!(matches!(fetch(3, 0xd3, ticket), FetchError::NoTarget(_)));
    assert!(matches!(fetch(1, 0xaa, ticket), FetchError::OtherNode { found: 0xd1 }));
    let other = SnapshotTicket { index: 21, ..ticket };
    assert!(matches!(fetch(1, 0xd1, other), FetchError::Missing));
    // The receiver's disk fails.
    let incoming = store.receive(20).unwrap();
    disk.fail_from(0, Fault::Enospc);
    two.peers.fetch_snapshot(1.into(), 0xd1, ticket, incoming);
    let error = two.fetch_failed(ticket);
    assert!(matches!(&error, FetchError::Disk(error) if error.obstacle().is_space()), "{error}");
    disk.clear_faults();
    wait_empty(&disk);
    two.peers.fetch_snapshot(1.into(), 0xd1, ticket, store.receive(20).unwrap());
    two.fetched(ticket).adopt(identity(2), &ticket).unwrap();
}

#[test]
fn a_new_fetch_cancels_the_one_in_progress() {
    let (one, info) = sender(8 << 20);
    // The first fetch stalls.
    let silent = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let mut two = receiver(&one);
    let disk = SimDisk::new(2);
    let store = store(&disk);
    two.peers.set_targets(vec![target(1, silent.local_addr().unwrap())]);
    two.peers.fetch_snapshot(1.into(), one.node_id(), info.ticket(), store.receive(20).unwrap());
    two.peers.set_targets(vec![one.target()]);
    two.peers.fetch_snapshot(1.into(), one.node_id(), info.ticket(), store.receive(20).unwrap());
    two.fetched(info.ticket()).adopt(identity(2), &info.ticket()).unwrap();
    while disk.list(Path::new(DIR)).unwrap() != ["0000000000000014.snap"] {
        std::thread::yield_now();
    }
}

#[test]
fn a_slow_rate_still_moves() {
    let store_of_one = store(&SimDisk::new(1));
    let info = snapshot(&store_of_one, 100 << 10);
    let settings =
        PeerSettings { snapshot_bytes_per_second: NonZeroU64::new(1 << 20), ..PeerSettings::default() };
    let one = Server::with(settings, myself(1), PeerStatus::Member);
    one.peers.serve_snapshots(store_of_one);
    let mut two = receiver(&one);
    two.peers.set_targets(vec![one.target()]);
    let store = store(&SimDisk::new(2));
    two.peers.fetch_snapshot(1.into(), one.node_id(), info.ticket(), store.receive(20).unwrap());
    two.fetched(info.ticket()).adopt(identity(2), &info.ticket()).unwrap();
}

#[test]
fn an_authenticated_snapshot_arrives_in_one_attempt_at_the_configured_rate() {
    let (log, store_of_one) = (Log::start(), store(&SimDisk::new(1)));
    let info = snapshot(&store_of_one, 9 << 10);
    // Three chunks of 4 KiB, each of which takes a tenth of a second.
    let settings = PeerSettings { snapshot_bytes_per_second: NonZeroU64::new(40 << 10), ..with_a_secret() };
    let [one, mut two] = [1, 2].map(|id| Server::with(settings.clone(), myself(id), PeerStatus::Member));
    one.peers.serve_snapshots(store_of_one);
    one.peers.set_targets(vec![two.target()]);
    two.peers.set_targets(vec![one.target()]);
    let (store, since) = (store(&SimDisk::new(2)), Instant::now());
    two.peers.fetch_snapshot(1.into(), one.node_id(), info.ticket(), store.receive(20).unwrap());
    two.fetched(info.ticket()).adopt(identity(2), &info.ticket()).unwrap();
    assert!(since.elapsed() >= Duration::from_millis(150));
    log.wait("snapshot sent");
    let sent = one.peers.snapshots_sent().load(std::sync::atomic::Ordering::Relaxed);
    // A stall can cause another attempt, but none that is shorter than the shortest timeout.
    let has_stalled = since.elapsed() >= settings.connect_timeout;
    assert!((log.count("sending a snapshot"), sent) == (1, 1) || (has_stalled && sent > 0), "{}", log.text());
}

#[test]
fn a_snapshot_arrives_from_a_server_that_only_dials() {
    let ((one, info), mut two, port) = (sender(1 << 20), Server::new(2), super::offers::ClosedPort::new());
    port.hide(&one, &two);
    two.wait_up(1);
    let store = store(&SimDisk::new(2));
    two.peers.fetch_snapshot(1.into(), one.node_id(), info.ticket(), store.receive(20).unwrap());
    two.fetched(info.ticket()).adopt(identity(2), &info.ticket()).unwrap();
}
