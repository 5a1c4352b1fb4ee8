//! Minimal HTTP client: one request per connection, with optional TLS.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use ostler_tls::rustls::ClientConfig;
use ostler_tls::rustls::pki_types::ServerName;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// Timeout for a whole request. Servers respond to a membership change within two seconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum size of a response body.
const MAX_ANSWER_BYTES: usize = 8 << 20;

/// Error from an HTTP request.
#[derive(Debug, thiserror::Error)]
pub(super) enum HttpError {
    #[error("timed out after {} s", REQUEST_TIMEOUT.as_secs())]
    TimedOut,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
    #[error("{0}")]
    Other(String),
}

/// An HTTP endpoint.
pub(super) struct Endpoint {
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) tls: Option<Arc<ClientConfig>>,
}

impl Endpoint {
    pub(super) async fn get(
        &self,
        path: &str,
        authorization: Option<&str>,
    ) -> Result<(StatusCode, Value), HttpError> {
        self.send(Method::GET, path, authorization, None).await
    }

    pub(super) async fn post(
        &self,
        path: &str,
        authorization: &str,
        body: &Value,
    ) -> Result<(StatusCode, Value), HttpError> {
        self.send(Method::POST, path, Some(authorization), Some(body)).await
    }

    /// Returns the status and the JSON body (`Null` if the body is not JSON).
    async fn send(
        &self,
        method: Method,
        path: &str,
        authorization: Option<&str>,
        body: Option<&Value>,
    ) -> Result<(StatusCode, Value), HttpError> {
        let host = if self.host.contains(':') { format!("[{}]", self.host) } else { self.host.clone() };
        let mut request =
            Request::builder().method(method).uri(path).header(HOST, format!("{host}:{}", self.port));
        if let Some(authorization) = authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        if body.is_some() {
            request = request.header(CONTENT_TYPE, "application/json");
        }
        let body = Bytes::from(body.map(Value::to_string).unwrap_or_default());
        let request = request.body(Full::new(body)).map_err(|error| HttpError::Other(error.to_string()))?;
        timeout(REQUEST_TIMEOUT, self.exchange(request)).await.map_err(|_| HttpError::TimedOut)?
    }

    async fn exchange(&self, request: Request<Full<Bytes>>) -> Result<(StatusCode, Value), HttpError> {
        let socket = TcpStream::connect((self.host.as_str(), self.port)).await?;
        let Some(config) = &self.tls else { return send_request(TokioIo::new(socket), request).await };
        let name =
            ServerName::try_from(self.host.clone()).map_err(|error| HttpError::Other(error.to_string()))?;
        let stream = TlsConnector::from(config.clone()).connect(name, socket).await?;
        send_request(TokioIo::new(stream), request).await
    }
}

async fn send_request(
    stream: impl hyper::rt::Read + hyper::rt::Write + Unpin + Send + 'static,
    request: Request<Full<Bytes>>,
) -> Result<(StatusCode, Value), HttpError> {
    let (mut sender, connection) = http1::handshake(stream).await?;
    // The task ends when the sender is dropped. Its errors surface through the sender.
    tokio::spawn(async move {
        let _ = connection.await;
    });
    let response = sender.send_request(request).await?;
    let status = response.status();
    let body = Limited::new(response.into_body(), MAX_ANSWER_BYTES).collect().await;
    let body = body.map_err(|error| HttpError::Other(error.to_string()))?.to_bytes();
    Ok((status, serde_json::from_slice(&body).unwrap_or(Value::Null)))
}
