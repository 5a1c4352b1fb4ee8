//! Control groups with a memory limit.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};

use ostler_testkit::skip::skip;

use crate::server::{Server, command};

/// The root of a cgroup namespace.
const INNER: &str = "inner";

/// A cgroup for a server, nested in the test's cgroup and removed on drop.
pub struct Container(PathBuf);

impl Container {
    /// Returns `None` if the test must be skipped.
    pub fn or_skip(limit: u64) -> Option<Container> {
        let container = Container::new(limit);
        if container.is_none() {
            skip("this user may not create a control group for memory");
        }
        container
    }

    fn new(limit: u64) -> Option<Container> {
        static MADE: AtomicUsize = AtomicUsize::new(0);
        let name = format!("ostler-test-{}-{}", std::process::id(), MADE.fetch_add(1, Ordering::Relaxed));
        let own = fs::read_to_string("/proc/self/cgroup").ok()?;
        // `4:memory:/group` in version 1, `0::/group` in version 2.
        let parent = |prefix: &str, mount: &str| {
            let (_, group) = own.lines().find_map(|line| line.split_once(prefix))?;
            Some(format!("{mount}{group}"))
        };
        let versions = [
            (parent(":memory:", "/sys/fs/cgroup/memory"), "memory.limit_in_bytes"),
            (parent("0::", "/sys/fs/cgroup"), "memory.max"),
        ];
        for (parent, file) in versions {
            let Some(parent) = parent else { continue };
            let container = Container(Path::new(&parent).join(&name));
            let limit = limit.to_string();
            if fs::create_dir(&container.0).is_ok() && fs::write(container.0.join(file), limit).is_ok() {
                return Some(container);
            }
        }
        None
    }

    pub fn start(&self, config: &Path) -> Server {
        Server::spawn(self.command().arg("serve").arg(config))
    }

    /// `MEMORY_PROGRAM` names another build than that of the tests.
    pub fn command(&self) -> Command {
        Container::after(&format!("echo $$ > {}/cgroup.procs && exec \"$@\"", self.0.display()))
    }

    /// Like [`command`](Self::command), in a cgroup namespace below this cgroup, from which its limit is not visible. Needs cgroup v2.
    pub fn command_in_namespace(&self) -> Command {
        fs::create_dir_all(self.0.join(INNER)).unwrap();
        fs::write(self.0.join("cgroup.subtree_control"), "+memory").unwrap();
        Container::after(&format!(
            "echo $$ > {}/{INNER}/cgroup.procs && exec /usr/bin/unshare --cgroup --mount sh -c \
             'umount /sys/fs/cgroup && mount -t cgroup2 none /sys/fs/cgroup && exec \"$@\"' sh \"$@\"",
            self.0.display()
        ))
    }

    fn after(script: &str) -> Command {
        let mut inside = Command::new("sh");
        let program = std::env::var_os("MEMORY_PROGRAM").unwrap_or_else(|| command().get_program().into());
        inside.args(["-c", script, "sh"]).arg(program).env_remove("OSTLER_LOG");
        inside
    }

    /// Returns a counter of `memory.stat`.
    pub fn stat(&self, name: &str) -> u64 {
        let stat = fs::read_to_string(self.0.join("memory.stat")).unwrap();
        stat.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')).unwrap().parse().unwrap()
    }

    /// The number of processes that the kernel has killed for lack of memory.
    pub fn kills(&self) -> u64 {
        let events = ["memory.events", "memory.oom_control"]
            .iter()
            .find_map(|file| fs::read_to_string(self.0.join(file)).ok());
        events.unwrap().lines().find_map(|line| line.strip_prefix("oom_kill ")).unwrap().parse().unwrap()
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        // The cgroup is empty once its server has exited.
        let _ = fs::remove_dir(self.0.join(INNER));
        let _ = fs::remove_dir(&self.0);
    }
}
