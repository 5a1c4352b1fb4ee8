//! `ostler serve --beside-zookeeper`: the event loop around the protocol.

mod initial_state;
mod links;
mod local_host;
mod restart;
mod service;

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use ostler_config::{Loaded, Overrides, ServerConfig};
use ostler_platform::{clock, process};
use ostler_types::time::MonoTime;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use self::links::Links;
use self::local_host::LocalHost;
use crate::check;
use crate::context::Context;
use crate::control::{self, Request, Response};
use crate::error::{Error, Result, bail};
use crate::layout::{Layout, Lock};
use crate::machine::{Command, HostId, Machine, Phase, Record, State};

/// Interval between steps without an event, and that interval while ZooKeeper is exiting.
const IDLE_INTERVAL: Duration = Duration::from_millis(50);
const CUT_INTERVAL: Duration = Duration::from_millis(2);

enum Event {
    Heard(HostId, Record, MonoTime),
    Command { command: Command, round: u64, reply: Sender<Result<()>> },
    Stop,
}

struct Agent {
    context: Arc<Context>,
    links: Arc<Links>,
    machine: Machine,
    host: LocalHost,
}

/// Takes part in a migration until SIGTERM or SIGINT, and serves clients after a cut.
///
/// # Errors
/// The settings, the directory or the port cannot be used.
pub fn serve(loaded: Loaded, config_file: &Path, overrides: Overrides) -> Result<()> {
    let (sender, events) = channel();
    watch_signals(sender.clone())?;
    loaded.log_notes();
    let (layout, config) = (Layout::of(&loaded.config.data), loaded.config);
    if config.data.take_over_zookeeper {
        bail!("--beside-zookeeper cannot be combined with takeOverZooKeeper; remove that setting");
    }
    if config.tls.is_some() || config.auth.sasl.is_some() {
        ostler_server::forbid_core_dumps();
    }
    check::same_user(&layout)?;
    layout.create()?;
    let Some(lock) = layout.try_lock(Lock::Agent)? else {
        bail!("another Ostler server is using {}; stop it first", layout.data_dir.display());
    };
    if let Some(warning) = lock.warning(&layout.directory()) {
        tracing::warn!("{warning}");
    }
    let context = Context {
        config,
        config_file: config_file.to_owned(),
        overrides,
        layout,
        status: Default::default(),
    };
    Agent::start(Arc::new(context), sender)?.run(&events);
    tracing::info!("stopped");
    Ok(())
}

/// Checks that a server may start without `--beside-zookeeper`.
///
/// # Errors
/// A migration is in progress.
pub fn check_no_move_is_open(config: &ServerConfig) -> Result<()> {
    let layout = Layout::of(&config.data);
    if !layout.directory().is_dir() {
        return Ok(());
    }
    match layout.load_record()?.state() {
        State::None | State::Following | State::Void | State::Left | State::Done => Ok(()),
        state => bail!(
            "a live migration is in state {}; start the server with --beside-zookeeper until `ostler move finish` \
             has completed",
            state.name()
        ),
    }
}

impl Agent {
    fn start(context: Arc<Context>, sender: Sender<Event>) -> Result<Agent> {
        let record = context.layout.load_record()?;
        context.status.lock().record = record.clone();
        let links = Links::start(&context, sender.clone())?;
        let asked = links.clone();
        control::serve(&context.layout, move |request| answer(&asked, &sender, request))?;
        tracing::info!(state = record.state().name(), "running beside ZooKeeper; see `ostler move status`");
        let machine = Machine::new(context.id(), context.others(), record, clock::now());
        Ok(Agent { host: LocalHost::new(context.clone(), links.clone()), context, links, machine })
    }

    fn run(mut self, events: &Receiver<Event>) {
        loop {
            let wait = match (self.step(), self.machine.record().phase) {
                (true, _) => Duration::ZERO,
                (false, Phase::Ready) => CUT_INTERVAL,
                (false, _) => IDLE_INTERVAL,
            };
            for event in events.recv_timeout(wait).into_iter().chain(events.try_iter()) {
                match event {
                    Event::Heard(from, record, at) => self.machine.receive(from, record, at),
                    // The command may have been interrupted.
                    Event::Command { command, round, reply } => {
                        drop(reply.send(self.command(command, round)))
                    }
                    Event::Stop => return self.stop(),
                }
            }
        }
    }

    fn command(&mut self, command: Command, round: u64) -> Result<()> {
        if round != self.machine.record().round {
            bail!("another command ran at the same time; see `ostler move status`");
        }
        self.machine.command(command, &mut self.host, clock::now())?;
        self.publish(None);
        Ok(())
    }

    /// Returns whether the record has changed.
    fn step(&mut self) -> bool {
        let error = self.machine.step(&mut self.host, clock::now()).err();
        self.publish(error)
    }

    fn publish(&self, error: Option<Error>) -> bool {
        self.links.announce(self.machine.announcement());
        let (record, mut status) = (self.machine.record(), self.context.status.lock());
        if let Some(error) = error.as_ref().filter(|_| error != status.error) {
            tracing::error!("migration step failed, retrying: {error}");
        }
        let has_changed = *record != status.record;
        if has_changed {
            let Record { round, phase, reason, resumes, .. } = record;
            tracing::info!(
                state = record.state().name(),
                round,
                ?phase,
                reason,
                resumes,
                "migration state changed"
            );
        }
        (status.record, status.error) = (record.clone(), error);
        has_changed
    }

    /// Aborts an open round, so that ZooKeeper does not stay fenced, and stops the server.
    fn stop(mut self) {
        self.machine.fail("Ostler was stopped");
        while self.machine.record().is_pending && self.step() {}
        self.host.stop();
    }
}

fn answer(links: &Links, events: &Sender<Event>, request: Request) -> Response {
    match request {
        Request::Reports(goal) => Ok(links.reports(goal)),
        Request::Command { command, round } => {
            let (reply, result) = channel();
            // A failure drops `reply`.
            let _ = events.send(Event::Command { command, round, reply });
            result.recv().map_err(|_| "Ostler is stopping")?.map_err(|error| error.0)?;
            Ok(links.reports(None))
        }
    }
}

/// The first signal stops the agent gracefully, and a second one exits immediately.
fn watch_signals(events: Sender<Event>) -> Result<()> {
    let mut signals = Signals::new([SIGTERM, SIGINT])?;
    std::thread::Builder::new().name("ostler-signals".to_owned()).spawn(move || {
        let mut signals = signals.forever();
        signals.next();
        ostler_platform::service_manager::stopping();
        // The agent may have failed to start.
        let _ = events.send(Event::Stop);
        signals.next();
        process::exit(process::EXIT_FAILURE);
    })?;
    Ok(())
}
