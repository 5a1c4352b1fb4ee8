//! Response types and constructors.

use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::StatusCode;
use hyper::body::Bytes;
use hyper::header::{CONTENT_TYPE, HeaderValue};

pub(super) const JSON: &str = "application/json";

/// The error that ends a body prematurely.
pub(crate) type BodyError = Box<dyn std::error::Error + Send + Sync>;
/// A buffered or streamed body.
pub(crate) type Body = UnsyncBoxBody<Bytes, BodyError>;
pub(crate) type Response = hyper::Response<Body>;

pub(crate) fn reply(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> Response {
    let mut response = Response::new(whole(body));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Builds a plain-text response.
pub(super) fn plain(status: StatusCode, text: impl Into<Bytes>) -> Response {
    reply(status, "text/plain; charset=utf-8", text)
}

pub(super) fn whole(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}
