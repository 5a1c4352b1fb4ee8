//! `ostler bench failover`: measures the client impact of killing, pausing and restarting ensemble members.
//!
//! Works with any ZooKeeper-compatible ensemble. The same number of clients on each server write at a steady rate and
//! record their acknowledged writes. After each fault, once all servers have recovered, the data is read back from
//! every server: each acknowledged write must be present exactly once and in order, and all servers must agree.

mod args;
mod checker;
mod outcome;
mod pipeline;
mod servers;
mod writer;

use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tokio::sync::Semaphore;
use tokio::task::{JoinHandle, LocalSet, spawn_local};

pub use args::{Action, FailoverArgs, PidFile, ServerPid};

use super::{BenchError, Outcome, Result, report};
use checker::Checker;
use outcome::{Event, Failover, Observed};
use pipeline::Checked;
use servers::Servers;
use writer::{Plan, Writer};

/// Timeout for the servers to recover after a fault ends.
const RECOVERY_LIMIT: Duration = Duration::from_secs(120);
/// Fault-free time before and after each fault.
const BASELINE: Duration = Duration::from_millis(500);
/// Maximum number of concurrent handshakes. Apache ZooKeeper's listen backlog is 50.
const HANDSHAKES: usize = 32;

/// Runs all rounds and prints the results.
pub(super) fn run(args: &FailoverArgs) -> Result<Outcome> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let local = LocalSet::new();
    let report = runtime.map_err(BenchError::Poll)?.block_on(local.run_until(measure(args)))?;
    report::print(&report, args.json)?;
    Ok(Outcome::new(report.total.violations(), "guarantees were violated"))
}

async fn measure(args: &FailoverArgs) -> Result<Failover> {
    let servers = Servers::find(args)?;
    servers.all_serve(RECOVERY_LIMIT).await?;
    let checker = Checker::new(servers.addresses(), args.access.get(), &args.root);
    checker.prepare().await?;
    let plan = Rc::new(Plan {
        addresses: servers.addresses(),
        access: args.access.get(),
        root: args.root.clone(),
        interval: Duration::from_millis(args.interval_ms),
        outstanding: args.outstanding as usize,
        session_timeout: Duration::from_millis(args.session_timeout_ms.unsigned_abs().into()),
    });
    let mut writers = Vec::new();
    for number in 0..servers.len() * args.clients as usize {
        writers.push(Writer::new(plan.clone(), number, number % servers.len()));
    }
    let mut run = Run {
        args,
        plan,
        servers,
        checker,
        writers,
        random: fastrand::Rng::with_seed(args.seed),
        events: Vec::new(),
    };
    for round in 1..=args.rounds {
        run.round(round).await?;
    }
    let differing = run.checker.whole_trees_differ().await?;
    let lost_later = run.checker.count_missing_writes(&run.writers).await?;
    for writer in run.writers {
        writer.close().await;
    }
    if !args.keep {
        run.checker.clean_up().await?;
    }
    Ok(Failover::new(args, run.events, differing, lost_later))
}

struct Run<'a> {
    args: &'a FailoverArgs,
    plan: Rc<Plan>,
    servers: Servers,
    checker: Checker,
    /// Empty while the writers run as tasks.
    writers: Vec<Writer>,
    random: fastrand::Rng,
    events: Vec<Event>,
}

impl Run<'_> {
    async fn round(&mut self, round: u32) -> Result<()> {
        let every: Vec<Option<usize>> = match self.args.action {
            Action::KillLeader | Action::StopLeader => vec![Some(self.servers.leader(RECOVERY_LIMIT).await?)],
            Action::KillRandom => vec![Some(self.random.usize(..self.servers.len()))],
            Action::RestartEach => (0..self.servers.len()).map(Some).collect(),
            Action::KillAll => vec![None],
        };
        for victim in every {
            let event = self.event(round, victim).await?;
            eprintln!("{event}");
            self.events.push(event);
        }
        Ok(())
    }

    /// Injects one fault into `victim`, or into all servers if `None`, and checks the result.
    async fn event(&mut self, round: u32, victim: Option<usize>) -> Result<Event> {
        let leader = self.servers.leader(RECOVERY_LIMIT).await?;
        let number = self.events.len();
        let writers = self.writers.len();
        let pipelines = if self.args.check_order.is_some() { self.servers.len() } else { 0 };
        self.checker.create_parents(number, writers + pipelines).await?;
        let stop = Rc::new(Cell::new(false));
        let mut running: Vec<JoinHandle<Writer>> = Vec::new();
        self.connect_all_home().await?;
        for mut writer in self.writers.drain(..) {
            let stop = stop.clone();
            running.push(spawn_local(async move {
                writer.write(number, &stop).await;
                writer
            }));
        }
        let checking: Vec<_> = (0..pipelines)
            .map(|home| self.start_pipeline(home, Plan::home(&self.args.root, number, writers + home), &stop))
            .collect();
        tokio::time::sleep(BASELINE).await;
        let began = Instant::now();
        self.act(victim).await?;
        let recovered = self.servers.all_serve(RECOVERY_LIMIT).await;
        let recovered_after = began.elapsed();
        tokio::time::sleep(BASELINE).await;
        stop.set(true);
        for writer in running {
            self.writers.push(writer.await.expect("a writer neither panics nor is cancelled"));
        }
        // Report the observations even if the servers did not recover.
        let observed = Observed::of(&self.writers, victim, began);
        if let Err(error) = recovered {
            eprintln!("round {round}: {observed:?}");
            return Err(error);
        }
        let mut order = None;
        for pipeline in checking {
            let checked = pipeline.await.expect("a pipeline neither panics nor is cancelled")?;
            order.get_or_insert_with(Checked::default).add(&checked);
        }
        let verdict = self.checker.verdict(number, &self.writers).await?;
        Ok(Event {
            round,
            action: self.args.action,
            server: victim.map(|victim| self.servers.addresses()[victim].clone()),
            was_leader: victim.is_none_or(|victim| victim == leader),
            recovered_ms: recovered_after.as_secs_f64() * 1e3,
            observed,
            verdict,
            order,
        })
    }

    /// Starts a session of `--check-order` on the server `home`.
    fn start_pipeline(
        &mut self,
        home: usize,
        parent: String,
        stop: &Rc<Cell<bool>>,
    ) -> JoinHandle<Result<Checked>> {
        let (plan, stop) = (self.plan.clone(), stop.clone());
        let (depth, seed) = (self.args.check_order.unwrap_or(1) as usize, self.random.u64(..));
        spawn_local(async move { pipeline::check(&plan, home, parent, (depth, seed), |_| stop.get()).await })
    }

    /// Connects every client to its home server, with limited concurrency.
    async fn connect_all_home(&mut self) -> Result<()> {
        let places = Rc::new(Semaphore::new(HANDSHAKES));
        let on_their_way = self.writers.drain(..).map(|mut writer| {
            let places = places.clone();
            spawn_local(async move {
                let _place = places.acquire().await.expect("it is never closed");
                writer.connect_home().await.map(|()| writer)
            })
        });
        for writer in on_their_way.collect::<Vec<_>>() {
            self.writers.push(writer.await.expect("a writer neither panics nor is cancelled")?);
        }
        Ok(())
    }

    async fn act(&mut self, victim: Option<usize>) -> Result<()> {
        let servers = &mut self.servers;
        match (self.args.action, victim) {
            (Action::StopLeader, Some(victim)) => {
                servers.signal(victim, Signal::STOP)?;
                tokio::time::sleep(self.args.stop).await;
                servers.signal(victim, Signal::CONT)
            }
            (Action::RestartEach, Some(victim)) => {
                servers.signal(victim, Signal::TERM)?;
                servers.wait_for_exit(victim, RECOVERY_LIMIT).await
            }
            (_, Some(victim)) => {
                servers.signal(victim, Signal::KILL)?;
                servers.wait_for_exit(victim, RECOVERY_LIMIT).await
            }
            (_, None) => {
                for victim in 0..servers.len() {
                    servers.signal(victim, Signal::KILL)?;
                }
                for victim in 0..servers.len() {
                    servers.wait_for_exit(victim, RECOVERY_LIMIT).await?;
                }
                Ok(())
            }
        }
    }
}
