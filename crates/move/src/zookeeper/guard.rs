//! `ostler move guard`: runs ZooKeeper's command, and kills it for a cut. It is a process of its own, so that a crash of
//! Ostler does not affect ZooKeeper.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode};
use std::time::Duration;

use ostler_storage::FileLock;
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::process::{Pid, Signal, kill_process_group};
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use signal_hook::iterator::Signals;

use super::jvm::Jvm;
use crate::error::{Error, Result};
use crate::layout::{Layout, Lock};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Number of polls between searches for the JVM, until it is found.
const POLLS_PER_SEARCH: usize = 50;
/// Number of waits at the fence between checks for missing files.
const WAITS_PER_CHECK: usize = 5;
/// Names a file without which ZooKeeper cannot start. The agent may be in another container, and cannot check that itself.
const MISSING_FILE: &str = "missing-file";
/// Shells report a fatal signal as this exit status plus its number.
const SIGNAL_STATUS: i32 = 128;

struct Guard<'a> {
    layout: &'a Layout,
    signals: Signals,
    is_stopping: bool,
    program: &'a Path,
    /// The JVM of the last run.
    jvm: Option<Jvm>,
}

/// Returns a file that the waiting guard needs to start ZooKeeper, and cannot find.
pub fn missing_file(layout: &Layout) -> Option<String> {
    Some(String::from_utf8_lossy(&layout.read(MISSING_FILE).ok()??).into_owned())
}

/// Runs the command whenever ZooKeeper may run. Returns its status when it exits by itself.
pub fn run(layout: &Layout, program: &OsString, arguments: &[OsString]) -> Result<ExitCode> {
    let signals = Signals::new([SIGTERM, SIGINT, SIGHUP, SIGQUIT])?;
    let mut guard = Guard { layout, signals, is_stopping: false, program: Path::new(program), jvm: None };
    while let Some([inherited, _running]) = guard.wait_until_allowed()? {
        Jvm::forget(layout)?;
        guard.jvm = None;
        fcntl_setfd(&inherited, FdFlags::empty())?;
        let child = Command::new(program).args(arguments).process_group(0).spawn();
        let child = child.map_err(|error| Error(format!("cannot run {}: {error}", program.display())))?;
        drop(inherited);
        if let Some(status) = guard.supervise(child)? {
            return Ok(status);
        }
        log("stopped ZooKeeper for the cut");
    }
    Ok(ExitCode::SUCCESS)
}

impl Guard<'_> {
    /// Returns ZooKeeper's lock and the guard's, or `None` after a signal to stop.
    fn wait_until_allowed(&mut self) -> Result<Option<[FileLock; 2]>> {
        let (mut logged, mut standby) = ("", None);
        let mut waits = (0..WAITS_PER_CHECK).cycle();
        loop {
            self.forward_signals(None);
            if self.is_stopping {
                return Ok(None);
            }
            // An error must not keep ZooKeeper from starting. A rollback is then refused.
            standby = standby.or_else(|| self.layout.try_lock(Lock::Standby).ok().flatten());
            let reason = if self.is_blocked() {
                if standby.is_some() && waits.next() == Some(0) {
                    // Without it, a rollback that fails resumes the trial.
                    let _ = self.describe_next_start();
                }
                "ZooKeeper is fenced and stays stopped; see `ostler move status`"
            } else {
                self.layout.create()?;
                match (self.layout.try_lock(Lock::ZooKeeper)?, self.layout.try_lock(Lock::Guard)?) {
                    // The agent writes the fence while it holds ZooKeeper's lock, so this check is conclusive.
                    (Some(inherited), Some(running)) if !self.is_blocked() => {
                        return Ok(Some([inherited, running]));
                    }
                    _ => "waiting until the ZooKeeper process of an earlier guard has exited",
                }
            };
            if std::mem::replace(&mut logged, reason) != reason {
                log(reason);
            }
            std::thread::sleep(5 * POLL_INTERVAL);
        }
    }

    /// Stores what is known about the next start, for the check before a rollback.
    fn describe_next_start(&self) -> Result<()> {
        if self.jvm.is_none() {
            // The JVM of an earlier guard may have had other options.
            Jvm::forget(self.layout)?;
        }
        let mut files = self.jvm.iter().flat_map(|jvm| &jvm.files).map(PathBuf::as_path);
        let missing = Some(self.program).filter(|program| !is_installed(program));
        match missing.or_else(|| files.find(|file| !file.exists())) {
            Some(file) if missing_file(self.layout).as_deref() == file.to_str() => Ok(()),
            Some(file) => self.layout.write(MISSING_FILE, file.as_os_str().as_bytes()),
            None => self.layout.remove(MISSING_FILE),
        }
    }

    /// Returns the command's status, or `None` if it was killed for a cut.
    fn supervise(&mut self, mut child: Child) -> Result<Option<ExitCode>> {
        let group = Pid::from_child(&child);
        let mut polls = (0..POLLS_PER_SEARCH).cycle();
        while !self.is_stop_requested() {
            self.forward_signals(Some(group));
            if let Some(status) = child.try_wait()? {
                let code = status.code().unwrap_or_else(|| SIGNAL_STATUS + status.signal().unwrap_or(0));
                return Ok(Some(ExitCode::from(code as u8)));
            }
            if self.jvm.is_none() && polls.next() == Some(0) {
                self.jvm = Jvm::in_group(group).filter(|jvm| jvm.store(self.layout).is_ok());
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        kill_process_group(group, Signal::KILL)?;
        child.wait()?;
        Ok(None)
    }

    fn forward_signals(&mut self, group: Option<Pid>) {
        for signal in self.signals.pending() {
            // SIGQUIT only makes a JVM print its threads.
            self.is_stopping |= signal != SIGQUIT;
            if let Some((group, signal)) = group.zip(Signal::from_named_raw(signal)) {
                // The command may have exited.
                let _ = kill_process_group(group, signal);
            }
        }
    }

    fn is_blocked(&self) -> bool {
        self.is_stop_requested() || self.layout.is_fenced()
    }

    /// An error must not stop ZooKeeper. A cut then times out.
    fn is_stop_requested(&self) -> bool {
        self.layout.is_held(Lock::Stop).unwrap_or(false)
    }
}

fn is_installed(program: &Path) -> bool {
    if program.components().count() > 1 {
        return program.exists();
    }
    std::env::var_os("PATH")
        .is_none_or(|path| std::env::split_paths(&path).any(|dir| dir.join(program).exists()))
}

fn log(text: &str) {
    ostler_cli::terminal::print_error(format_args!("ostler move guard: {text}\n"));
}
