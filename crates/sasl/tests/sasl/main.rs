//! Tests of logins through the public API.

mod kerberos;
mod logins;
mod recorded;
