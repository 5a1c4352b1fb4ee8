//! The clients of a trial: a probe with small requests on each server, the bulk loads, and the holders of locks.

use std::cell::{Cell, RefCell};
use std::error::Error;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::{JoinSet, spawn_local};
use tokio::time::{sleep, timeout};
use zookeeper_client as zk;

use super::contest::Contest;
use super::contest::caller::Caller;
use super::load::{Kind, Load};
use super::moving_client::MovingClient;
use super::outcome::{Observations, Operation, Phases, Sample};
use super::plan::Plan;
use super::route::Endpoints;
use super::session::{Context, PERSISTENT, Session};
use crate::ensemble::RECOVERY_TIMEOUT;
use crate::server::POLL_INTERVAL;
use crate::workload::register::{Input, Output, Request};
use crate::{Failure, Result};

pub const REGISTERS: &str = "/registers";
const LOCK: &str = "/lock";
/// The pause between the requests of a probe, in milliseconds. It varies, so that the probes do not fall into step.
const REST_MS: std::ops::Range<u64> = 10..50;
/// Probes move to a new register after this many seconds, so that unknown outcomes do not accumulate in one history.
const REGISTER_SECONDS: u64 = 10;
/// Session timeouts after the fault phase within which the lock must be free.
const LOCK_PATIENCE: u32 = 3;
/// Bulk loads start this long after the conditions, so that their first request meets them.
const BULK_DELAY: Duration = Duration::from_millis(300);

/// Connects all clients, announces the phases, and runs until each probe has written again after the fault phase.
/// `first_host` has the endpoints at which the moving client starts, if the plan has one.
pub async fn run(
    plan: &Plan,
    context: Context,
    first_host: Option<Endpoints>,
    callers: Vec<Caller>,
    announce: impl FnOnce(Phases),
) -> Result<Observations> {
    let context = Rc::new(context);
    let sessions = timeout(RECOVERY_TIMEOUT, Sessions::open(plan, &context, first_host, callers))
        .await
        .unwrap_or_else(|late| Err(late.into()));
    let sessions = sessions.map_err(|error| Failure::Run(format!("cannot set up the clients: {error}")))?;
    let phases = Phases::after(context.timeline.elapsed(), plan);
    announce(phases);
    let mut contest = sessions.contest;
    if let Some(contest) = &mut contest {
        contest.begin(phases, plan.late_resume);
    }

    let clients = Rc::new(Clients {
        context,
        phases,
        seen: RefCell::default(),
        awaits_lock: Cell::new(false),
        numbers: Cell::new(0),
    });
    let mut tasks = JoinSet::new();
    for (index, session) in sessions.probes.into_iter().enumerate() {
        tasks.spawn_local(clients.clone().probe(index, session));
    }
    for (index, session) in sessions.bulk {
        tasks.spawn_local(clients.clone().bulk(index, plan.loads[index].clone(), session));
    }
    let moving = sessions.moving.map(|client| spawn_local(client.run(phases)));
    let finish = async {
        if let Some(holder) = sessions.holder {
            clients.die(holder).await?;
        }
        if let Some(moving) = moving {
            let violations = moving.await.map_err(|error| Failure::Run(error.to_string()))??;
            clients.seen.borrow_mut().violations.extend(violations);
        }
        if let Some(contest) = &contest {
            contest.wait_for_recovery().await;
        }
        // The tasks return their sessions, which stay open until all have finished.
        tasks.join_all().await;
        Ok(())
    };
    let limit = plan.length + plan.timeout * LOCK_PATIENCE + RECOVERY_TIMEOUT;
    let finished: Option<Result<()>> = timeout(limit, finish).await.ok();
    let mut seen = clients.seen.take();
    if finished.transpose()?.is_none() {
        seen.violations.push("clients were not served after all faults were healed".into());
    }
    if clients.awaits_lock.get() {
        seen.violations.push("the dead client's lock was never freed".into());
    }
    if let Some(contest) = contest {
        let (summary, violations) = contest.check()?;
        seen.contest = Some(summary);
        seen.violations.extend(violations);
    }
    seen.incidents = clients.context.incidents.take();
    seen.finished = clients.now();
    Ok(seen)
}

#[derive(Default)]
struct Sessions {
    probes: Vec<Session>,
    /// Each with the index of its load.
    bulk: Vec<(usize, Session)>,
    holder: Option<Session>,
    moving: Option<MovingClient>,
    contest: Option<Contest>,
}

impl Sessions {
    async fn open(
        plan: &Plan,
        context: &Rc<Context>,
        first_host: Option<Endpoints>,
        callers: Vec<Caller>,
    ) -> std::result::Result<Sessions, Box<dyn Error>> {
        let mut sessions = Sessions::default();
        let last = usize::from(plan.servers) - 1;
        for index in 0..=last {
            sessions.probes.push(Session::open(context, index).await?);
        }
        let client = sessions.probes[0].client().await;
        client.create(REGISTERS, &[], &PERSISTENT).await?;
        for (index, load) in plan.loads.iter().enumerate() {
            let (clients, size) =
                if let Kind::Readers { clients } = load.kind { (clients, load.size) } else { (1, 0) };
            client.create(&load_root(index), &incompressible(size), &PERSISTENT).await?;
            for endpoint in (if load.on_leader { 0 } else { last }..).take(clients as usize) {
                sessions.bulk.push((index, Session::open(context, endpoint).await?));
            }
        }
        if plan.dead_client {
            let holder = sessions.holder.insert(Session::open(context, last).await?).client().await;
            holder.create(LOCK, &[], &zk::CreateMode::Ephemeral.with_acls(zk::Acls::anyone_all())).await?;
        }
        if !callers.is_empty() {
            sessions.contest = Some(Contest::open(plan, callers, context, &client).await?);
        }
        if let Some(endpoints) = first_host {
            sessions.moving = Some(MovingClient::open(plan, context, &endpoints).await?);
        }
        Ok(sessions)
    }
}

struct Clients {
    context: Rc<Context>,
    phases: Phases,
    seen: RefCell<Observations>,
    awaits_lock: Cell<bool>,
    numbers: Cell<u32>,
}

impl Clients {
    fn now(&self) -> Duration {
        self.context.timeline.elapsed()
    }

    fn unique(&self) -> u32 {
        self.numbers.replace(self.numbers.get() + 1)
    }

    fn sample(&self, operation: Operation, client: usize, invoked: Duration, succeeded: bool) {
        self.seen.borrow_mut().samples.push(Sample {
            operation,
            client,
            invoked,
            returned: self.now(),
            succeeded,
        });
    }

    /// Sends a last request shortly before the fault phase, and drops the connection.
    async fn die(&self, mut holder: Session) -> Result<()> {
        sleep(self.phases.death().saturating_sub(self.now())).await;
        let lock = holder.client().await.get_data(LOCK).await;
        lock.map_err(|error| Failure::Run(format!("the lock holder failed in the calm phase: {error}")))?;
        self.awaits_lock.set(true);
        Ok(())
    }

    async fn probe(self: Rc<Self>, index: usize, mut session: Session) -> Session {
        let mut rng = fastrand::Rng::with_seed(index as u64);
        let (mut id, mut worker, mut created, mut version) = (None, 0, None, 0);
        for step in 0_u64.. {
            while self.phases.is_idle(self.now()) {
                sleep(POLL_INTERVAL).await;
            }
            let client = session.client().await;
            if id.replace(client.session_id()) != Some(client.session_id()) {
                // Reads are monotonic only within a session.
                worker = self.unique();
            }
            let invoked = self.now();
            let (key, value) = (invoked.as_secs() / REGISTER_SECONDS, self.unique().into());
            let (input, operation) = match step % 5 {
                _ if created != Some(key) => (Input::Create(value), Operation::Write),
                1 => (Input::Read, Operation::Sync),
                2 => (Input::Swap(version, value), Operation::Write),
                3 => (Input::PlainRead, Operation::Read),
                _ => (Input::Write(value), Operation::Write),
            };
            let reply = access_register(&client, key, input).await;
            let returned = reply.as_ref().ok().map(|&output| (self.context.timeline.now(), output));
            self.sample(operation, index, invoked, reply.is_ok());
            if reply.err().is_none_or(|error| session.note(error) && operation == Operation::Write) {
                let invoked = invoked.as_nanos() as u64;
                self.seen.borrow_mut().history.push(Request { worker, key, input, invoked, returned });
            }
            if let Some((_, output)) = returned {
                created = Some(key);
                if let Output::Written(latest) | Output::Value(_, latest) = output {
                    version = latest;
                }
                self.check_lock(&mut session).await;
                let patience = self.context.timeout * LOCK_PATIENCE * u32::from(self.awaits_lock.get());
                if operation == Operation::Write && invoked > self.phases.end + patience {
                    break;
                }
            }
            sleep(Duration::from_millis(rng.u64(REST_MS))).await;
        }
        session
    }

    async fn check_lock(&self, session: &mut Session) {
        if !self.awaits_lock.get() {
            return;
        }
        match session.client().await.check_stat(LOCK).await {
            Ok(None) if self.awaits_lock.replace(false) => {
                self.context.timeline.record("the dead client's lock is free");
                self.seen.borrow_mut().lock_free = Some(self.now());
            }
            Ok(_) => {}
            Err(error) => _ = session.note(error),
        }
    }

    async fn bulk(self: Rc<Self>, index: usize, load: Load, mut session: Session) -> Session {
        let mut next = self.phases.begin + BULK_DELAY;
        for number in 0..load.count.unwrap_or(u32::MAX) {
            if next >= self.phases.end {
                break;
            }
            sleep(next.saturating_sub(self.now())).await;
            let invoked = self.now();
            let reply = send_bulk(&session.client().await, &load, &load_root(index), number).await;
            self.sample(Operation::Bulk, index, invoked, reply.is_ok());
            match reply {
                Ok(bytes) => self.seen.borrow_mut().bulk_bytes += bytes,
                Err(error) => _ = session.note(error),
            }
            next = self.now() + load.rest;
        }
        session
    }
}

async fn access_register(
    client: &zk::Client,
    key: u64,
    input: Input,
) -> std::result::Result<Output, zk::Error> {
    let path = format!("{REGISTERS}/{key}");
    let data = |value: u64| value.to_string().into_bytes();
    let written = |stat: zk::Stat| Output::Written(stat.version);
    let reply = match input {
        Input::Create(value) => {
            client.create(&path, &data(value), &PERSISTENT).await.map(|(stat, _)| written(stat))
        }
        Input::Write(value) => client.set_data(&path, &data(value), None).await.map(written),
        Input::Swap(version, value) => client.set_data(&path, &data(value), Some(version)).await.map(written),
        Input::Read | Input::PlainRead => {
            if matches!(input, Input::Read) {
                client.sync(&path).await?;
            }
            // Data that is no number maps to a value that no client writes.
            let value = |data: &[u8]| String::from_utf8_lossy(data).parse().unwrap_or(u64::MAX);
            client.get_data(&path).await.map(|(data, stat)| Output::Value(value(&data), stat.version))
        }
    };
    match reply {
        Err(zk::Error::NoNode) => Ok(Output::NoNode),
        Err(zk::Error::NodeExists) => Ok(Output::NodeExists),
        Err(zk::Error::BadVersion) => Ok(Output::BadVersion),
        other => other,
    }
}

/// Returns the bytes written. Each value goes to a new znode, so that a snapshot is no smaller than the log.
async fn send_bulk(
    client: &zk::Client,
    load: &Load,
    root: &str,
    number: u32,
) -> std::result::Result<u64, zk::Error> {
    let znodes = match load.kind {
        Kind::Readers { .. } => client.get_data(root).await.map(|_| 0)?,
        Kind::Values => client
            .create(&format!("{root}/{number}"), &incompressible(load.size), &PERSISTENT)
            .await
            .map(|_| 1)?,
        Kind::Multis { creates } => {
            let mut multi = client.new_multi_writer();
            for part in 0..creates {
                multi.add_create(
                    &format!("{root}/{number}-{part}"),
                    &incompressible(load.size),
                    &PERSISTENT,
                )?;
            }
            multi.commit().await.map(|_| creates)?
        }
    };
    Ok(u64::from(znodes) * u64::from(load.size))
}

fn load_root(index: usize) -> String {
    format!("/load-{index}")
}

fn incompressible(size: u32) -> Vec<u8> {
    let mut data = vec![0; size as usize];
    fastrand::Rng::new().fill(&mut data);
    data
}
