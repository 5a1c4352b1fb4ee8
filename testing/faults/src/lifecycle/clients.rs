//! One client for each host, which creates znodes and competes for a lock. It never fails over, so that every server that
//! accepts writes gets some. The load is light, because many life cycles share a machine.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use ostler_types::{CreateMode, ErrorCode, Zxid};
use tokio::task::JoinSet;

use super::check::Check;
use super::ledger::SharedLedger;
use super::site::Site;
use crate::client::{Client, ConnectError, Error, Kind, Options, SessionCredentials};
use crate::timeline::Timeline;
use crate::workload::lock;
use crate::workload::round::block_on;
use crate::{Failure, Result};

pub const ROOT: &str = "/life";
/// A stopped server's client blocks the lock for this long.
const SESSION_TIMEOUT: Duration = Duration::from_secs(4);
/// The pause between the turns of a client, in milliseconds.
const REST_MS: Range<u64> = 100..300;

/// The znodes of an era.
pub struct Paths {
    pub set: String,
    pub lock: String,
}

impl Paths {
    pub fn of(era: u32) -> Paths {
        Paths { set: format!("{ROOT}/set-{era}"), lock: format!("{ROOT}/lock-{era}") }
    }
}

pub struct Clients {
    is_over: Arc<AtomicBool>,
    thread: JoinHandle<Result<()>>,
}

impl Clients {
    pub fn start(site: &Site) -> Clients {
        let is_over = Arc::new(AtomicBool::new(false));
        let workers = site.all_hosts().map(|host| Worker {
            host: host.server.id,
            address: host.server.address,
            ledger: site.ledger.clone(),
            timeline: site.timeline.clone(),
            is_over: is_over.clone(),
            session: None,
            era: 0,
            is_in_lab: false,
            marked: 0,
            turns: 0,
        });
        let workers: Vec<_> = workers.collect();
        let work = async move || {
            let mut tasks = JoinSet::new();
            workers.into_iter().for_each(|worker| _ = tasks.spawn_local(worker.run()));
            tasks.join_all().await;
            Ok(())
        };
        Clients { is_over, thread: std::thread::spawn(move || block_on(work())) }
    }

    /// Returns when every request is recorded.
    pub fn stop(self) -> Result<()> {
        self.is_over.store(true, Ordering::Relaxed);
        self.thread.join().map_err(|_| Failure::Run("the clients' thread panicked".into()))?
    }
}

struct Worker {
    host: u8,
    address: SocketAddr,
    ledger: SharedLedger,
    timeline: Timeline,
    is_over: Arc<AtomicBool>,
    session: Option<SessionCredentials>,
    era: u32,
    is_in_lab: bool,
    /// The last lab for which this client has marked its ensemble.
    marked: u32,
    turns: u64,
}

type Reply<T> = std::result::Result<T, Error>;

impl Worker {
    async fn run(mut self) {
        let mut connection = None;
        while !self.is_over.load(Ordering::Relaxed) {
            if connection.is_none() {
                connection = self.connect().await;
            }
            if let Some(client) = &connection
                && self.begin_turn()
                && self.turn(client).await.is_err()
            {
                client.disconnect().await;
                connection = None;
            }
            self.ledger.lock().busy.remove(&self.host);
            tokio::time::sleep(Duration::from_millis(fastrand::u64(REST_MS))).await;
        }
        if let Some(client) = connection {
            // If this fails, the session expires.
            let _ = client.close().await;
        }
    }

    fn begin_turn(&self) -> bool {
        let mut ledger = self.ledger.lock();
        !ledger.resting.contains(&self.host) && ledger.busy.insert(self.host)
    }

    async fn connect(&mut self) -> Option<Client> {
        let options = Options {
            kind: Kind::Own,
            addresses: &[self.address],
            session_timeout: SESSION_TIMEOUT,
            linearizable: false,
            resume: self.session.as_ref(),
            // Like a new process, the client accepts a server that has lost writes.
            last_zxid: Zxid::ZERO,
            detached: false,
            standing: &[],
        };
        let connected = Client::connect(&options).await;
        match &connected {
            Ok(client) => self.session = Some(client.resume()),
            Err(ConnectError::Expired) => self.session = None,
            Err(ConnectError::Unavailable) => {}
        }
        // A majority is stopped when an era ends, so a connection writes in one era.
        let ledger = self.ledger.lock();
        let (era, is_in_lab) = (ledger.era_of(self.host), ledger.lab_hosts.contains(&self.host));
        if era != self.era && (is_in_lab || self.is_in_lab) {
            // The other ensemble has its own clients.
            self.session = None;
        }
        (self.era, self.is_in_lab) = (era, is_in_lab);
        connected.ok()
    }

    async fn turn(&mut self, client: &Client) -> Reply<()> {
        self.turns += 1;
        self.check_marks(client).await?;
        let paths = Paths::of(self.era);
        let reply = match self.create(client, &paths).await {
            Ok(()) => self.use_lock(client, &paths).await,
            failed => failed,
        };
        if reply != Err(Error::Refused(ErrorCode::NoNode)) {
            return reply;
        }
        for path in [ROOT, &lock::resource(&paths.lock), &paths.lock, &paths.set] {
            match client.create(path, b"", CreateMode::Persistent).await {
                Ok(_) | Err(Error::Refused(ErrorCode::NodeExists)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn create(&self, client: &Client, paths: &Paths) -> Reply<()> {
        let (element, invoked) = (format!("{}-{}", self.host, self.turns), self.timeline.now());
        let value = vec![0; self.ledger.lock().value_size];
        let reply = client.create(&format!("{}/{element}", paths.set), &value, CreateMode::Persistent).await;
        if may_be_applied(&reply) {
            let returned = reply.is_ok().then(|| self.timeline.now());
            self.ledger.lock().record_create(self.era, self.host, element, invoked, returned);
        }
        reply?;
        let version = client.set_data(&paths.set, b"", -1).await?.version;
        self.ledger.lock().record_version(self.era, self.host, version);
        Ok(())
    }

    /// Each ensemble gets a znode after the lab's data was copied. The other must never have it.
    async fn check_marks(&mut self, client: &Client) -> Reply<()> {
        let lab = self.ledger.lock().labs;
        if lab == 0 {
            return Ok(());
        }
        let [own, other] = [self.is_in_lab, !self.is_in_lab]
            .map(|is_lab| format!("/{}-{lab}", if is_lab { "lab" } else { "production" }));
        if self.marked != lab {
            match client.create(&own, b"", CreateMode::Persistent).await {
                Ok(_) | Err(Error::Refused(ErrorCode::NodeExists)) => self.marked = lab,
                Err(error) => return Err(error),
            }
        }
        if client.exists(&other, false).await?.is_some() {
            let details =
                format!("host {} has {other}, which a client of the other ensemble created", self.host);
            self.ledger.lock().violation.get_or_insert(Check::Isolation.violation(details));
        }
        Ok(())
    }

    /// Takes one step of the recipe in [`lock`]: queues, waits, or writes as the holder and perhaps releases.
    async fn use_lock(&self, client: &Client, paths: &Paths) -> Reply<()> {
        let prefix = format!("{}.{}-", self.host, client.session());
        let (names, _) = client.get_children(&paths.lock, false).await?;
        if !names.iter().any(|name| name.starts_with(&prefix)) {
            let path = format!("{}/{prefix}", paths.lock);
            return client.create(&path, b"", CreateMode::EphemeralSequential).await.map(drop);
        }
        let first = names.iter().filter_map(|name| Some((lock::token(name)?, name))).min();
        let Some((token, name)) = first.filter(|(_, name)| name.starts_with(&prefix)) else { return Ok(()) };

        let (own, resource) = (format!("{}/{name}", paths.lock), lock::resource(&paths.lock));
        let value = format!("the client of server {} (token {token}, turn {})", self.host, self.turns);
        let invoked = self.timeline.now();
        let reply = client.set_data_if(&own, &resource, value.as_bytes()).await;
        if may_be_applied(&reply) {
            let returned = reply.as_ref().ok().map(|&version| (self.timeline.now(), version));
            self.ledger.lock().record_lock_write(self.era, lock::Write { token, value, invoked, returned });
        }
        reply?;
        if fastrand::bool() { client.delete(&own).await } else { Ok(()) }
    }
}

fn may_be_applied<T>(reply: &Reply<T>) -> bool {
    !matches!(reply, Err(Error::Refused(_) | Error::NotSent))
}
