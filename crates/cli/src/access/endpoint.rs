//! The way to the API: the local socket, or a port of any member.

mod change;
mod remote;

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use hyper::{Method, StatusCode};
use ostler_client::connection::net::timeout;
use serde::de::DeserializeOwned;
use serde_json::Value;

pub(crate) use self::remote::NOT_ADMIN;
use self::remote::RemotePort;
use super::local::{AS_OWNER, LocalServer};
use super::{Access, ServerErrors, ServerList, TargetError};
use crate::http::ApiError;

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
    Target(#[from] TargetError),
}

type Result<T> = std::result::Result<T, EndpointError>;

pub(crate) enum Endpoint {
    Local(LocalServer),
    Remote {
        ports: Vec<RemotePort>,
        /// The data directory of a local server that has refused this user.
        denied: Option<PathBuf>,
    },
}

impl Endpoint {
    /// `denied` is the data directory of a local server that has refused this user.
    pub(crate) fn remote(lists: &[ServerList], access: &Access, denied: Option<PathBuf>) -> Result<Endpoint> {
        let ports = lists.iter().flat_map(|list| &list.servers).map(|server| RemotePort::new(server, access));
        Ok(Endpoint::Remote { ports: ports.collect::<Result<_>>()?, denied })
    }

    /// Closes its sessions, which would otherwise be reported as lost.
    pub(crate) async fn close(&self) {
        if let Endpoint::Remote { ports, .. } = self {
            for port in ports {
                port.close().await;
            }
        }
    }

    /// Returns the response of the first server that has one within `time_limit`. `subject` names the resource in errors.
    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        subject: &'static str,
        target: &str,
        time_limit: Duration,
    ) -> Result<T> {
        match (self.first((Method::GET, target, None), time_limit, describe).await?, self) {
            (Ok(response), _) => Ok(response),
            (Err(failed), Endpoint::Remote { denied: Some(dir), .. }) => {
                Err(EndpointError::NotOwner { dir: dir.clone(), failed })
            }
            (Err(failed), _) => Err(EndpointError::AllFailed(subject, failed)),
        }
    }

    /// Tries one server after another, until one responds or `describe` fails. Otherwise returns the failure of each.
    async fn first<T: DeserializeOwned>(
        &self,
        (method, target, body): (Method, &str, Option<&Value>),
        time_limit: Duration,
        describe: fn(ApiError) -> Result<String>,
    ) -> Result<std::result::Result<T, Vec<(String, String)>>> {
        let late = |_| Err(io::Error::from(io::ErrorKind::TimedOut).into());
        let mut failed = Vec::new();
        match self {
            Endpoint::Local(server) => {
                match timeout(time_limit, server.call(method, target, body)).await.unwrap_or_else(late) {
                    Ok(response) => return Ok(Ok(response)),
                    Err(error) => failed.push((server.address(), describe(error)?)),
                }
            }
            Endpoint::Remote { ports, .. } => {
                for port in ports {
                    match timeout(time_limit, port.call(method.clone(), target, body))
                        .await
                        .unwrap_or_else(late)
                    {
                        Ok(response) => return Ok(Ok(response)),
                        Err(error) => failed.push((port.address.to_string(), describe(error)?)),
                    }
                }
            }
        }
        Ok(Err(failed))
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
