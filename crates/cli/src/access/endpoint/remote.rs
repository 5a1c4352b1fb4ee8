//! Calls the API at one address: by HTTP, or in a session if that is a client port (protocol, "API requests").

use std::io;

use hyper::{Method, StatusCode};
use ostler_client::ServerAddress;
use ostler_client::connection::{Client, Error};
use ostler_types::ErrorCode;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::Mutex;

use super::EndpointError;
use crate::access::ports::PortKind;
use crate::access::server_list::{HTTP_PORT, NamedServer, Scheme};
use crate::access::{self, Access, remedy, warn_if_remote};
use crate::http::{self, ApiError};
use crate::session::RECORDS;

pub(crate) const NOT_ADMIN: &str =
    "on a client port, only the super user and the users in ostler.admins may use this command";

pub(crate) struct RemotePort {
    pub(super) address: ServerAddress,
    scheme: Option<Scheme>,
    access: Access,
    way: Mutex<Way>,
}

enum Way {
    Unknown,
    Http {
        is_encrypted: bool,
        /// Serves a user whose certificate or SASL login the HTTP port does not see.
        client_port: Option<u16>,
    },
    /// The session is kept, because a command that polls would otherwise fill the session records.
    ClientPort(u16, Option<Client>),
}

impl RemotePort {
    pub(super) fn new(server: &NamedServer, access: &Access) -> Result<RemotePort, EndpointError> {
        let address = server.http_address();
        if server.scheme == Some(Scheme::Https) && !access.is_encrypted() {
            return Err(EndpointError::Invalid(format!(
                "https://{address}: HTTPS needs a trust store from --client-configuration"
            )));
        }
        Ok(RemotePort {
            address,
            scheme: server.scheme,
            access: access.clone(),
            way: Mutex::new(Way::Unknown),
        })
    }

    /// Returns the server's id if an administrator's calls reach it in a session.
    pub(super) async fn server_in_session(&self) -> Option<i64> {
        // Only a call that needs rights shows whether the HTTP port grants them.
        let _: Result<Value, _> = self.call(Method::GET, &http::target("tenants", &[]), None).await;
        if !matches!(*self.way.lock().await, Way::ClientPort(..)) {
            return None;
        }
        let overview: Value = self.call(Method::GET, &http::target("overview", &[]), None).await.ok()?;
        overview["server"].as_i64()
    }

    pub(super) async fn close(&self) {
        if let Way::ClientPort(_, session) = &mut *self.way.lock().await
            && let Some(client) = session.take()
        {
            access::close(&client).await;
        }
    }

    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        target: &str,
        body: Option<&Value>,
    ) -> Result<T, ApiError> {
        let mut way = self.way.lock().await;
        loop {
            *way = match &mut *way {
                Way::Unknown => self.choose().await?,
                &mut Way::Http { is_encrypted, client_port } => {
                    let response = self.call_by_http(is_encrypted, (method.clone(), target, body)).await;
                    let status = response.as_ref().err().and_then(ApiError::status);
                    match (status, client_port) {
                        (Some(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN), Some(port)) => {
                            Way::ClientPort(port, None)
                        }
                        _ => return response,
                    }
                }
                Way::ClientPort(port, session) => {
                    return self.call_in_session(*port, session, (method, target, body)).await;
                }
            };
        }
    }

    async fn choose(&self) -> Result<Way, ApiError> {
        if let Some(scheme) = self.scheme {
            return Ok(Way::Http { is_encrypted: scheme == Scheme::Https, client_port: None });
        }
        // The probe has no effect, whatever its failure.
        let kind = self.access.identify(&self.address).await.map_err(|error| {
            io::Error::other(format!("{error}. Check that the server is running, and that this is its client port or its HTTP port (admin.serverPort, {HTTP_PORT} by default)"))
        })?;
        let has_credentials = self.access.logs_in() || self.access.is_encrypted();
        Ok(match kind {
            PortKind::Other => Way::ClientPort(self.address.port, None),
            PortKind::Http { is_encrypted, client_port } if is_encrypted == self.access.is_encrypted() => {
                Way::Http { is_encrypted, client_port: client_port.filter(|_| has_credentials) }
            }
            PortKind::Http { client_port: Some(port), .. } => Way::ClientPort(port, None),
            PortKind::Http { client_port: None, .. } => {
                return Err(io::Error::other(
                    "this port has no HTTPS: write http:// before it to use it without encryption",
                )
                .into());
            }
        })
    }

    async fn call_by_http<T: DeserializeOwned>(
        &self,
        is_encrypted: bool,
        (method, target, body): Call<'_>,
    ) -> Result<T, ApiError> {
        let (server, identity) = (&self.address, self.access.identities.first());
        let tls = self.access.https().map_err(io::Error::other)?.filter(|_| is_encrypted);
        if identity.is_some() && !is_encrypted {
            warn_if_remote(server).await;
        }
        let connecting = http::connect(&server.host, server.port, tls.as_ref());
        http::call(method, connecting, server, target, identity.map(String::as_str), body).await
    }

    async fn call_in_session<T: DeserializeOwned>(
        &self,
        port: u16,
        session: &mut Option<Client>,
        (method, target, body): Call<'_>,
    ) -> Result<T, ApiError> {
        let client = match session {
            Some(client) => client,
            None => {
                let opened =
                    self.access.open(&ServerAddress { port, ..self.address.clone() }.to_string()).await;
                let hint = |error| {
                    io::Error::other(format!("{error}. Its HTTP port (admin.serverPort) needs no session"))
                };
                session.insert(opened.map_err(hint)?)
            }
        };
        let fields = [
            ("method", method.to_string()),
            ("target", target.to_owned()),
            ("body", body.map(Value::to_string).unwrap_or_default()),
        ];
        let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        let denied = |message: String| ApiError::Refused {
            status: StatusCode::FORBIDDEN,
            message,
            code: String::new(),
            remedy: String::new(),
        };
        let error = match client.get_data(&format!("{RECORDS}/api/{form}"), false).await {
            Ok((data, _)) => {
                let data = data.unwrap_or_default();
                let status = data.get(..3).and_then(|digits| StatusCode::from_bytes(digits).ok());
                let response = status
                    .zip(data.get(4..))
                    .ok_or_else(|| ApiError::NoResponse("the reply has no status".into()))?;
                return http::decode(response.0, response.1);
            }
            Err(error) => error,
        };
        Err(match error.code() {
            Some(ErrorCode::NoAuth) => denied(NOT_ADMIN.to_owned()),
            Some(ErrorCode::NoNode) => io::Error::other(
                "not an Ostler server, or an older release: give its HTTP port (admin.serverPort)",
            )
            .into(),
            code => {
                // Any other error code leaves the connection open.
                if code.is_none() || !remedy(code).is_empty() {
                    *session = None;
                }
                match error {
                    _ if !remedy(code).is_empty() => denied(error.to_string()),
                    Error::NotSent(_) => io::Error::other(error.to_string()).into(),
                    error => ApiError::NoResponse(error.into()),
                }
            }
        })
    }
}

/// The method, the target and the body of a request.
type Call<'a> = (Method, &'a str, Option<&'a Value>);
