//! Minimal HTTP client: one request per connection, with optional TLS.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use hyper::{Method, Request, StatusCode};
use ostler_client::connection::net::timeout;
use ostler_tls::rustls::ClientConfig;
use ostler_types::member::host_port;
use serde_json::Value;

use crate::http;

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
        let mut request =
            Request::builder().method(method).uri(path).header(HOST, host_port(&self.host, self.port));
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
        let connection = http::connect(&self.host, self.port, self.tls.as_ref()).await?;
        let response = http::exchange(connection, request, MAX_ANSWER_BYTES).await;
        let (status, body) = response.map_err(|error| HttpError::Other(error.to_string()))?;
        Ok((status, serde_json::from_slice(&body).unwrap_or(Value::Null)))
    }
}
