//! A client of a server's HTTP API, with one request per connection.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use ostler_client::ServerAddress;
use ostler_client::connection::net::{self, timeout};
use ostler_tls::rustls::ClientConfig;
use ostler_tls::rustls::pki_types::ServerName;
use ostler_types::text::OneLine;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

/// Timeout for a whole request. The server waits some seconds for members that do not respond.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum size of a response body, enough for a list of a million sessions.
const MAX_BODY_BYTES: usize = 256 << 20;

/// Error from a request to the API.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ApiError {
    #[error("timed out after {} s", REQUEST_TIMEOUT.as_secs())]
    TimedOut,
    #[error(transparent)]
    Connect(#[from] io::Error),
    #[error("no HTTP response: {0}")]
    NoResponse(Box<dyn std::error::Error + Send + Sync>),
    #[error("{message}")]
    Refused { status: StatusCode, message: String, code: String, remedy: String },
    #[error("invalid response: {0}")]
    Unreadable(#[from] serde_json::Error),
}

impl ApiError {
    pub(crate) fn status(&self) -> Option<StatusCode> {
        match self {
            ApiError::Refused { status, .. } => Some(*status),
            _ => None,
        }
    }
}

/// An entry of `no_answer`: a server that did not respond to the one that was asked.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct NoAnswer {
    pub(crate) server: i64,
    pub(crate) error: String,
}

impl NoAnswer {
    /// Returns the name of the server, and the error without that name.
    pub(crate) fn gap(&self) -> (String, String) {
        let server = format!("server {}", self.server);
        let error = self.error.strip_prefix(&format!("{server} is ")).unwrap_or(&self.error);
        (server, error.to_owned())
    }
}

/// A connection, with or without TLS.
pub(crate) trait Connection: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> Connection for T {}

pub(crate) async fn connect(
    host: &str,
    port: u16,
    tls: Option<&Arc<ClientConfig>>,
) -> io::Result<Box<dyn Connection>> {
    let socket = net::connect(host, port).await?;
    let Some(config) = tls else { return Ok(Box::new(socket)) };
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    Ok(Box::new(TlsConnector::from(config.clone()).connect(name, socket).await?))
}

/// Sends a request, and returns the status and the body of the response.
pub(crate) async fn exchange(
    connection: impl Connection,
    request: Request<Full<Bytes>>,
    max_bytes: usize,
) -> Result<(StatusCode, Bytes), Box<dyn std::error::Error + Send + Sync>> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(connection)).await?;
    // The task ends when the sender is dropped. Its errors surface through the sender.
    tokio::spawn(connection);
    let response = sender.send_request(request).await?;
    let status = response.status();
    Ok((status, Limited::new(response.into_body(), max_bytes).collect().await?.to_bytes()))
}

/// Returns the path and query of a resource of the API.
pub(crate) fn target(resource: &str, parameters: &[(&str, String)]) -> String {
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(parameters).finish();
    format!("/api/v1/{resource}?{query}")
}

/// Reads the JSON at `target`. `identity` is USER:PASSWORD of the digest scheme.
pub(crate) async fn get<T: DeserializeOwned>(
    connecting: impl Future<Output = io::Result<impl Connection>>,
    server: &ServerAddress,
    target: &str,
    identity: Option<&str>,
) -> Result<T, ApiError> {
    call(Method::GET, connecting, server, target, identity, None).await
}

/// Like [`get`], for any method, and with an optional body.
pub(crate) async fn call<T: DeserializeOwned>(
    method: Method,
    connecting: impl Future<Output = io::Result<impl Connection>>,
    server: &ServerAddress,
    target: &str,
    identity: Option<&str>,
    body: Option<&serde_json::Value>,
) -> Result<T, ApiError> {
    let request = Request::builder().method(method).uri(target).header(HOST, server.to_string());
    let mut request = request.header(CONTENT_TYPE, "application/json");
    if let Some(identity) = identity {
        request = request.header(AUTHORIZATION, format!("digest {identity}").into_bytes());
    }
    let body = body.map(ToString::to_string).unwrap_or_default();
    let request = request.body(Full::from(body)).map_err(io::Error::other)?;
    let response =
        async { exchange(connecting.await?, request, MAX_BODY_BYTES).await.map_err(ApiError::NoResponse) };
    let (status, body) = timeout(REQUEST_TIMEOUT, response).await.map_err(|_| ApiError::TimedOut)??;
    decode(status, &body)
}

/// Returns the JSON of a response, or its error.
pub(crate) fn decode<T: DeserializeOwned>(status: StatusCode, body: &[u8]) -> Result<T, ApiError> {
    if status.is_success() {
        return Ok(serde_json::from_slice(body)?);
    }
    let json: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let message = json["error"]["message"]
        .as_str()
        .map_or_else(|| format!("{status}: {:.200}", String::from_utf8_lossy(body).trim()), str::to_owned);
    let [code, remedy] =
        ["code", "remedy"].map(|key| OneLine(json["error"][key].as_str().unwrap_or_default()).to_string());
    Err(ApiError::Refused { status, message: OneLine(message).to_string(), code, remedy })
}
