//! The sender of a request, and its identities.

use std::net::{Ipv4Addr, SocketAddr};

use hyper::StatusCode;
use ostler_types::AuthId;

use crate::credentials::Login;
use crate::http::Client;
use crate::http::error::ApiError;

/// The sender of a request.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    pub(crate) client: Client,
    /// The identities that a client of the ensemble would have.
    pub identities: Vec<AuthId>,
    /// Whether the request names this server in `Host` and passed no proxy. Only a direct request has an `ip` identity.
    pub(crate) is_direct: bool,
    pub(crate) is_proxied: bool,
    /// Whether the sender has a trusted certificate, or the password of a user that an ACL or a setting names.
    pub(crate) is_verified: bool,
    pub(crate) is_logged_in: bool,
}

impl Caller {
    pub(crate) fn add(&mut self, login: Login) {
        self.identities.extend(login.identities);
        self.is_verified |= login.is_known;
        self.is_logged_in = true;
    }

    /// The peer address for a session. It is unspecified, and gives no identity, unless the request is direct.
    pub(crate) fn address(&self) -> SocketAddr {
        if self.is_direct { self.client.address } else { (Ipv4Addr::UNSPECIFIED, 0).into() }
    }

    pub(crate) fn is_super(&self) -> bool {
        self.identities.iter().any(|id| id.scheme == "super")
    }

    /// Returns an access error: 401 if a login may help, otherwise 403.
    pub(crate) fn refusal(&self, why: &str) -> ApiError {
        if self.is_logged_in {
            return ApiError::not_allowed(why, "Log in as a different user.");
        }
        ApiError::new(StatusCode::UNAUTHORIZED, "login_needed", why, "Log in.")
    }
}
