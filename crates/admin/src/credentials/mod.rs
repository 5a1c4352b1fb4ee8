//! The users and passwords of a running server: checks them for HTTP clients, and replaces them without a restart.

mod in_use;
mod login_throttle;
mod logins;
mod reload;
mod sasl_login;

pub(crate) use in_use::Credentials;
pub(crate) use logins::Login;
pub(crate) use reload::{SUPER_DIGEST, new_mistake, reload, secrets_of};
