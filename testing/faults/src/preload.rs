//! Disk and wall-clock faults. Each server preloads a C library (`preload.c`) that intercepts some libc calls. This
//! needs no privileges, only the C compiler that Rust already uses for linking.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use crate::fault::Kind;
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
        let mut compiler = Command::new("cc");
        compiler
            .args(["-std=gnu11", "-shared", "-fPIC", "-O1", "-o"])
            .arg(library.file())
            .arg(source)
            .arg("-ldl");
        match compiler.output() {
            Ok(output) if output.status.success() => {}
            Ok(output) => return Err(format!("cc: {}", String::from_utf8_lossy(&output.stderr).trim())),
            Err(error) => return Err(format!("cc: {error}")),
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
const MINUTE_MS: i64 = 60_000;
const DAY_MS: i64 = 24 * 60 * MINUTE_MS;

impl Control {
    /// Returns the environment variables that put a process under this control.
    pub fn environment(&self) -> [(&'static str, &Path); 2] {
        [("LD_PRELOAD", &self.library), ("OSTLER_FAULTS_CONTROL", &self.path)]
    }

    /// Injects a disk or clock fault and returns details for the timeline.
    pub fn begin(&self, kind: Kind, rng: &mut fastrand::Rng) -> Result<String> {
        self.set(Field::Met, 0)?;
        let back = |rng: &mut fastrand::Rng| -rng.i64(MINUTE_MS..30 * DAY_MS);
        let ahead = |rng: &mut fastrand::Rng| rng.i64(DAY_MS..20 * 365 * DAY_MS);
        let clock = match kind {
            Kind::SlowDisk => {
                let ms = if rng.bool() { rng.i64(5..500) } else { HANGS_MS };
                self.set(Field::SyncMs, ms)?;
                return Ok(if ms == HANGS_MS {
                    ", every sync hangs".into()
                } else {
                    format!(", each sync takes {ms} ms more")
                });
            }
            Kind::ReadOnly => {
                self.set(Field::ReadOnly, 1)?;
                return Ok(String::new());
            }
            Kind::LostWrites => {
                self.set(Field::Loses, 1)?;
                return Ok(String::new());
            }
            Kind::ClockBack => back(rng),
            Kind::ClockAhead => ahead(rng),
            Kind::ClockJump if rng.bool() => back(rng),
            Kind::ClockJump => ahead(rng),
            _ => unreachable!("not a disk or clock fault"),
        };
        self.set(Field::ClockMs, clock)?;
        let where_to = if clock < 0 { "back" } else { "ahead" };
        Ok(format!(", {:.1} days {where_to}", clock.abs() as f64 / DAY_MS as f64))
    }

    /// Sets the time that every sync takes, including those in progress.
    pub fn delay_syncs(&self, delay: Duration) -> Result<()> {
        self.set(Field::SyncMs, delay.as_millis().try_into().unwrap_or(HANGS_MS))
    }

    /// Makes the lookup of every [`host_name`] fail except that of one server. `None` heals the fault.
    pub fn resolve_only(&self, server: Option<u8>) -> Result<()> {
        self.set(Field::OnlyHost, server.map_or(0, i64::from))
    }

    /// Heals the fault. Returns whether it affected any call.
    pub fn end(&self) -> Result<bool> {
        for field in [Field::ClockMs, Field::SyncMs, Field::ReadOnly, Field::Loses] {
            self.set(field, 0)?;
        }
        self.get(Field::Met).map(|met| met > 0).map_err(Failure::Run)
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
    fn under(kind: Kind, program: &str, arguments: &[&str]) -> (Option<String>, bool) {
        let library = Library::build(Path::new(program)).unwrap();
        let control = library.control("test").unwrap();
        control.begin(kind, &mut fastrand::Rng::with_seed(1)).unwrap();
        let output = Command::new(program).args(arguments).envs(control.environment()).output().unwrap();
        let said = output.status.success().then(|| String::from_utf8(output.stdout).unwrap());
        (said, control.end().unwrap())
    }

    #[test]
    fn a_process_has_the_clock_that_it_is_given() {
        let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
        let convert_error = |kind| {
            let (said, met) = under(kind, "date", &["+%s"]);
            assert!(met);
            said.unwrap().trim().parse::<u64>().unwrap()
        };
        assert!(convert_error(Kind::ClockBack) < now);
        assert!(convert_error(Kind::ClockAhead) >= now + DAY_MS as u64 / 1_000);
    }

    #[test]
    fn a_process_cannot_write_to_a_disk_that_is_read_only() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let to = format!("of={}", file.path().display());
        let (said, met) = under(Kind::ReadOnly, "dd", &["if=/dev/zero", &to, "count=1", "conv=fsync"]);
        assert_eq!((said, met), (None, true));
    }
}
