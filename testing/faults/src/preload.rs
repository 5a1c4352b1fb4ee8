//! Disk and wall-clock faults. Each server preloads a C library (`preload.c`) that intercepts some libc calls. This
//! needs no privileges, only the C compiler that Rust already uses for linking.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use crate::{Failure, Result};

/// The library, built for this run.
#[derive(Debug)]
pub struct Library {
    dir: TempDir,
}

impl Library {
    /// Builds the library and verifies that the server binary loads it.
    ///
    /// # Errors
    /// The reason why there are no such faults here.
    pub fn build(binary: &Path) -> std::result::Result<Library, String> {
        let convert_error = |error: std::io::Error| format!("no directory for a library: {error}");
        let dir = tempfile::Builder::new().prefix("ostler-faults-").tempdir().map_err(convert_error)?;
        let source = dir.path().join("preload.c");
        fs::write(&source, include_str!("preload.c")).map_err(convert_error)?;
        let library = Library { dir };
        let mut compiler = Command::new("gcc");
        compiler
            .args(["-std=gnu23", "-shared", "-fPIC", "-O1", "-o"])
            .arg(library.file())
            .arg(source)
            .arg("-ldl");
        match compiler.output() {
            Ok(output) if output.status.success() => {}
            Ok(output) => return Err(format!("gcc: {}", String::from_utf8_lossy(&output.stderr).trim())),
            Err(error) => return Err(format!("gcc: {error}")),
        }
        let control = library.control("probe").map_err(|failure| failure.to_string())?;
        let mut probe = Command::new(binary);
        probe.arg("--version").envs(control.environment()).stdout(Stdio::null()).stderr(Stdio::null());
        match probe.status() {
            Ok(_) if control.get(Field::Loaded) == Ok(1) => Ok(library),
            Ok(_) => Err("the server binary ignores LD_PRELOAD".into()),
            Err(error) => Err(format!("{}: {error}", binary.display())),
        }
    }

    fn file(&self) -> PathBuf {
        self.dir.path().join("preload.so")
    }

    /// Creates the control file for one process, with no fault active.
    pub fn control(&self, name: &str) -> Result<Control> {
        let path = self.dir.path().join(name);
        let file = File::options().read(true).write(true).create_new(true).open(&path);
        let sized = file.and_then(|file| file.set_len(CONTROL).map(|()| file));
        let file = sized.map_err(|error| Failure::Run(format!("{}: {error}", path.display())))?;
        Ok(Control { library: self.file(), path, file })
    }
}

/// Returns a name that the library resolves to the address of a server in its namespace.
pub fn host_name(server: u8) -> String {
    format!("ip-{}.test", crate::network::address(server).replace('.', "-"))
}

/// A field of the control file, in the order of `struct control` in `preload.c`. Each is an `i64`.
#[derive(Clone, Copy, Debug)]
enum Field {
    Loaded,
    Met,
    ClockMs,
    SyncMs,
    ReadOnly,
    Loses,
    OnlyHost,
}

/// Size of the control file in bytes.
const CONTROL: u64 = 7 * 8;

/// Controls the disk and clock faults of one server. Faults persist across restarts.
#[derive(Debug)]
pub struct Control {
    library: PathBuf,
    path: PathBuf,
    file: File,
}

/// Sync delay that outlasts any fault, to simulate a hung disk.
const HANGS_MS: i64 = 3_600_000;

impl Control {
    /// Returns the environment variables that put a process under this control.
    pub fn environment(&self) -> [(&'static str, &Path); 2] {
        [("LD_PRELOAD", &self.library), ("OSTLER_FAULTS_CONTROL", &self.path)]
    }

    /// Sets the offset of the wall clock.
    pub fn shift_clock(&self, milliseconds: i64) -> Result<()> {
        self.set(Field::ClockMs, milliseconds)
    }

    /// Makes all writes fail, as on a file system that is read-only after a disk error.
    pub fn refuse_writes(&self, refuses: bool) -> Result<()> {
        self.set(Field::ReadOnly, refuses.into())
    }

    /// Acknowledges writes to the log and discards them.
    pub fn lose_writes(&self, loses: bool) -> Result<()> {
        self.set(Field::Loses, loses.into())
    }

    /// Sets the time that every sync takes, including those in progress.
    pub fn delay_syncs(&self, delay: Duration) -> Result<()> {
        self.set(Field::SyncMs, delay.as_millis().try_into().unwrap_or(HANGS_MS))
    }

    /// Makes the lookup of every [`host_name`] fail except that of one server. `None` heals the fault.
    pub fn resolve_only(&self, server: Option<u8>) -> Result<()> {
        self.set(Field::OnlyHost, server.map_or(0, i64::from))
    }

    /// Returns whether a disk or clock fault has affected a call since this function was last called.
    pub fn take_affected(&self) -> Result<bool> {
        let calls = self.get(Field::Met).map_err(Failure::Run)?;
        self.set(Field::Met, 0).map(|()| calls > 0)
    }

    fn set(&self, field: Field, value: i64) -> Result<()> {
        let written = self.file.write_all_at(&value.to_ne_bytes(), field as u64 * 8);
        written.map_err(|error| Failure::Run(format!("{}: {error}", self.path.display())))
    }

    fn get(&self, field: Field) -> std::result::Result<i64, String> {
        let mut bytes = [0; 8];
        let read = self.file.read_exact_at(&mut bytes, field as u64 * 8);
        read.map(|()| i64::from_ne_bytes(bytes)).map_err(|error| format!("{}: {error}", self.path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a system program under a fault. Returns its output on success, and whether the fault affected it.
    fn under(
        fault: impl Fn(&Control) -> Result<()>,
        program: &str,
        arguments: &[&str],
    ) -> (Option<String>, bool) {
        let library = Library::build(Path::new(program)).unwrap();
        let control = library.control("test").unwrap();
        fault(&control).unwrap();
        let output = Command::new(program).args(arguments).envs(control.environment()).output().unwrap();
        let said = output.status.success().then(|| String::from_utf8(output.stdout).unwrap());
        (said, control.take_affected().unwrap())
    }

    #[test]
    fn a_process_has_the_clock_that_it_is_given() {
        let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
        let shifted = |seconds: i64| {
            let (said, met) = under(|control| control.shift_clock(seconds * 1_000), "date", &["+%s"]);
            assert!(met);
            said.unwrap().trim().parse::<u64>().unwrap()
        };
        assert!(shifted(-86_400) < now);
        assert!(shifted(86_400) >= now + 86_400);
    }

    #[test]
    fn a_process_cannot_write_to_a_disk_that_is_read_only() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let to = format!("of={}", file.path().display());
        let (said, met) = under(
            |control| control.refuse_writes(true),
            "dd",
            &["if=/dev/zero", &to, "count=1", "conv=fsync"],
        );
        assert_eq!((said, met), (None, true));
    }
}
