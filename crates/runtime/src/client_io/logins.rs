//! Loads SASL users from the JAAS file, and runs slow login steps on separate threads.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use ostler_config::{JAAS_FILE, JvmFlags, SaslConfig, ServerConfig, SuperDigest};
use ostler_engine::{AuthSettings, FrontendId, LoginStep, SaslSettings};
use ostler_sasl::jaas::{self, JaasError, JaasFile};
use ostler_sasl::{Mechanism, SectionError, ServerSettings};
use parking_lot::Mutex;
use rustix::fs::Access;

use crate::messages::{WorkerHandle, WorkerMessage};

const REPLAY_CACHE_DIRECTORY: &str = "KRB5RCACHEDIR";

/// The SASL configuration could not be loaded.
#[derive(Debug, thiserror::Error)]
#[error("ostler.jaasFile names {}: {cause}", .file.display())]
pub struct LoginsError {
    file: PathBuf,
    cause: Cause,
}

#[derive(Debug, thiserror::Error)]
enum Cause {
    #[error("it cannot be read: {0}")]
    Read(#[from] io::Error),
    #[error(transparent)]
    Syntax(#[from] JaasError),
    #[error(
        "it has no section {wanted:?} with a login module: add one, or name another in sasl.serverconfig; its sections: {found}"
    )]
    NoSection { wanted: String, found: String },
    #[error(transparent)]
    Section(#[from] SectionError),
}

impl LoginsError {
    /// Whether a start avoids this error, by setting a [missing variable](missing_environment).
    pub(crate) fn is_of_environment(&self) -> bool {
        matches!(self.cause, Cause::Section(SectionError::Environment { .. }))
    }
}

pub fn auth_settings(config: &ServerConfig, sasl: Option<SaslSettings>) -> AuthSettings {
    let common = AuthSettings {
        required: config.auth.required.clone(),
        admins: config.sessions.records.admins.clone().into(),
        names_enabled: config.tls.is_some() || config.auth.sasl.is_some(),
        sasl,
        ..AuthSettings::default()
    };
    let Some(digest) = &config.auth.digest else {
        return AuthSettings { digest_enabled: false, ..common };
    };
    AuthSettings {
        digest_enabled: true,
        digest_algorithm: digest.algorithm,
        super_digests: digest.super_digest.as_ref().map(SuperDigest::all).unwrap_or_default(),
        ..common
    }
}

/// Reads the JAAS file.
pub fn open(config: &SaslConfig) -> Result<SaslSettings, LoginsError> {
    let mechanism =
        mechanism(config).map_err(|cause| LoginsError { file: config.jaas_file.clone(), cause })?;
    Ok(SaslSettings {
        mechanism,
        super_users: config.super_users.clone(),
        allows_failed_clients: config.keeps_failed,
    })
}

/// Returns a variable that Kerberos logins need and the environment lacks, with its value. The Kerberos library finds its files
/// only through the environment, so the caller restarts the program with it. A value that the operator has set is kept.
pub fn missing_environment(config: &ServerConfig) -> Option<(&'static str, String)> {
    // A pipe can be read only once.
    let sasl =
        config.auth.sasl.as_ref().filter(|sasl| cfg!(feature = "gssapi") && sasl.jaas_file.is_file())?;
    match mechanism(sasl) {
        Err(Cause::Section(SectionError::Environment { variable, value, .. })) => {
            std::env::var_os(variable).is_none().then_some((variable, value))
        }
        Ok(mechanism)
            if mechanism.name() == "GSSAPI" && lacks_replay_cache(&|name| std::env::var_os(name)) =>
        {
            Some((REPLAY_CACHE_DIRECTORY, config.data.data_dir.to_str()?.to_owned()))
        }
        _ => None,
    }
}

/// Like [`missing_environment`], for the client login in the JAAS file that `flags` name.
pub fn missing_client_environment(flags: &JvmFlags) -> Option<(&'static str, String)> {
    let file = parse(flags.get(JAAS_FILE).map(Path::new).filter(|file| file.is_file())?, flags).ok()?;
    let section = file.section(flags.get("zookeeper.sasl.clientconfig").unwrap_or("Client"))?;
    let Err(SectionError::Environment { variable, value, .. }) = ostler_sasl::Credentials::of_client(section)
    else {
        return None;
    };
    std::env::var_os(variable).is_none().then_some((variable, value))
}

/// Whether the default directory of MIT Kerberos' replay cache is missing or read-only, as in a container with a read-only root.
/// The library records every login there, and refuses the login if it cannot.
fn lacks_replay_cache(variable: &dyn Fn(&str) -> Option<OsString>) -> bool {
    let is_chosen = [REPLAY_CACHE_DIRECTORY, "KRB5RCACHENAME", "KRB5RCACHETYPE"]
        .into_iter()
        .any(|name| variable(name).is_some());
    let directory = variable("TMPDIR").unwrap_or_else(|| "/var/tmp".into());
    !is_chosen && rustix::fs::access(directory, Access::WRITE_OK).is_err()
}

fn mechanism(config: &SaslConfig) -> Result<Mechanism, Cause> {
    let file = parse(&config.jaas_file, &config.jvm_flags)?;
    let section = file
        .section(&config.section)
        .ok_or_else(|| Cause::NoSection { wanted: config.section.clone(), found: file.sections_found() })?;
    let settings = ServerSettings {
        super_password: config.super_password.as_ref().map(|password| password.as_str().to_owned()),
        auth_to_local: config.auth_to_local.clone(),
        remove_host: config.removes_host,
        remove_realm: config.removes_realm,
    };
    Ok(Mechanism::of_server(section, &settings)?)
}

/// Parses a JAAS file into its sections.
pub(crate) fn jaas_file(path: &Path, flags: &JvmFlags) -> Result<JaasFile, LoginsError> {
    parse(path, flags).map_err(|cause| LoginsError { file: path.to_owned(), cause })
}

fn parse(path: &Path, flags: &JvmFlags) -> Result<JaasFile, Cause> {
    let file = JaasFile::parse(&jaas::text(File::open(path)?)?, &|name| flags.property(name))?;
    let exposed = ostler_tls::exposed(path, "client passwords").filter(|_| file.has_passwords());
    for warning in file.warnings().into_iter().chain(exposed) {
        tracing::warn!(file = %path.display(), "{warning}");
    }
    Ok(file)
}

/// A login step, and the frontend that owns the connection.
pub(crate) type SlowStep = (FrontendId, LoginStep);

/// Runs login steps that may block on files or the network, such as Kerberos, so that they do not delay other clients.
#[derive(Clone)]
pub struct SlowLogins {
    steps: Arc<Mutex<Receiver<SlowStep>>>,
    workers: Arc<[WorkerHandle]>,
}

impl SlowLogins {
    /// Number of login steps that can block at the same time.
    pub const THREADS: usize = 4;

    pub fn new(steps: Receiver<SlowStep>, workers: Vec<WorkerHandle>) -> SlowLogins {
        SlowLogins { steps: Arc::new(Mutex::new(steps)), workers: workers.into() }
    }

    /// Runs steps until the workers have exited.
    pub fn run(&self) {
        loop {
            let next = self.steps.lock().recv();
            let Ok((frontend, step)) = next else { return };
            self.workers[usize::from(frontend.0)].send(WorkerMessage::Login(step.take()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_replay_cache_moves_only_if_its_default_directory_is_unusable() {
        let root = tempfile::tempdir().unwrap();
        let missing = root.path().join("missing");
        let lacks = |set: &[(&str, &Path)]| {
            lacks_replay_cache(&|name| {
                set.iter().find(|(key, _)| *key == name).map(|(_, value)| value.into())
            })
        };
        assert!(!lacks(&[("TMPDIR", root.path())]));
        assert!(lacks(&[("TMPDIR", &missing)]));
        assert!(!lacks(&[("TMPDIR", &missing), ("KRB5RCACHEDIR", &missing)]));
        assert!(!lacks(&[("TMPDIR", &missing), ("KRB5RCACHETYPE", Path::new("none"))]));
    }
}
