//! SASL authentication with a user name and password (DIGEST-MD5), or with Kerberos (feature `gssapi`).

mod stream;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ostler_sasl::jaas::{self, JaasError, JaasFile};
use ostler_sasl::{Credentials, SectionError};

use crate::address::ServerAddress;
use crate::error::AttemptError;
use crate::transport::{Connecting, Stream, Transport};

use stream::LoggedIn;

/// SASL credentials for [`Options::login`](crate::Options::login). The client logs in on every connection, before it
/// sends any request.
///
/// ```
/// # ostler_doctest::with_users(async |servers| {
/// use ostler_client::sasl::Login;
/// use ostler_client::{ConnectError, EndCause, Options};
///
/// let client = Options::new().login(Login::password("ann", "her password")).connect(servers).await?;
/// assert!(client.who_am_i().await?.iter().any(|identity| identity.scheme == "sasl" && identity.id == "ann"));
///
/// let refused = Options::new().login(Login::password("ann", "a wrong one")).connect(servers).await;
/// assert!(matches!(refused, Err(ConnectError::SessionEnded(end)) if end.cause == EndCause::AuthFailed));
/// # Ok(()) });
/// ```
#[derive(Clone, Debug)]
pub struct Login {
    credentials: Credentials,
    /// The principal of every server, if it does not follow from the server's host name.
    principal: Option<Arc<str>>,
}

/// An error from reading credentials from a JAAS file. Never contains a password.
#[derive(Debug, thiserror::Error)]
#[error("{}: {problem}", path.display())]
pub struct JaasFileError {
    path: PathBuf,
    problem: Problem,
}

#[derive(Debug, thiserror::Error)]
enum Problem {
    #[error("{0}")]
    Read(#[from] io::Error),
    #[error(transparent)]
    Syntax(#[from] JaasError),
    #[error("it has no section {wanted:?} with a login module; its sections: {found}")]
    NoSection { wanted: String, found: String },
    #[error(transparent)]
    Section(#[from] SectionError),
}

impl Login {
    /// Creates a DIGEST-MD5 login. The password must match the user's entry in the servers' JAAS file.
    ///
    /// ```
    /// use ostler_client::sasl::Login;
    ///
    /// let login = Login::password("ann", "her password");
    /// assert!(!format!("{login:?}").contains("her password"));
    /// ```
    pub fn password(user: &str, password: &str) -> Login {
        Login { credentials: Credentials::password(user, password), principal: None }
    }

    /// Reads the login from a section of a JAAS file. Java clients use the section `Client`.
    ///
    /// ```
    /// use ostler_client::sasl::Login;
    ///
    /// let directory = tempfile::tempdir()?;
    /// let file = directory.path().join("jaas.conf");
    /// std::fs::write(&file, r#"
    ///     Client {
    ///         org.apache.zookeeper.server.auth.DigestLoginModule required
    ///         username="ann"
    ///         password="her password";
    ///     };
    /// "#)?;
    /// let login = Login::from_jaas_file(&file, "Client")?;
    /// let missing = Login::from_jaas_file(&file, "Kafka").unwrap_err();
    /// assert!(missing.to_string().ends_with(r#"its sections: "Client""#));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// The file cannot be read, or has no login for a client in that section.
    pub fn from_jaas_file(path: impl AsRef<Path>, section: &str) -> Result<Login, JaasFileError> {
        Login::from_jaas_file_with(path.as_ref(), section, &|_property| None)
    }

    /// Like [`from_jaas_file`](Self::from_jaas_file), with the system properties that the file refers to.
    #[doc(hidden)]
    pub fn from_jaas_file_with(
        path: &Path,
        section: &str,
        property: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Login, JaasFileError> {
        let credentials = credentials(path, section, property);
        let credentials = credentials.map_err(|problem| JaasFileError { path: path.to_owned(), problem })?;
        Ok(Login { credentials, principal: None })
    }

    /// Sets the Kerberos principal of all servers, such as `zookeeper/zk.example.com@EXAMPLE.COM`. The default consists
    /// of `zookeeper` and the host in the connection string. Has no effect on password logins.
    ///
    /// ```
    /// use ostler_client::sasl::Login;
    ///
    /// let login = Login::password("ann", "her password").server_principal("zookeeper/zk.example.com@EXAMPLE.COM");
    /// ```
    #[must_use]
    pub fn server_principal(mut self, principal: &str) -> Login {
        self.principal = Some(principal.into());
        self
    }

    /// Checks that a login to `host` can begin. With Kerberos, this blocks while it gets a ticket.
    ///
    /// # Errors
    /// Fails if there is no ticket.
    pub fn check(&self, host: &str) -> io::Result<()> {
        let mut session = ostler_sasl::ClientSession::new(
            &self.credentials,
            self.principal.as_deref().unwrap_or(host),
            [0; 16],
        );
        match session.step(&[]) {
            ostler_sasl::ClientStep::Failed(failure) => Err(io::Error::other(failure.to_string())),
            _ => Ok(()),
        }
    }

    /// Wraps a transport so that its connections log in before use. [`Options::login`](crate::Options::login) does this
    /// for a client; call it directly for a [single connection](crate::connection).
    ///
    /// ```
    /// # ostler_doctest::with_users(async |servers| {
    /// use ostler_client::connection::{Client, ConnectOptions};
    /// use ostler_client::sasl::Login;
    /// use ostler_client::{Tcp, Transport};
    ///
    /// let transport = Login::password("ann", "her password").over(Tcp);
    /// let stream = transport.connect(&servers.parse()?).await?;
    /// let (client, _events) = Client::over(stream, &ConnectOptions::default()).await?;
    /// assert!(client.who_am_i().await?.iter().any(|(_, user)| user == "ann"));
    /// # Ok(()) });
    /// ```
    pub fn over(self, transport: impl Transport) -> impl Transport {
        LoggingIn { login: self, transport: Arc::new(transport) }
    }
}

fn credentials(
    path: &Path,
    section: &str,
    property: &dyn Fn(&str) -> Option<String>,
) -> Result<Credentials, Problem> {
    let file = JaasFile::parse(&jaas::text(File::open(path)?)?, property)?;
    let section = file
        .section(section)
        .ok_or_else(|| Problem::NoSection { wanted: section.to_owned(), found: file.sections_found() })?;
    Ok(Credentials::of_client(section)?)
}

struct LoggingIn {
    login: Login,
    transport: Arc<dyn Transport>,
}

impl Transport for LoggingIn {
    fn connect(&self, server: &ServerAddress) -> Connecting {
        let connecting = self.transport.connect(server);
        let (login, server) = (self.login.clone(), server.clone());
        Box::pin(async move {
            let inner = connecting.await?;
            let mut nonce = [0; 16];
            let drawn = getrandom::fill(&mut nonce).map_err(|error| io::Error::other(error.to_string()));
            drawn.map_err(|error| AttemptError::Connect { server: server.clone(), error })?;
            let target = login.principal.as_deref().unwrap_or(&server.host);
            let session = ostler_sasl::ClientSession::new(&login.credentials, target, nonce);
            Ok(Box::new(LoggedIn::new(inner, session)) as Box<dyn Stream>)
        })
    }
}
