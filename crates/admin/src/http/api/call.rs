//! The request and the response of a handler.

use hyper::StatusCode;
use hyper::body::Bytes;
use hyper::header::{CONTENT_TYPE, HeaderValue, SET_COOKIE};
use hyper::http::request::Parts;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::query::Query;
use crate::http::response::JSON;
use crate::http::{ApiError, Client, Response, Result, reply};

pub(super) const ROOT: &str = "/api/v1/";

/// A request whose body has been read completely.
pub(super) struct Call {
    pub(super) parts: Parts,
    pub(super) client: Client,
    pub(super) body: Bytes,
}

/// A successful response.
pub(super) struct ApiResponse(pub(super) Response);

impl ApiResponse {
    pub(super) fn json(value: &impl Serialize) -> Result<ApiResponse> {
        ApiResponse::with_status(StatusCode::OK, value)
    }

    pub(super) fn with_status(status: StatusCode, value: &impl Serialize) -> Result<ApiResponse> {
        let body = serde_json::to_vec(value).expect("responses always serialize");
        Ok(ApiResponse(reply(status, JSON, body)))
    }

    pub(super) fn with_cookie(mut self, cookie: String) -> ApiResponse {
        let cookie = HeaderValue::from_str(&cookie).expect("a cookie is a valid header value");
        self.0.headers_mut().append(SET_COOKIE, cookie);
        self
    }
}

impl Call {
    pub(super) fn query(&self) -> Query {
        Query::parse(self.parts.uri.query().unwrap_or_default())
    }

    /// Parses the body as JSON.
    pub(super) fn body<T: DeserializeOwned>(&self) -> Result<T> {
        serde_json::from_slice(&self.body)
            .map_err(|error| ApiError::bad_request(format!("the body: {error}")))
    }

    /// Returns the `ID` in a path such as `sessions/ID`.
    pub(super) fn id(&self) -> &str {
        resource(self.parts.uri.path()).split_once('/').map_or("", |(_, id)| id)
    }

    /// Requires a JSON content type, which a cross-site HTML form cannot send.
    pub(super) fn require_json(&self) -> Result<()> {
        let given =
            self.parts.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let media_type = given.split(';').next().unwrap_or_default().trim();
        if media_type.eq_ignore_ascii_case(JSON) {
            return Ok(());
        }
        let message = "This request needs the header Content-Type: application/json.";
        let status = StatusCode::UNSUPPORTED_MEDIA_TYPE;
        Err(ApiError::new(
            status,
            "not_json",
            message,
            "Send JSON with this header, even if the request has no body.",
        ))
    }
}

pub(super) fn resource(path: &str) -> &str {
    path.strip_prefix(ROOT).unwrap_or_default()
}
