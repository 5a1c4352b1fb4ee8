//! Runs the clients on a dedicated thread and checks their histories after each round.

use std::cell::{Cell, RefCell};
use std::fs;
use std::future::Future;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use ostler_client::connection::subtree;
use ostler_types::{CreateMode, ErrorCode, open_acl};
use serde::Serialize;

use crate::args::Workload;
use crate::client::{Error, Kind};
use crate::ensemble::RECOVERY_TIMEOUT;
use crate::session::{Counts, RoundContext, Session};
use crate::timeline::Timeline;
use crate::trees::{self, Tree};
use crate::workload::{CheckResult, lock, membership, queue, register, set, watch};
use crate::{Failure, Result};

/// Parent znode of all workloads.
const ROOT: &str = "/faults";

/// The workloads, and the servers' addresses.
#[derive(Clone, Debug)]
pub struct Load {
    pub addresses: Vec<SocketAddr>,
    /// The address of `ostler proxy`, if the workloads connect through it.
    pub proxy: Option<SocketAddr>,
    pub workloads: Vec<Workload>,
    /// Number of clients per workload.
    pub clients: u32,
    pub session_timeout: Duration,
    pub seed: u64,
    /// The client implementations, alternating by round.
    pub through: Vec<Kind>,
    pub timeline: Timeline,
    /// Directory for the histories of failed rounds.
    pub dir: PathBuf,
}

/// Counts and violations of a round.
#[derive(Debug, Default)]
pub struct Round {
    pub counts: Counts,
    pub violations: Vec<String>,
    /// Number of observations checked, by workload.
    pub checked: Vec<(Workload, u64)>,
    pub undecided: u64,
    pub znodes: u64,
}

/// Progress of a round, sent by the client thread.
#[derive(Debug)]
pub enum RoundProgress {
    /// The clients have started.
    Begun,
    CheckResult(Box<Result<Round>>),
}

/// Histories of a round.
#[derive(Default)]
struct Histories {
    register: register::History,
    set: set::History,
    queue: queue::History,
    lock: lock::History,
    membership: RefCell<membership::History>,
    watch: watch::History,
}

type Task<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

impl Load {
    /// Runs a round on a new thread until `over` is set, then checks it. Faults must be healed before `over` is set.
    pub fn begin(&self, number: u64, over: Arc<AtomicBool>) -> mpsc::Receiver<RoundProgress> {
        let (news, receiver) = mpsc::channel();
        let load = self.clone();
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let judged = match runtime {
                Ok(runtime) => runtime.block_on(load.round(number, over, &news)),
                Err(error) => Err(Failure::Run(format!("no runtime for clients: {error}"))),
            };
            // The receiver is gone only if the run was aborted.
            let _ = news.send(RoundProgress::CheckResult(Box::new(judged)));
        });
        receiver
    }

    /// The client implementation of a round.
    pub fn client(&self, round: u64) -> Kind {
        self.through[round as usize % self.through.len()]
    }

    async fn round(
        &self,
        number: u64,
        over: Arc<AtomicBool>,
        news: &mpsc::Sender<RoundProgress>,
    ) -> Result<Round> {
        let root = format!("{ROOT}/{number}");
        self.prepare(&root).await?;
        let world = RoundContext {
            addresses: self.proxy.map_or_else(|| self.addresses.clone(), |proxy| vec![proxy]),
            client: self.client(number),
            timeline: self.timeline.clone(),
            session_timeout: self.session_timeout,
            over,
            violations: RefCell::default(),
            counts: Cell::default(),
        };
        let histories = Histories::default();
        let roots: Vec<(Workload, String)> =
            self.workloads.iter().map(|&workload| (workload, format!("{root}/{workload}"))).collect();
        let noise = format!("{root}/noise");
        let mut tasks = self.tasks(number, &world, &roots, &histories);
        let rng = fastrand::Rng::with_seed(self.seed ^ number << 32);
        tasks.push(Box::pin(write_background_load(Session::new(&world, rng), &noise)));
        let _ = news.send(RoundProgress::Begun);
        // The histories so far are checked even on failure.
        let finished = finish(&world, tasks).await;
        let tree = trees::compare(&self.addresses, "/").await?;
        let mut round = Round { counts: world.counts.get(), ..Round::default() };
        round.violations = world.violations.take();
        if let Err(failure) = finished {
            self.timeline.record(format!("BROKEN: {failure}"));
            round.violations.push(failure.to_string());
        }
        round.znodes = tree.len() as u64;
        for (workload, root) in &roots {
            let judged = histories.check_history(*workload, &tree, root);
            for violation in &judged.violations {
                self.timeline.record(format!("BROKEN: {violation}"));
            }
            round.checked.push((*workload, judged.checked));
            round.undecided += judged.undecided;
            round.violations.extend(judged.violations);
        }
        if !round.violations.is_empty() {
            self.keep(number, &histories, &tree);
        }
        if round.violations.is_empty() {
            self.clean_up(&root).await?;
        }
        Ok(round)
    }

    fn tasks<'a>(
        &self,
        round: u64,
        world: &'a RoundContext,
        roots: &'a [(Workload, String)],
        histories: &'a Histories,
    ) -> Vec<Task<'a>> {
        let mut rng = fastrand::Rng::with_seed(self.seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ round);
        let mut tasks: Vec<Task<'a>> = Vec::new();
        for (workload, root) in roots {
            for worker in 0..self.clients {
                let session = Session::new(world, rng.fork());
                let task: Task<'a> = match workload {
                    Workload::Register => {
                        Box::pin(register::work(session, root, worker, &histories.register))
                    }
                    Workload::Set => Box::pin(set::work(session, root, worker, &histories.set)),
                    Workload::Queue => Box::pin(queue::work(session, root, worker, &histories.queue)),
                    Workload::Lock => Box::pin(lock::work(session, root, worker, &histories.lock)),
                    Workload::Watch => Box::pin(watch::work(session, root, worker, &histories.watch)),
                    Workload::Membership => {
                        let watcher = Session::new(world, rng.fork());
                        tasks.push(Box::pin(membership::look(watcher, root, &histories.membership)));
                        Box::pin(membership::be_member(session, root, worker, &histories.membership))
                    }
                };
                tasks.push(task);
            }
        }
        tasks
    }

    /// Creates the parents of the clients' znodes.
    async fn prepare(&self, root: &str) -> Result<()> {
        let client = trees::connect(self.addresses[0]).await?;
        let create = async |path: &str| match client
            .create(path, b"", &open_acl(), CreateMode::Persistent)
            .await
        {
            Ok(_) => Ok(()),
            Err(error) if path == ROOT && error.code() == Some(ErrorCode::NodeExists) => Ok(()),
            Err(error) => Err(Failure::Broken(format!("cannot create {path} with no fault active: {error}"))),
        };
        create(ROOT).await?;
        create(root).await?;
        for workload in &self.workloads {
            let home = format!("{root}/{workload}");
            create(&home).await?;
            if *workload == Workload::Lock {
                create(&lock::resource(&home)).await?;
            }
        }
        create(&format!("{root}/noise")).await?;
        // Every server must have these znodes before the clients begin.
        for &address in &self.addresses {
            let client = trees::connect(address).await?;
            let convert_error = |error| Failure::Broken(format!("{address} with no fault active: {error}"));
            client.sync("/").await.map_err(convert_error)?;
            client.close().await.map_err(convert_error)?;
        }
        client.close().await.map_err(|error| Failure::Broken(format!("cannot close a session: {error}")))
    }

    async fn clean_up(&self, root: &str) -> Result<()> {
        let client = trees::connect(self.addresses[0]).await?;
        let removed = subtree::remove(&client, root).await;
        removed.map_err(|error| Failure::Broken(format!("cannot clean up with no fault active: {error}")))?;
        client.close().await.map_err(|error| Failure::Broken(format!("cannot close a session: {error}")))
    }

    /// Saves the histories of a round that violated a guarantee.
    fn keep(&self, number: u64, histories: &Histories, tree: &Tree) {
        let file = |name: &str| self.dir.join(format!("round-{number}-{name}.jsonl"));
        let keep = |name: &str, lines: String| {
            if let Err(error) = fs::write(file(name), lines) {
                self.timeline.record(format!("cannot write {}: {error}", file(name).display()));
            }
        };
        keep("register", lines(&histories.register.borrow()));
        keep("set", lines(&histories.set.borrow()));
        keep("queue", lines(&histories.queue.borrow()));
        keep("lock", lines(&histories.lock.borrow()));
        let membership = histories.membership.borrow();
        keep("membership", lines(&membership.members) + &lines(&membership.looks));
        let watch = histories.watch.borrow();
        let entries = watch.iter().flat_map(|(worker, log)| log.iter().map(move |entry| (worker, entry)));
        keep("watch", lines(&entries.collect::<Vec<_>>()));
        let shown = tree.iter().map(|(path, (data, stat))| {
            let data = data.as_deref().map(String::from_utf8_lossy);
            (path, data, stat.version, stat.mzxid.to_string(), stat.ephemeral_owner.to_string())
        });
        keep("tree", lines(&shown.collect::<Vec<_>>()));
    }
}

impl Histories {
    fn check_history(&self, workload: Workload, tree: &Tree, root: &str) -> CheckResult {
        match workload {
            Workload::Register => register::check_history(&self.register.borrow(), tree, root),
            Workload::Set => set::check_history(&self.set.borrow(), tree, root),
            Workload::Queue => queue::check_history(&self.queue.borrow(), tree, root),
            Workload::Lock => lock::check_history(&self.lock.borrow(), tree, root),
            Workload::Membership => membership::check_history(&self.membership.borrow(), tree, root),
            Workload::Watch => watch::check_history(&self.watch.borrow()),
        }
    }
}

/// Runs all clients to completion. They must finish once the round is over.
async fn finish(world: &RoundContext, tasks: Vec<Task<'_>>) -> Result<()> {
    let count = tasks.len();
    let done = Cell::new(0);
    let counted = tasks.into_iter().map(|task| async {
        task.await;
        done.set(done.get() + 1);
    });
    let all = join_all(counted.map(|task| Box::pin(task) as Task<'_>).collect());
    let too_long = async {
        while !world.is_over() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let over = Instant::now();
        while over.elapsed() < RECOVERY_TIMEOUT {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        () = all => Ok(()),
        () = too_long => Err(Failure::Broken(format!(
            "{RECOVERY_TIMEOUT:?} after healing all faults, {} of {count} clients have no reply or no session",
            count - done.get()
        ))),
    }
}

/// Waits for all tasks. There are only a few dozen, so every wake-up polls all of them.
async fn join_all(tasks: Vec<Task<'_>>) {
    let mut waiting: Vec<Task<'_>> = tasks;
    std::future::poll_fn(move |context| {
        waiting.retain_mut(|task| task.as_mut().poll(context).is_pending());
        if waiting.is_empty() { std::task::Poll::Ready(()) } else { std::task::Poll::Pending }
    })
    .await;
}

/// Writes large values in the background to fill logs and snapshots.
async fn write_background_load(mut session: Session<'_>, root: &str) {
    while !session.world.is_over() {
        let path = format!("{root}/{}", session.rng.u8(..40));
        let data = vec![session.rng.u8(..); session.rng.usize(..4_000)];
        // The outcome does not matter, but all servers must have the same data in the end.
        let _ = session
            .call(async |client| match client.set_data(&path, &data, -1).await {
                Err(Error::Refused(ErrorCode::NoNode)) => {
                    client.create(&path, &data, CreateMode::Persistent).await.map(|_| ())
                }
                result => result.map(|_| ()),
            })
            .await;
        session.rest(0..8).await;
    }
    session.close().await;
}

/// Serializes `all` as JSON lines.
fn lines<T: Serialize>(all: &[T]) -> String {
    all.iter().map(|one| serde_json::to_string(one).unwrap_or_default() + "\n").collect()
}
