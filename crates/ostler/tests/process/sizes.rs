//! Resizes an ensemble from 1 to 3, 5 and 3 servers under load, without losing a write, session or watch.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ostler_client::connection::{Client, ConnectError, ConnectOptions, Error, Event, Session};
use ostler_types::{CreateMode, EventType, Zxid, open_acl};
use ostler_wire::SetWatches;
use tokio::sync::mpsc::UnboundedReceiver;

use crate::content::dump;
use crate::ensemble::Ensemble;
use crate::server::{WAIT_TIMEOUT, block_on, wait_for};

const FLAG: &str = "/flag";

/// Connects to the first of `addresses` that accepts. A resumed session must not have expired.
async fn connect(
    addresses: &[SocketAddr],
    resume: Option<(Session, Zxid)>,
) -> (Client, UnboundedReceiver<Event>) {
    let mut options = ConnectOptions::default();
    let known = resume.as_ref().map(|(session, _)| session.id);
    if let Some((session, seen)) = resume {
        options.resume = Some(session);
        options.last_zxid_seen = Some(seen);
    }
    let started = Instant::now();
    for address in addresses.iter().cycle() {
        match Client::connect(address, &options).await {
            Ok((client, events)) => {
                assert!(known.is_none_or(|id| id == client.session().id), "another session");
                return (client, events);
            }
            Err(ConnectError::Io(_) | ConnectError::Refused | ConnectError::TimedOut(_)) => {}
            Err(error) => panic!("{error}"),
        }
        assert!(started.elapsed() < WAIT_TIMEOUT, "none of {addresses:?} accepts a connection");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    unreachable!("there are addresses");
}

/// A client with an ephemeral znode, that waits for the flag.
struct Witness {
    path: String,
    client: Client,
    events: UnboundedReceiver<Event>,
}

impl Witness {
    async fn new(address: SocketAddr, path: &str) -> Witness {
        let (client, events) = connect(&[address], None).await;
        client.create(path, b"", &open_acl(), CreateMode::Ephemeral).await.unwrap();
        assert_eq!(client.exists(FLAG, true).await.unwrap(), None);
        Witness { path: path.to_owned(), client, events }
    }

    /// Reconnects after its server was removed.
    async fn moves_to(&mut self, address: SocketAddr) {
        self.client.ended().await;
        let seen = self.client.last_zxid_seen();
        let (client, events) = connect(&[address], Some((self.client.session().clone(), seen))).await;
        client
            .set_watches(SetWatches {
                relative_zxid: seen,
                exist: vec![FLAG.into()],
                ..SetWatches::default()
            })
            .await
            .unwrap();
        (self.client, self.events) = (client, events);
    }

    /// Asserts that the ephemeral still exists and that the watch on the flag fired exactly once.
    async fn has_lost_nothing(&mut self) {
        self.client.sync("/").await.unwrap();
        let stat = self.client.exists(&self.path, false).await.unwrap().expect("the ephemeral is there");
        assert_eq!(stat.ephemeral_owner, self.client.session().id);
        let event = self.events.try_recv().expect("the event");
        assert_eq!((event.kind, event.path.as_str()), (EventType::NodeCreated, FLAG));
        assert!(self.events.try_recv().is_err(), "one event");
    }
}

/// Writes continuously in one session, failing over between servers as needed.
struct Writer {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    thread: std::thread::JoinHandle<()>,
}

const COUNTER: &str = "/counter";

impl Writer {
    fn start(addresses: Vec<SocketAddr>) -> Writer {
        let (stop, acknowledged) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let thread = std::thread::spawn({
            let (stop, acknowledged) = (stop.clone(), acknowledged.clone());
            move || block_on(write(&addresses, &stop, &acknowledged))
        });
        Writer { stop, acknowledged, thread }
    }

    fn wait_for_progress(&self) {
        let before = self.acknowledged.load(Ordering::Relaxed);
        wait_for("more writes", || {
            self.thread.is_finished() || self.acknowledged.load(Ordering::Relaxed) > before + 1
        });
    }

    /// Stops the writer and returns the number of acknowledged writes.
    fn end(self) -> u64 {
        self.wait_for_progress();
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().unwrap();
        self.acknowledged.load(Ordering::Relaxed)
    }
}

/// Each write expects the version that the previous one produced, so a lost or duplicated write fails the next.
async fn write(addresses: &[SocketAddr], stop: &AtomicBool, acknowledged: &AtomicU64) {
    let (mut client, _) = connect(addresses, None).await;
    client.create(COUNTER, b"", &open_acl(), CreateMode::Ephemeral).await.unwrap();
    while !stop.load(Ordering::Relaxed) {
        let n = acknowledged.load(Ordering::Relaxed);
        match client.set_data(COUNTER, &n.to_le_bytes(), n as i32).await {
            Ok(stat) => assert_eq!(stat.version as u64, n + 1),
            Err(Error::OutcomeUnknown(_) | Error::NotSent(_)) => {
                let resume = Some((client.session().clone(), client.last_zxid_seen()));
                (client, _) = connect(addresses, resume).await;
                client.sync(COUNTER).await.unwrap();
                let stat = client.exists(COUNTER, false).await.unwrap().expect("its own ephemeral");
                match stat.version as u64 {
                    version if version == n => continue,
                    version => assert_eq!(version, n + 1, "the one in doubt, or none"),
                }
            }
            Err(error) => panic!("{error}"),
        }
        acknowledged.store(n + 1, Ordering::Relaxed);
    }
    // Leave the session open: the test checks its znode at the end.
    client.disconnect().await;
}

#[test]
fn one_server_becomes_three_then_five_then_three_without_the_leader() {
    block_on(async {
        let mut ensemble = Ensemble::new(5);
        ensemble.configure(1, &[(1, "participant")], "");
        ensemble.start(1);
        ensemble.wait_for_mode(1, &["standalone"]);
        let addresses: Vec<_> = (1..=5).map(|id| ensemble.address(id)).collect();
        let mut witnesses = vec![(1, Witness::new(ensemble.address(1), "/witness-1").await)];
        let writer = Writer::start(addresses);
        writer.wait_for_progress();

        for id in [2, 3] {
            ensemble.configure(id, &[(1, "participant"), (id, "participant")], "");
            ensemble.start_to_join(id);
            ensemble.add(1, id, "participant").unwrap();
            writer.wait_for_progress();
        }
        ensemble.wait_for_mode(3, &["leader", "follower"]);
        witnesses.push((3, Witness::new(ensemble.address(3), "/witness-3").await));

        for id in [4, 5] {
            let lines = [(1, "participant"), (2, "participant"), (3, "participant"), (id, "participant")];
            ensemble.configure(id, &lines, "");
            ensemble.start_to_join(id);
        }
        let both = [ensemble.member(4, "participant"), ensemble.member(5, "participant")];
        let members = ensemble.reconfig(1, &["--add", &both[0], "--add", &both[1]]).unwrap();
        assert_eq!(members, [1, 2, 3, 4, 5]);
        writer.wait_for_progress();
        ensemble.wait_for_mode(5, &["leader", "follower"]);
        witnesses.push((5, Witness::new(ensemble.address(5), "/witness-5").await));

        let leader = ensemble.leader(&members);
        let other = if leader == 5 { 4 } else { 5 };
        let stay: Vec<u8> = members.into_iter().filter(|&id| id != leader && id != other).collect();
        assert_eq!(ensemble.reconfig(stay[0], &["--remove", &format!("{leader},{other}")]).unwrap(), stay);
        writer.wait_for_progress();
        for removed in [leader, other] {
            ensemble.wait_for_log(removed, "been removed from the ensemble");
        }
        for (server, witness) in &mut witnesses {
            if !stay.contains(server) {
                witness.moves_to(ensemble.address(stay[1])).await;
            }
        }
        wait_for("100 writes", || {
            writer.thread.is_finished() || writer.acknowledged.load(Ordering::Relaxed) > 100
        });
        let acknowledged = writer.end();
        assert!(acknowledged > 100, "only {acknowledged} writes were acknowledged");
        let mut clients = Vec::new();
        for &id in &stay {
            clients.push(ensemble.client(id).await);
        }
        clients[0].create(FLAG, b"", &open_acl(), CreateMode::Persistent).await.unwrap();
        for (_, witness) in &mut witnesses {
            witness.has_lost_nothing().await;
        }
        let mut trees = Vec::new();
        for client in &clients {
            client.sync("/").await.unwrap();
            trees.push(dump(client).await);
        }
        let (data, stat) = &trees[0][COUNTER];
        assert_eq!(stat.version as u64, acknowledged);
        assert_eq!(data.as_deref(), Some((acknowledged - 1).to_le_bytes().as_slice()));
        assert!(trees[1] == trees[0] && trees[2] == trees[0], "{trees:#?}");
    });
}
