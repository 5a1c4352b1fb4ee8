//! The SASL login of a client configuration.

use std::path::PathBuf;
use std::sync::Arc;

use ostler_client::sasl::{JaasFileError, Login};
use ostler_client::{Connecting, ServerAddress, Transport};
use ostler_values::jvm_flags::JvmFlags;

#[derive(Clone, Debug, Default)]
pub(super) struct LoginSettings {
    pub(super) jaas_file: Option<PathBuf>,
    /// The properties to which that file may refer.
    pub(super) flags: JvmFlags,
    /// Set if a property names the file. `JVMFLAGS` often has the server's, and zkCli then goes on without a login.
    pub(super) is_optional: bool,
    /// Defaults to `Client`.
    pub(super) section: Option<String>,
    /// The Kerberos principal of all servers. Defaults to `service/HOST`.
    pub(super) principal: Option<String>,
    pub(super) service: Option<String>,
    pub(super) realm: Option<String>,
}

impl LoginSettings {
    /// Reads the JAAS file, if there is one, and returns a transport that logs in.
    pub(super) fn over(
        &self,
        transport: &Arc<dyn Transport>,
    ) -> Result<Option<Arc<dyn Transport>>, JaasFileError> {
        let Some(file) = &self.jaas_file else { return Ok(None) };
        let section = self.section.as_deref().unwrap_or("Client");
        match Login::from_jaas_file_with(file, section, &|name| self.flags.property(name)) {
            Ok(login) => {
                Ok(Some(Arc::new(LoggingIn { settings: self.clone(), login, transport: transport.clone() })))
            }
            Err(error) if self.is_optional => {
                warn(&error);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    pub(super) fn principal_of(&self, host: &str) -> String {
        let service = self.service.as_deref().unwrap_or("zookeeper");
        let principal = self.principal.clone().unwrap_or_else(|| format!("{service}/{host}"));
        match &self.realm {
            Some(realm) if !principal.contains('@') => format!("{principal}@{realm}"),
            _ => principal,
        }
    }
}

struct LoggingIn {
    settings: LoginSettings,
    login: Login,
    transport: Arc<dyn Transport>,
}

impl Transport for LoggingIn {
    fn connect(&self, server: &ServerAddress) -> Connecting {
        let login = self.login.clone().server_principal(&self.settings.principal_of(&server.host));
        if self.settings.is_optional && login.check(&server.host).inspect_err(warn).is_err() {
            return self.transport.connect(server);
        }
        login.over(self.transport.clone()).connect(server)
    }
}

fn warn(error: &impl std::error::Error) {
    eprintln!("warning: continuing without a SASL login: {error}");
}
