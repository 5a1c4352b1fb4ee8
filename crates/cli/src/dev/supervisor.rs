//! Starts, monitors, restarts and stops the servers.

use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use super::args::DevArgs;
use super::output::{self, ExitAction, Output};
use super::plan::Plan;
use super::proxy::ProxyProcess;
use super::server::{Event, ServerProcess};
use super::{DevError, Result};
use crate::access::Access;

/// Delay before restarting a server that exited.
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// Time after which servers that are not ready yet are reported.
const START_WARNING_DELAY: Duration = Duration::from_secs(10);
/// Timeout for a graceful stop, after which the server is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// Exit codes that a restart cannot fix: invalid configuration, unusable data.
const FATAL_EXIT_CODES: [i32; 2] = [2, 3];

pub(super) struct Supervisor {
    plan: Plan,
    access: Access,
    program: PathBuf,
    restart: bool,
    proxy_port: Option<u16>,
    /// Whether the directory is removed on exit.
    removed: bool,
    output: Output,
    /// Whether the servers' logs are printed.
    logs: bool,
    /// In the order of the plan's members.
    slots: Vec<Slot>,
    events: Receiver<Event>,
    sender: Sender<Event>,
}

/// The supervisor's event channel, with signal delivery already installed.
pub(super) struct SignalEvents {
    sender: Sender<Event>,
    events: Receiver<Event>,
}

impl SignalEvents {
    pub(super) fn new() -> Result<SignalEvents> {
        let (sender, events) = channel();
        let mut signals = Signals::new([SIGINT, SIGTERM, SIGHUP]).map_err(DevError::Signals)?;
        let on_signal = sender.clone();
        std::thread::spawn(move || {
            signals.forever().filter_map(|number| u8::try_from(number).ok()).for_each(|number| {
                // The receiver is only dropped at exit.
                let _ = on_signal.send(Event::Signal(number));
            });
        });
        Ok(SignalEvents { sender, events })
    }
}

/// Supervision state of one server.
#[derive(Debug, Default)]
struct Slot {
    server: Option<ServerProcess>,
    /// Sequence number of the current process.
    run: u32,
    serves: bool,
    restart_at: Option<Instant>,
}

impl Supervisor {
    pub(super) fn new(
        plan: Plan,
        args: &DevArgs,
        removed: bool,
        signals: SignalEvents,
    ) -> Result<Supervisor> {
        // Servers run the same binary.
        let program = std::env::current_exe().map_err(DevError::Start)?;
        let SignalEvents { sender, events } = signals;
        Ok(Supervisor {
            slots: plan.members.iter().map(|_| Slot::default()).collect(),
            access: plan.access()?,
            plan,
            program,
            restart: !args.no_restart,
            proxy_port: args.proxy,
            removed,
            output: Output { json: args.json },
            logs: args.logs,
            events,
            sender,
        })
    }

    /// Runs until a signal or a failure. All servers are stopped on return.
    pub(super) fn run(mut self) -> Result<()> {
        if self.start_all()?.is_continue() {
            let proxy = self
                .proxy_port
                .map(|port| ProxyProcess::start(&self.program, &self.plan, port))
                .transpose()?;
            self.output.serving(&self.plan, (&self.pids(), proxy.as_ref()), self.removed);
            self.supervise()?;
        }
        self.stop();
        Ok(())
    }

    /// The process ids of the running servers, in the order of the members.
    pub(super) fn pids(&self) -> Vec<u32> {
        self.slots.iter().filter_map(|slot| Some(slot.server.as_ref()?.pid())).collect()
    }

    /// Returns the latest pending signal, for a caller that does not supervise: all other pending events are dropped.
    pub(super) fn take_signal(&self) -> Option<u8> {
        let number = |event| if let Event::Signal(number) = event { Some(number) } else { None };
        self.events.try_iter().filter_map(number).last()
    }

    pub(super) fn kill_all(&mut self) {
        self.slots.iter_mut().for_each(|slot| slot.server = None);
    }

    fn start(&mut self, index: usize) -> Result<u32> {
        let slot = &mut self.slots[index];
        slot.run += 1;
        (slot.serves, slot.restart_at) = (false, None);
        let (member, echo) = (&self.plan.members[index], self.logs);
        let server = ServerProcess::start(
            &self.program,
            &self.plan,
            &self.access,
            member,
            slot.run,
            echo,
            &self.sender,
        )?;
        let pid = server.pid();
        slot.server = Some(server);
        Ok(pid)
    }

    /// Starts all servers and waits until they are ready. Breaks with the number of a signal that arrives first, and
    /// fails if a server exits.
    pub(super) fn start_all(&mut self) -> Result<ControlFlow<u8>> {
        for index in 0..self.slots.len() {
            self.start(index)?;
        }
        let mut deadline = Some(Instant::now() + START_WARNING_DELAY);
        while !self.slots.iter().all(|slot| slot.serves) {
            match self.next(deadline) {
                None => {
                    deadline = None;
                    let late = self.plan.members.iter().zip(&self.slots).filter(|(_, slot)| !slot.serves);
                    for (member, _) in late {
                        let log = self.plan.log_file(member);
                        eprintln!("still waiting for server {}; see {}", member.id, log.display());
                    }
                }
                Some(Event::Signal(number)) => return Ok(ControlFlow::Break(number)),
                Some(Event::Serving { id, run }) => {
                    if let Some(index) = self.index(id, run) {
                        self.slots[index].serves = true;
                    }
                }
                Some(Event::Exited { id, run }) => {
                    let Some(index) = self.index(id, run) else { continue };
                    let Some(mut server) = self.slots[index].server.take() else { continue };
                    let status = server.wait().map_err(DevError::Start)?;
                    let log = self.plan.log_file(&self.plan.members[index]);
                    if !self.logs {
                        output::print_log_tail(id, &log);
                    }
                    return Err(DevError::StartFailed { id, status, log });
                }
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Monitors and restarts servers until a signal arrives.
    fn supervise(&mut self) -> Result<()> {
        loop {
            let due = self.slots.iter().filter_map(|slot| slot.restart_at).min();
            match self.next(due) {
                None => {
                    let now = Instant::now();
                    for index in 0..self.slots.len() {
                        if self.slots[index].restart_at.is_some_and(|at| at <= now) {
                            let pid = self.start(index)?;
                            self.output.restarted(self.plan.members[index].id, pid);
                        }
                    }
                }
                Some(Event::Signal(_)) => return Ok(()),
                Some(Event::Serving { id, run }) => {
                    let Some(index) = self.index(id, run) else { continue };
                    self.slots[index].serves = true;
                    if let Some(server) = &self.slots[index].server {
                        self.output.serving_again(id, server.pid());
                    }
                }
                Some(Event::Exited { id, run }) => {
                    if let Some(index) = self.index(id, run) {
                        self.ended(index)?;
                    }
                    if self.slots.iter().all(|slot| slot.server.is_none() && slot.restart_at.is_none()) {
                        return Err(DevError::AllExited);
                    }
                }
            }
        }
    }

    fn ended(&mut self, index: usize) -> Result<()> {
        let slot = &mut self.slots[index];
        let Some(mut server) = slot.server.take() else { return Ok(()) };
        let status = server.wait().map_err(DevError::Start)?;
        let then = match status.code() {
            Some(code) if FATAL_EXIT_CODES.contains(&code) => ExitAction::Fatal,
            _ if self.restart => ExitAction::Restart,
            _ => ExitAction::LeaveDown,
        };
        slot.restart_at = (then == ExitAction::Restart).then(|| Instant::now() + RESTART_DELAY);
        self.output.ended(self.plan.members[index].id, server.pid(), status, then);
        Ok(())
    }

    /// Stops all servers gracefully. Kills them after a second signal or a timeout.
    fn stop(&mut self) {
        self.slots.iter().filter_map(|slot| slot.server.as_ref()).for_each(ServerProcess::stop);
        let deadline = Instant::now() + STOP_TIMEOUT;
        while self.slots.iter().any(|slot| slot.server.is_some()) {
            match self.next(Some(deadline)) {
                Some(Event::Exited { id, run }) => {
                    if let Some(index) = self.index(id, run) {
                        self.slots[index].server = None;
                    }
                }
                Some(Event::Serving { .. }) => {}
                Some(Event::Signal(_)) | None => {
                    let late =
                        self.plan.members.iter().zip(&self.slots).filter(|(_, slot)| slot.server.is_some());
                    for (member, _) in late {
                        eprintln!("server {} did not stop; killing it", member.id);
                    }
                    self.kill_all();
                }
            }
        }
    }

    /// The next event; `None` at `deadline`.
    fn next(&self, deadline: Option<Instant>) -> Option<Event> {
        match deadline {
            None => self.events.recv().ok(),
            // The channel never closes: the supervisor holds a sender.
            Some(at) => self.events.recv_timeout(at.saturating_duration_since(Instant::now())).ok(),
        }
    }

    /// Returns the slot of server `id`, if `run` is its current process.
    fn index(&self, id: u8, run: u32) -> Option<usize> {
        let index = self.plan.members.iter().position(|member| member.id == id)?;
        (self.slots[index].run == run).then_some(index)
    }
}
