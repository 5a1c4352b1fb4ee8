//! API errors: an HTTP status, a machine-readable code, and a message and remedy for the user.

use std::fmt::Display;

use hyper::StatusCode;
use hyper::header::{ALLOW, HeaderName, HeaderValue, RETRY_AFTER};
use ostler_runtime::limits::memory::NoMemory;
use ostler_types::ErrorCode;
use serde_json::{Value, json};

use super::response::JSON;
use super::{Response, reply};
use crate::state_reader::QueryError;

pub(crate) type Result<T, E = ApiError> = std::result::Result<T, E>;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ApiError {
    pub status: StatusCode,
    /// One of the codes in docs/reference/http-api.md, "Errors".
    pub(crate) code: &'static str,
    pub(crate) message: String,
    remedy: String,
    /// An extra response header, such as `Retry-After` or `Allow`.
    hint: Option<Box<(HeaderName, String)>>,
}

impl From<NoMemory> for ApiError {
    fn from(error: NoMemory) -> ApiError {
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "no_room", error.to_string(), NoMemory::REMEDY)
            .retry_after(1)
    }
}

impl From<QueryError> for ApiError {
    fn from(error: QueryError) -> ApiError {
        match error {
            QueryError::Stopping => ApiError::not_serving("This server is stopping."),
            QueryError::Replaced => ApiError::not_serving(
                "A snapshot from the leader replaced this server's data during the request.",
            ),
            QueryError::NoMemory(error) => error.into(),
        }
    }
}

impl ApiError {
    pub(crate) fn new(
        status: StatusCode,
        code: &'static str,
        message: impl Into<String>,
        remedy: impl Into<String>,
    ) -> ApiError {
        ApiError { status, code, message: message.into(), remedy: remedy.into(), hint: None }
    }

    /// Adds a `Retry-After` header.
    pub(crate) fn retry_after(self, seconds: u64) -> ApiError {
        ApiError { hint: Some(Box::new((RETRY_AFTER, seconds.to_string()))), ..self }
    }

    /// The resource supports only `methods`.
    pub(crate) fn bad_method(resource: &str, methods: &str) -> ApiError {
        let (message, remedy) = (format!("Method not allowed for {resource}."), format!("Use {methods}."));
        let error = ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "bad_method", message, remedy);
        ApiError { hint: Some(Box::new((ALLOW, methods.to_owned()))), ..error }
    }

    /// The request is invalid.
    pub(crate) fn bad_request(message: impl Display) -> ApiError {
        let remedy = "See docs/reference/http-api.md for the parameters of this request.";
        ApiError::new(StatusCode::BAD_REQUEST, "bad_request", message.to_string(), remedy)
    }

    pub(crate) fn not_allowed(message: impl Into<String>, remedy: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::FORBIDDEN, "not_allowed", message, remedy)
    }

    pub(crate) fn no_node(path: &str) -> ApiError {
        let remedy = "Check the path. The znode may have been deleted.";
        ApiError::new(StatusCode::NOT_FOUND, "no_node", format!("Znode {path} not found."), remedy)
    }

    pub(crate) fn not_serving(why: impl Into<String>) -> ApiError {
        let remedy = "Try again, or use another server.";
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "not_serving", why, remedy).retry_after(1)
    }

    /// A write was sent, but its outcome is unknown.
    pub(crate) fn unknown(why: impl Display) -> ApiError {
        let message = format!("The outcome of the change is unknown: {why}.");
        let remedy = "Check whether it was applied before you retry.";
        ApiError::new(StatusCode::GATEWAY_TIMEOUT, "unknown", message, remedy)
    }

    /// Converts the error with which the ensemble rejected a write to the znode at `path`.
    pub(crate) fn refused(error: ErrorCode, path: &str) -> ApiError {
        let conflict =
            |code, message: String, remedy: &str| ApiError::new(StatusCode::CONFLICT, code, message, remedy);
        match error {
            ErrorCode::NoNode => ApiError::no_node(path),
            ErrorCode::NoAuth => ApiError::not_allowed(
                format!("Permission denied: the ACL does not allow this operation on {path}."),
                "Log in as a user that the ACL allows, or as the super user.",
            ),
            ErrorCode::NodeExists => conflict(
                "node_exists",
                format!("{path} already exists."),
                "Choose another name, or update the existing znode.",
            ),
            ErrorCode::BadVersion => conflict(
                "bad_version",
                format!("Version conflict: {path} has changed since it was read."),
                "Read it again, and retry the change if it is still needed.",
            ),
            ErrorCode::NotEmpty => conflict(
                "not_empty",
                format!("{path} has children."),
                "Delete them first, or delete recursively.",
            ),
            ErrorCode::NoChildrenForEphemerals => conflict(
                "no_children_for_ephemerals",
                format!("The parent of {path} is ephemeral, and ephemeral znodes cannot have children."),
                "Choose another parent.",
            ),
            ErrorCode::QuotaExceeded => conflict(
                "quota_exceeded",
                format!("Quota exceeded: cannot write {path}."),
                "Delete znodes in the quota's subtree, or raise the quota.",
            ),
            ErrorCode::ThrottledOp => ApiError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "no_room",
                "The servers are out of disk space for the log, or low on memory. Nothing was changed.",
                "Free disk space, or delete znodes. `overview` shows which resource is exhausted.",
            ),
            ErrorCode::InvalidAcl => ApiError::bad_request("the ACL is empty or has an invalid entry"),
            ErrorCode::BadArguments => ApiError::bad_request(format!("{path} is not a valid znode path")),
            ErrorCode::Unimplemented => {
                ApiError::bad_request("not enabled on this server: TTL znodes need extendedTypesEnabled")
            }
            ErrorCode::NotReadOnly => ApiError::not_serving("The server cannot reach a quorum."),
            other => ApiError::new(
                StatusCode::INTERNAL_SERVER_ERROR,
                "refused",
                format!("The change of {path} was refused: {other}."),
                "Nothing was changed. See the server's log for details.",
            ),
        }
    }

    /// Returns the message and the remedy as one string.
    pub(crate) fn text(&self) -> String {
        format!("{} {}", self.message, self.remedy)
    }

    pub(crate) fn json(&self) -> Value {
        let ApiError { code, message, remedy, .. } = self;
        json!({ "code": code, "message": message, "remedy": remedy })
    }

    pub(crate) fn response(&self) -> Response {
        let body = json!({ "error": self.json() });
        let mut response = reply(self.status, JSON, body.to_string());
        if let Some((name, value)) = self.hint.as_deref() {
            let value =
                HeaderValue::from_str(value).expect("numbers and method names are valid header values");
            response.headers_mut().insert(name, value);
        }
        response
    }
}
