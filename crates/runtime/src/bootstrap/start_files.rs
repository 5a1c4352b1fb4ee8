//! Loads the credentials of a configuration as a start does, without starting anything.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ostler_config::{QuorumSecurity, ServerConfig};
use ostler_engine::SaslSettings;
use ostler_peers::Secret;
use ostler_platform::tls::{Audience, KeySet, fits_hosts};
use ostler_tls::{Stores, TlsSettings};
use ostler_types::member::{ServerSpec, is_everywhere};

use super::ensemble::configured_secrets;
use super::quorum_logins::optional_secrets;
use crate::client_io::logins;

pub struct StartFiles {
    pub clients: Option<Arc<KeySet>>,
    pub servers: Option<Arc<KeySet>>,
    pub https: Option<Arc<KeySet>>,
    pub secrets: Vec<Secret>,
    pub optional_secrets: Vec<Secret>,
    /// `None` also if Kerberos needs another environment.
    pub logins: Option<SaslSettings>,
}

impl StartFiles {
    /// Returns the files that [`load`](Self::load) reads.
    pub fn paths(config: &ServerConfig) -> Vec<PathBuf> {
        let quorum = (!config.is_standalone()).then_some(&config.quorum);
        let stores =
            config.tls.iter().map(|tls| &tls.settings).chain(quorum.and_then(|quorum| quorum.tls_in_use()));
        let jaas_files = config
            .auth
            .sasl
            .iter()
            .map(|sasl| &sasl.jaas_file)
            .chain(quorum.and_then(|it| Some(&it.logins.as_ref()?.jaas_file)));
        stores
            .flat_map(TlsSettings::files)
            .chain(jaas_files.chain(quorum.and_then(|it| it.secret_file.as_ref())).cloned())
            .collect()
    }

    /// Returns `None` if one of the files is a pipe, and otherwise the error of a start. A start goes on without HTTPS, so its
    /// stores count only if it `needs_https`.
    pub fn load(config: &ServerConfig, needs_https: bool) -> Result<Option<StartFiles>, String> {
        let https = needs_https.then(|| StartFiles::https(config)).flatten().transpose();
        if StartFiles::paths(config).iter().any(|path| is_pipe(path)) {
            return https.map(|_| None);
        }
        let logins = match config.auth.sasl.as_ref().map(logins::open).transpose() {
            Err(error) if !error.is_of_environment() => return Err(error.to_string()),
            logins => logins.ok().flatten(),
        };
        let read = |audience, settings: Option<&TlsSettings>| {
            settings.map(|it| KeySet::read(audience, it)).transpose().map_err(|error| error.to_string())
        };
        let mut files = StartFiles {
            clients: read(Audience::Clients, config.tls.as_ref().map(|tls| &tls.settings))?,
            servers: None,
            https: None,
            secrets: Vec::new(),
            optional_secrets: Vec::new(),
            logins,
        };
        if !config.is_standalone() {
            files.servers = read(Audience::Servers, config.quorum.tls_in_use())?;
            files.secrets = configured_secrets(config).map_err(|error| error.to_string())?;
            files.optional_secrets = optional_secrets(&config.quorum);
        }
        Ok(Some(StartFiles { https: https?, ..files }))
    }

    /// Returns the stores for HTTPS, or the reason why the server would start without it.
    fn https(config: &ServerConfig) -> Option<Result<Arc<KeySet>, String>> {
        let settings = &config.admin.as_ref()?.tls.as_ref()?.settings;
        if settings.files().iter().any(|path| is_pipe(path)) {
            return None;
        }
        Some(
            KeySet::read(Audience::Https, settings)
                .map_err(|error| format!("HTTPS would be disabled: {error}")),
        )
    }

    /// Like [`load`](Self::load), for `--print-config`. Returns a warning if a file is not checked, or does not prevent the start.
    pub fn check(config: &ServerConfig) -> Result<Option<String>, String> {
        let failure =
            |path: &PathBuf| if is_pipe(path) { None } else { Some(std::fs::File::open(path).err()?.kind()) };
        if let Some(path) =
            StartFiles::paths(config).iter().find(|path| failure(path) == Some(ErrorKind::PermissionDenied))
        {
            return Ok(Some(format!(
                "keys and passwords are not checked: permission denied for {}; run this as the server's user",
                path.display()
            )));
        }
        // Every release has accepted `ostler.jaasFile` here without its file.
        let mut config = config.clone();
        let missing = config.auth.sasl.take_if(|sasl| failure(&sasl.jaas_file) == Some(ErrorKind::NotFound));
        let loaded = StartFiles::load(&config, false)?;
        let sets = || loaded.iter().flat_map(|files| files.clients.iter().chain(&files.servers));
        let doubt = || {
            sets()
                .flat_map(|set| {
                    set.stores.refusal_of_all().into_iter().chain(set.stores.revocation_warnings())
                })
                .next()
        };
        Ok(missing
            .map(|sasl| {
                format!(
                    "ostler.jaasFile names {}, which does not exist; the server cannot start without it",
                    sasl.jaas_file.display()
                )
            })
            .or_else(|| StartFiles::https(&config)?.err())
            .or_else(doubt))
    }

    /// Fails if the other servers, which dial this one at `line`, would refuse the name in its certificate. Files that cannot be read
    /// are left to [`check`](Self::check).
    pub fn check_name(config: &ServerConfig, line: &ServerSpec) -> Result<(), String> {
        let settings = config
            .quorum
            .tls_in_use()
            .filter(|it| !config.is_standalone() && !it.files().iter().any(|file| is_pipe(file)));
        let stores = settings.and_then(|settings| Stores::read(settings, true).ok());
        stores.and_then(|stores| name_refusal(config, &stores, line)).map_or(Ok(()), Err)
    }
}

/// Returns the cause and the remedy if servers with this configuration, which dial this one at `line`, would refuse the name in its certificate.
pub(super) fn name_refusal(config: &ServerConfig, stores: &Stores, line: &ServerSpec) -> Option<String> {
    let QuorumSecurity { has_tls, names, .. } = config.quorum;
    let hosts =
        Vec::from_iter(line.addresses.iter().map(|it| it.host.clone()).filter(|host| !is_everywhere(host)));
    let certificate = stores.chain().first().filter(|_| has_tls && names.connecting)?;
    (!fits_hosts(certificate, &hosts, names.looks_up)).then(|| {
        format!(
            "the other servers will refuse the certificate of this one, because it is not for {}; issue one for that host, or set \
             ssl.quorum.hostnameVerification=false on all servers",
            hosts.join(" or ")
        )
    })
}

/// Whether a file can be read only once.
pub fn is_pipe(path: &Path) -> bool {
    path.metadata().is_ok_and(|file| !file.is_file() && !file.is_dir())
}
