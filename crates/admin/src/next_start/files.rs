//! The configuration on the disk. It is read again only if a file has changed, because deriving keys from passwords is slow.

use std::path::PathBuf;
use std::time::Instant;

use ostler_config::{Overrides, ServerConfig, read_file};
use ostler_diagnosis::health::reason::Reason;
use ostler_platform::file_watch::FileWatch;
use ostler_platform::tls::{Audience, Certificates};
use ostler_runtime::bootstrap::start_files::StartFiles;
use ostler_runtime::messages::CoreEvent;

use crate::credentials::{self, Credentials};
use crate::handle::ServerHandle;

pub(super) struct Files {
    /// The last one that was valid.
    pub(super) config: ServerConfig,
    config_failure: Option<Reason>,
    config_watch: FileWatch,
    loaded: Result<Option<StartFiles>, Reason>,
    /// The passwords that are not in use, and the reasons.
    pub(super) kept_passwords: Vec<(&'static str, Reason)>,
    pub(super) members_differ_since: Option<Instant>,
    credentials_watch: FileWatch,
}

impl Files {
    pub(super) fn new(running: &ServerConfig) -> Files {
        let (config_watch, credentials_watch) = Default::default();
        Files {
            config: running.clone(),
            config_failure: None,
            config_watch,
            loaded: Ok(None),
            kept_passwords: Vec::new(),
            members_differ_since: None,
            credentials_watch,
        }
    }

    /// Reads the files that have changed, and puts their users and passwords into use.
    pub(super) fn refresh(&mut self, server: &ServerHandle, credentials: &Credentials) {
        let has_new_config = self.read_config(server);
        let mut paths = StartFiles::paths(&self.config);
        paths.extend(server.config.auth.sasl.as_ref().map(|sasl| sasl.jaas_file.clone()));
        paths.extend(
            std::env::var("KRB5_KTNAME").map(|keytab| PathBuf::from(keytab.trim_start_matches("FILE:"))),
        );
        let has_https = server.metrics.certificates().get(Audience::Https).is_some();
        let https = self.config.admin.as_ref().and_then(|admin| admin.tls.as_ref()).filter(|_| has_https);
        paths.extend(https.iter().flat_map(|tls| tls.settings.files()));
        if self.credentials_watch.has_changed(&paths) || has_new_config {
            self.kept_passwords = credentials::reload(server, credentials, &self.config);
            self.loaded = StartFiles::load(&self.config, https.is_some()).map_err(Reason::parse);
        }
    }

    /// Returns the error of a start, or `None` if the files cannot be read again.
    pub(super) fn start_files(&self) -> Result<Option<&StartFiles>, Reason> {
        self.config_failure
            .as_ref()
            .map_or(self.loaded.as_ref().map(Option::as_ref), Err)
            .map_err(Reason::clone)
    }

    /// A first revocation list must not need a restart.
    pub(super) fn name_revocation_lists(&self, certificates: &Certificates) {
        for keys in certificates.all() {
            let settings = match keys.audience {
                Audience::Clients => self.config.tls.as_ref().map(|tls| &tls.settings),
                Audience::Servers | Audience::Https => self.config.quorum.tls.as_ref(),
            };
            if let Some(settings) = settings {
                keys.set_revocation_file(settings.revoked.clone());
            }
        }
    }

    /// Returns whether there is a new valid configuration.
    fn read_config(&mut self, server: &ServerHandle) -> bool {
        let Some(file) = &server.config.file else { return false };
        let mut paths = vec![file.path.clone(), self.config.data.data_dir.join("myid")];
        paths.extend(self.config.ensemble.as_ref().and_then(|ensemble| ensemble.dynamic_file.clone()));
        paths.extend(file.overrides.jvm_flags.files.iter().cloned());
        // An invalid configuration may name other files.
        if !self.config_watch.has_changed(&paths) && self.config_failure.is_none() {
            return false;
        }
        let overrides =
            Overrides { jvm_flags: file.overrides.jvm_flags.read_again(), ..file.overrides.clone() };
        let read = read_file(&file.path, &overrides).map_err(|error| Reason::parse(error.public_text()));
        let checked = read
            .and_then(|loaded| super::host::check_membership(server, &loaded.config).map(|()| loaded.config));
        if let Ok(ServerConfig { ensemble: Some(ensemble), .. }) = &checked {
            // The core stops only when the process exits.
            let _ = server.core.send(CoreEvent::ServerLines(ensemble.servers.clone()));
        }
        self.config_failure = checked.map(|config| self.config = config).err();
        self.config_failure.is_none()
    }
}
