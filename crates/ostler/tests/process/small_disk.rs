//! File systems of a few MiB, each in the mount namespace of one server.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use ostler_testkit::skip::skip;

/// The way in which this user may mount a file system.
#[derive(Clone, Copy)]
pub struct SmallDisk {
    /// The `unshare` option that creates a mount namespace, as root or through a user namespace.
    option: &'static str,
}

impl SmallDisk {
    /// Returns `None` if the test must be skipped.
    pub fn or_skip() -> Option<SmallDisk> {
        let dir = tempfile::tempdir().unwrap();
        let disk = ["-m", "-rm"].map(|option| SmallDisk { option }).into_iter().find(|disk| {
            let probe = disk.command(dir.path(), 1 << 20, "true").arg("--version").output();
            probe.is_ok_and(|output| output.status.success())
        });
        if disk.is_none() {
            skip("this user may not mount a file system in a namespace (unshare -m)");
        }
        disk
    }

    /// Returns the command `ostler`, which sees an empty file system at `mount` that the shell command `prepare` may fill.
    pub fn command(self, mount: &Path, bytes: u64, prepare: &str) -> Command {
        let script =
            format!("mount -t tmpfs -o size={bytes} none '{}' && {prepare} && exec \"$@\"", mount.display());
        let mut command = Command::new("unshare");
        command.args([self.option, "sh", "-c", &script, "sh", env!("CARGO_BIN_EXE_ostler")]);
        command.env_remove("OSTLER_LOG");
        command
    }
}

/// Returns the path of a file that the test can use to fill the file system of process `pid`.
pub fn ballast(pid: u32, mount: &Path) -> PathBuf {
    PathBuf::from(format!("/proc/{pid}/root{}/ballast", mount.display()))
}

/// Fills the file system.
pub fn fill(file: &Path) {
    let mut file = std::fs::File::create(file).unwrap();
    let mut size = 64 << 10;
    while size > 0 {
        if file.write_all(&vec![1; size]).is_err() {
            size /= 2;
        }
    }
}
