//! Starts and stops the server process for `--command`.

use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use super::{PAUSE, RestartArgs};
use crate::{BenchError, Result};

/// Kills the server when this program receives a termination signal. The server has its own process group, so Ctrl-C
/// does not reach it.
#[derive(Clone)]
pub(super) struct Guard(Arc<Mutex<Option<Pid>>>);

impl Guard {
    pub(super) fn set() -> Result<Guard> {
        let guard = Guard(Arc::default());
        let mut signals = Signals::new([SIGINT, SIGTERM, SIGHUP]).map_err(BenchError::Poll)?;
        let group = guard.0.clone();
        std::thread::spawn(move || {
            if let Some(signal) = signals.forever().next() {
                // Hold the lock until exit, so that no new server is started.
                let group = group.lock().unwrap_or_else(PoisonError::into_inner);
                if let Some(group) = *group {
                    // Fails only if the group has already exited.
                    let _ = kill_process_group(group, Signal::KILL);
                }
                // The shell convention for death by signal.
                std::process::exit(128 + signal);
            }
        });
        Ok(guard)
    }
}

/// A server started by the benchmark. Killed on drop.
pub(super) struct Process {
    command: String,
    child: Child,
    guard: Guard,
}

impl Process {
    pub(super) fn start(args: &RestartArgs, command: &str, guard: &Guard) -> Result<Process> {
        let failed =
            |error: io::Error| BenchError::Command { command: command.into(), why: error.to_string() };
        let mut shell = Command::new("sh");
        // Use a separate process group, because the shell may have children.
        shell.args(["-c", command]).env_remove("NOTIFY_SOCKET").stdin(Stdio::null()).process_group(0);
        match &args.log {
            Some(file) => {
                let log = File::options().create(true).append(true).open(file).map_err(failed)?;
                shell.stdout(log.try_clone().map_err(failed)?).stderr(log);
            }
            None => {
                shell.stdout(Stdio::null()).stderr(Stdio::null());
            }
        }
        let child = {
            let mut group = guard.0.lock().unwrap_or_else(PoisonError::into_inner);
            let child = shell.spawn().map_err(failed)?;
            *group = Some(Pid::from_child(&child));
            child
        };
        Ok(Process { command: command.into(), child, guard: guard.clone() })
    }

    /// Fails if the server has exited unexpectedly.
    pub(super) fn check_running(&mut self) -> Result<()> {
        match self.child.try_wait() {
            Ok(None) => Ok(()),
            ended => {
                let why = match ended {
                    Ok(Some(status)) => format!("exited with {status}; see --log"),
                    Ok(None) => unreachable!("matched above"),
                    Err(error) => error.to_string(),
                };
                Err(BenchError::Command { command: self.command.clone(), why })
            }
        }
    }

    /// Stops the server and returns the time that took.
    pub(super) fn stop(&mut self, args: &RestartArgs) -> Result<Duration> {
        self.check_running()?;
        let begun = Instant::now();
        self.signal(if args.kill { Signal::KILL } else { Signal::TERM });
        // The shell may exit before the server does.
        while self.is_group_running() {
            if begun.elapsed() > args.limit {
                let why = format!("did not exit within {} s", args.limit.as_secs());
                return Err(BenchError::Command { command: self.command.clone(), why });
            }
            std::thread::sleep(PAUSE);
        }
        *self.guard.0.lock().unwrap_or_else(PoisonError::into_inner) = None;
        Ok(begun.elapsed())
    }

    fn signal(&self, signal: Signal) {
        // Fails only if the group has already exited.
        let _ = kill_process_group(Pid::from_child(&self.child), signal);
    }

    fn is_group_running(&mut self) -> bool {
        // Reaped, so that it does not count as a member of its group.
        let shell_lives = matches!(self.child.try_wait(), Ok(None));
        shell_lives || rustix::process::test_kill_process_group(Pid::from_child(&self.child)).is_ok()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.is_group_running() {
            self.signal(Signal::KILL);
            // Reap the child, ignoring its status.
            let _ = self.child.wait();
            *self.guard.0.lock().unwrap_or_else(PoisonError::into_inner) = None;
        }
    }
}
