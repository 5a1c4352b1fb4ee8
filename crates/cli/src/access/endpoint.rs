//! The way to the API: the local socket, or the HTTP ports of members.

mod change;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use ostler_client::{ConnectString, ServerAddress};
use ostler_tls::rustls::ClientConfig;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::local::{AS_OWNER, LocalError, LocalServer};
use super::{Access, ServerErrors};
use crate::auth_file::{self, AuthFileError};
use crate::http::{self, ApiError};

/// The default of `admin.serverPort`.
const HTTP_PORT: u16 = 8080;

/// Error from reaching the API.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EndpointError {
    #[error("cannot get the {}:{}", .0, ServerErrors(.1))]
    AllFailed(&'static str, Vec<(String, String)>),
    #[error(
        "Permission denied: {}. {AS_OWNER} Otherwise use --auth-file or --client-configuration.",
        .0.trim_start_matches("Permission denied: ").trim_end_matches('.')
    )]
    Denied(String),
    #[error(
        "Permission denied: only root and the owner of {} may use its local socket. Run this command with sudo, or \
         give it an HTTP port that responds:{}", dir.display(), ServerErrors(.failed)
    )]
    NotOwner { dir: PathBuf, failed: Vec<(String, String)> },
    #[error("{0}")]
    Invalid(String),
    #[error(transparent)]
    Local(#[from] LocalError),
    #[error(transparent)]
    AuthFile(#[from] AuthFileError),
}

type Result<T> = std::result::Result<T, EndpointError>;

pub(crate) enum Endpoint {
    Local(LocalServer),
    Http {
        ports: Vec<HttpPort>,
        /// USER:PASSWORD.
        identity: Option<String>,
        /// The data directory of a local server that has refused this user.
        denied: Option<PathBuf>,
    },
}

pub(crate) struct HttpPort {
    address: ServerAddress,
    tls: Option<Arc<ClientConfig>>,
}

impl Endpoint {
    /// `denied` is the data directory of a local server that has refused this user.
    pub(crate) fn http(
        ports: &[String],
        auth_file: Option<&Path>,
        access: &Access,
        denied: Option<PathBuf>,
    ) -> Result<Endpoint> {
        let tls = access.https().map_err(|error| EndpointError::Invalid(error.to_string()))?;
        let ports = ports.iter().map(|text| text.trim()).filter(|text| !text.is_empty());
        let ports: Vec<_> = ports.map(|text| HttpPort::parse(text, tls.as_ref())).collect::<Result<_>>()?;
        if ports.is_empty() {
            return Err(EndpointError::Invalid(
                "the list of servers is empty: expected HOST:PORT,...".to_owned(),
            ));
        }
        Ok(Endpoint::Http { ports, identity: auth_file::identity(auth_file)?, denied })
    }

    /// Returns the response of the first server that has one within `time_limit`. `subject` names the resource in errors.
    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        subject: &'static str,
        target: &str,
        time_limit: Duration,
    ) -> Result<T> {
        let late = |_| Err(io::Error::from(io::ErrorKind::TimedOut).into());
        let mut failed = Vec::new();
        match self {
            Endpoint::Local(server) => {
                match timeout(time_limit, server.get(target)).await.unwrap_or_else(late) {
                    Ok(response) => return Ok(response),
                    Err(error) => failed.push((server.address(), describe(error)?)),
                }
            }
            Endpoint::Http { ports, identity, denied } => {
                for HttpPort { address, tls } in ports {
                    let connecting = http::connect(&address.host, address.port, tls.as_ref());
                    let request = http::get(connecting, address, target, identity.as_deref());
                    let error = match timeout(time_limit, request).await.unwrap_or_else(late) {
                        Ok(response) => return Ok(response),
                        Err(error) => error,
                    };
                    let hint = match error {
                        ApiError::NoResponse(_) | ApiError::Connect(_) => {
                            format!(
                                ". Check that the server is running, and that this is its HTTP port (admin.serverPort, \
                                 {HTTP_PORT} by default)"
                            )
                        }
                        _ => String::new(),
                    };
                    failed.push((address.to_string(), describe(error)? + &hint));
                }
                if let Some(dir) = denied {
                    return Err(EndpointError::NotOwner { dir: dir.clone(), failed });
                }
            }
        }
        Err(EndpointError::AllFailed(subject, failed))
    }
}

/// Describes the failure of one server. Fails if the other servers would respond in the same way.
fn describe(error: ApiError) -> Result<String> {
    match error.status() {
        Some(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => {
            Err(EndpointError::Denied(error.to_string()))
        }
        Some(StatusCode::BAD_REQUEST) => Err(EndpointError::Invalid(error.to_string())),
        Some(StatusCode::NOT_FOUND) => Ok("not an Ostler server, or an older release".to_owned()),
        _ => Ok(error.to_string()),
    }
}

impl HttpPort {
    /// Without a scheme, the port is reached with TLS if the client configuration enables it.
    fn parse(text: &str, tls: Option<&Arc<ClientConfig>>) -> Result<HttpPort> {
        let invalid = |why: &str| EndpointError::Invalid(format!("{text}: {why}"));
        let (tls, server) = match text.trim_end_matches('/').split_once("://") {
            Some(("http" | "https", rest)) if rest.contains('/') => {
                return Err(invalid("expected a URL without a path"));
            }
            Some(("http", server)) => (None, server),
            Some(("https", server)) if tls.is_some() => (tls, server),
            Some(("https", _)) => {
                return Err(invalid("HTTPS needs a trust store from --client-configuration"));
            }
            _ => (tls, text),
        };
        let address = server.parse::<ConnectString>().ok().and_then(|mut list| list.servers.pop());
        let mut address =
            address.ok_or_else(|| invalid("expected HOST:PORT, optionally after http:// or https://"))?;
        let after_host =
            server.rsplit("://").next().and_then(|rest| rest.split('/').next()?.rsplit(']').next());
        if !after_host.is_some_and(|rest| rest.contains(':')) {
            address.port = HTTP_PORT;
        }
        Ok(HttpPort { address, tls: tls.cloned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_and_the_scheme_are_optional() {
        for (text, expected) in [
            ("zk1", Some("zk1:8080")),
            ("[::1]", Some("[::1]:8080")),
            ("http://zk1:81/", Some("zk1:81")),
            ("zk1:2181/app", Some("zk1:2181")),
            ("zk://zk1/a:b", Some("zk1:8080")),
            ("http://zk1/api", None),
            ("https://zk1", None),
            ("ftp://zk1", None),
            ("zk1:x", None),
        ] {
            assert_eq!(
                HttpPort::parse(text, None).ok().map(|port| port.address.to_string()).as_deref(),
                expected,
                "{text}"
            );
        }
    }
}
