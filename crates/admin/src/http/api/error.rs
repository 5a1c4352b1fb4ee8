//! Errors as clients see them: a status, a word for programs, and cause and remedy for people.

use std::fmt::Display;

use hyper::StatusCode;
use hyper::header::{ALLOW, HeaderName, HeaderValue, RETRY_AFTER};
use ostler_types::ErrorCode;
use serde_json::{Value, json};

use crate::http::{Response, reply};

pub(super) type Result<T, E = ApiError> = std::result::Result<T, E>;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ApiError {
    pub status: StatusCode,
    /// One of those in docs/reference/http-api.md, "Errors".
    pub(crate) code: &'static str,
    message: String,
    remedy: String,
    /// What HTTP has a header for.
    hint: Option<Box<(HeaderName, String)>>,
}

impl ApiError {
    pub(super) fn new(
        status: StatusCode,
        code: &'static str,
        message: impl Into<String>,
        remedy: impl Into<String>,
    ) -> ApiError {
        ApiError { status, code, message: message.into(), remedy: remedy.into(), hint: None }
    }

    /// It may be better after so many seconds.
    pub(super) fn retry_after(self, seconds: u64) -> ApiError {
        ApiError { hint: Some(Box::new((RETRY_AFTER, seconds.to_string()))), ..self }
    }

    /// The resource has these methods only.
    pub(super) fn bad_method(resource: &str, methods: &str) -> ApiError {
        let (message, remedy) = (format!("{resource} has no such method."), format!("Use {methods}."));
        let error = ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "bad_method", message, remedy);
        ApiError { hint: Some(Box::new((ALLOW, methods.to_owned()))), ..error }
    }

    /// Something in the request is wrong.
    pub(super) fn bad_request(message: impl Display) -> ApiError {
        let remedy = "See docs/reference/http-api.md for what this request takes.";
        ApiError::new(StatusCode::BAD_REQUEST, "bad_request", message.to_string(), remedy)
    }

    pub(super) fn not_allowed(message: impl Into<String>, remedy: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::FORBIDDEN, "not_allowed", message, remedy)
    }

    pub(super) fn no_node(path: &str) -> ApiError {
        let remedy = "Look at its parent: it may have been deleted meanwhile.";
        ApiError::new(StatusCode::NOT_FOUND, "no_node", format!("There is no znode {path}."), remedy)
    }

    pub(super) fn not_serving(why: impl Into<String>) -> ApiError {
        let remedy = "Try again, or ask another server.";
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "not_serving", why, remedy).retry_after(1)
    }

    /// A change was sent, and nobody knows what came of it.
    pub(super) fn unknown(why: impl Display) -> ApiError {
        let message = format!("The change may have been made or not: {why}.");
        let remedy = "Look whether it was made before you repeat it.";
        ApiError::new(StatusCode::GATEWAY_TIMEOUT, "unknown", message, remedy)
    }

    /// The ensemble has refused a change of the znode at `path`.
    pub(super) fn refused(error: ErrorCode, path: &str) -> ApiError {
        let conflict =
            |code, message: String, remedy: &str| ApiError::new(StatusCode::CONFLICT, code, message, remedy);
        match error {
            ErrorCode::NoNode => ApiError::no_node(path),
            ErrorCode::NoAuth => ApiError::not_allowed(
                format!("The access control list does not allow this for {path}."),
                "Log in as a user whom the list names, or as the super user.",
            ),
            ErrorCode::NodeExists => conflict(
                "node_exists",
                format!("{path} exists already."),
                "Choose another name, or change the znode that is there.",
            ),
            ErrorCode::BadVersion => conflict(
                "bad_version",
                format!("Somebody has changed {path} meanwhile."),
                "Read it again, and repeat the change if it still makes sense.",
            ),
            ErrorCode::NotEmpty => conflict(
                "not_empty",
                format!("{path} has children."),
                "Delete them first, or delete recursively.",
            ),
            ErrorCode::NoChildrenForEphemerals => conflict(
                "no_children_for_ephemerals",
                format!("The parent of {path} is ephemeral, and such znodes have no children."),
                "Choose another parent.",
            ),
            ErrorCode::QuotaExceeded => conflict(
                "quota_exceeded",
                format!("A quota leaves no room for this change of {path}."),
                "Delete something below the quota, or raise it.",
            ),
            ErrorCode::ThrottledOp => ApiError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "no_room",
                "The servers have no room for this: the disk of the log is full, or memory is short. Nothing was changed.",
                "Free some space on the disk, or delete znodes. `overview` tells which.",
            ),
            ErrorCode::InvalidAcl => {
                ApiError::bad_request("the access control list is empty, or an entry of it is not valid")
            }
            ErrorCode::BadArguments => ApiError::bad_request(format!("{path} cannot be a znode's path")),
            ErrorCode::Unimplemented => ApiError::bad_request(
                "the server's settings do not allow this: znodes with a time to live need extendedTypesEnabled",
            ),
            ErrorCode::NotReadOnly => ApiError::not_serving("The server has no contact to a majority."),
            other => ApiError::new(
                StatusCode::INTERNAL_SERVER_ERROR,
                "refused",
                format!("The change of {path} was refused: {other}."),
                "Nothing was changed. The server's log may say more.",
            ),
        }
    }

    /// Cause and remedy as one text.
    pub(crate) fn text(&self) -> String {
        format!("{} {}", self.message, self.remedy)
    }

    pub(super) fn json(&self) -> Value {
        let ApiError { code, message, remedy, .. } = self;
        json!({ "code": code, "message": message, "remedy": remedy })
    }

    pub(super) fn response(&self) -> Response {
        let body = json!({ "error": self.json() });
        let mut response = reply(self.status, super::JSON, body.to_string());
        if let Some((name, value)) = self.hint.as_deref() {
            let value = HeaderValue::from_str(value).expect("numbers and names of methods are plain text");
            response.headers_mut().insert(name, value);
        }
        response
    }
}
