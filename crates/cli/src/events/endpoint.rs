//! Selects the way to the API: the local socket, or the HTTP ports of members.

use std::path::PathBuf;
use std::sync::Arc;

use hyper::StatusCode;
use ostler_client::ServerAddress;
use ostler_tls::rustls::ClientConfig;
use serde::de::DeserializeOwned;

use super::{EventsArgs, EventsError, Result};
use crate::access::local::{Found, LocalServer};
use crate::auth_file;
use crate::http::{self, ApiError};

/// The default of `admin.serverPort`.
const HTTP_PORT: u16 = 8080;

pub(super) enum Endpoint {
    Local(LocalServer),
    Http {
        ports: Vec<HttpPort>,
        /// USER:PASSWORD.
        identity: Option<String>,
        /// The data directory of a local server that has refused this user.
        denied: Option<PathBuf>,
    },
}

pub(super) struct HttpPort {
    address: ServerAddress,
    tls: Option<Arc<ClientConfig>>,
}

impl Endpoint {
    pub(super) async fn find(args: &EventsArgs) -> Result<Endpoint> {
        let denied = match args.local.find(&args.server, args.auth_file.is_some()).await? {
            Found::Server(server) => return Ok(Endpoint::Local(server)),
            Found::Denied(dir) | Found::DeniedElsewhere(dir) => Some(dir),
            Found::Nothing => None,
        };
        let tls = args.access.get().https().map_err(|error| EventsError::Invalid(error.to_string()))?;
        let default = ["127.0.0.1".to_owned()];
        let given = if args.server.is_empty() { &default[..] } else { &args.server };
        let ports = given.iter().map(|text| HttpPort::parse(text, tls.as_ref())).collect::<Result<_>>()?;
        Ok(Endpoint::Http { ports, identity: auth_file::identity(args.auth_file.as_deref())?, denied })
    }

    /// Returns the response of the first server that has one.
    pub(super) async fn get<T: DeserializeOwned>(&self, target: &str) -> Result<T> {
        let mut failed = Vec::new();
        match self {
            Endpoint::Local(server) => match server.get(target).await {
                Ok(response) => return Ok(response),
                Err(error) => failed.push((server.address(), describe(error)?)),
            },
            Endpoint::Http { ports, identity, denied } => {
                for HttpPort { address, tls } in ports {
                    let connecting = http::connect(&address.host, address.port, tls.as_ref());
                    let error = match http::get(connecting, address, target, identity.as_deref()).await {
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
                    return Err(EventsError::NotOwner { dir: dir.clone(), failed });
                }
            }
        }
        Err(EventsError::AllFailed(failed))
    }
}

/// Describes the failure of one server. Fails if the other servers would respond in the same way.
fn describe(error: ApiError) -> Result<String> {
    match error.status() {
        Some(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => Err(EventsError::Denied(error.to_string())),
        Some(StatusCode::BAD_REQUEST) => Err(EventsError::Invalid(error.to_string())),
        Some(StatusCode::NOT_FOUND) => {
            Ok("no event history: not an Ostler server, or an older release".to_owned())
        }
        _ => Ok(error.to_string()),
    }
}

impl HttpPort {
    /// Without a scheme, the port is reached with TLS if the client configuration enables it.
    fn parse(text: &str, tls: Option<&Arc<ClientConfig>>) -> Result<HttpPort> {
        let invalid = |why: &str| EventsError::Invalid(format!("{text}: {why}"));
        let (tls, authority) = match text.trim_end_matches('/').split_once("://") {
            Some(("http", authority)) => (None, authority),
            Some(("https", authority)) if tls.is_some() => (tls, authority),
            Some(("https", _)) => {
                return Err(invalid("HTTPS needs a trust store from --client-configuration"));
            }
            Some(_) => return Err(invalid("expected http:// or https://")),
            None => (tls, text),
        };
        let has_port = authority.rsplit(']').next().is_some_and(|rest| rest.contains(':'));
        let address = if has_port { authority.parse() } else { format!("{authority}:{HTTP_PORT}").parse() };
        Ok(HttpPort { address: address.map_err(|_| invalid("expected HOST:PORT"))?, tls: tls.cloned() })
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
