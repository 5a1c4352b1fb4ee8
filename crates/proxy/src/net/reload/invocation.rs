//! The program, arguments and environment of the next program.

use std::ffi::{OsStr, OsString};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

use super::{ReloadError, ReloadRequest};

/// Set for a program that continues a running proxy.
pub(super) const CONTINUES: &str = "OSTLER_PROXY_RELOADED";

/// Whether a request may replace this variable. Others, such as `LD_PRELOAD`, would run code with the proxy's capabilities.
pub(super) fn is_setting(name: &OsStr) -> bool {
    name.as_encoded_bytes().starts_with(b"OSTLER_") && name != CONTINUES
}

/// The path by which this program was started. Symbolic links stay unresolved, because an upgrade may replace them.
pub(in crate::net) fn program_path() -> io::Result<PathBuf> {
    let (resolved, name) = (env::current_exe(), PathBuf::from(env::args_os().next().unwrap_or_default()));
    let candidates = match env::var_os("PATH") {
        Some(path) if name.components().count() == 1 => {
            env::split_paths(&path).map(|dir| dir.join(&name)).collect()
        }
        _ => vec![name.clone()],
    };
    // After a reload the name is that path, even if the file has changed again since.
    let is_own = |path: &PathBuf| {
        env::var_os(CONTINUES).is_some()
            || fs::canonicalize(path).is_ok_and(|path| resolved.as_ref().is_ok_and(|own| *own == path))
    };
    candidates.into_iter().find(is_own).map_or(resolved, std::path::absolute)
}

pub(super) struct Invocation {
    pub(super) program: PathBuf,
    /// Identifies the file that the trial runs.
    file: [u64; 5],
    request: ReloadRequest,
}

impl Invocation {
    pub(super) fn new(
        program: &io::Result<PathBuf>,
        request: ReloadRequest,
    ) -> Result<Invocation, ReloadError> {
        let program = match program {
            Ok(program) => program.clone(),
            Err(error) => {
                return Err(ReloadError::Program {
                    program: "the program".into(),
                    source: error.kind().into(),
                });
            }
        };
        match identify(&program) {
            Ok(file) => Ok(Invocation { program, file, request }),
            Err(source) => Err(ReloadError::Program { program, source }),
        }
    }

    pub(super) fn is_replaced(&self) -> bool {
        identify(&self.program).ok() != Some(self.file)
    }

    pub(super) fn failed(&self, source: io::Error) -> ReloadError {
        ReloadError::Program { program: self.program.clone(), source }
    }

    /// `option` is added to the arguments.
    pub(super) fn command(&self, option: Option<&str>) -> Command {
        let own = || env::args_os().skip_while(|word| word != "proxy").skip(1).collect();
        let arguments: Vec<OsString> = self.request.arguments.clone().unwrap_or_else(own);
        let mut command = Command::new(&self.program);
        command.arg("proxy").args(option).args(arguments).env(CONTINUES, "1");
        if let Some(variables) = &self.request.variables {
            for (name, _) in env::vars_os().filter(|(name, _)| is_setting(name)) {
                command.env_remove(name);
            }
            command.envs(variables.iter().filter(|(name, _)| is_setting(name)).cloned());
        }
        command
    }
}

fn identify(program: &Path) -> io::Result<[u64; 5]> {
    let file = fs::metadata(program)?;
    Ok([file.dev(), file.ino(), file.size(), file.mtime().cast_unsigned(), file.mtime_nsec().cast_unsigned()])
}
