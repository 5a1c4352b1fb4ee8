//! Tests of servers that run in the process of the test.

mod admin;
mod client;
mod golden;
mod hostile;
mod http_api;
mod logins;
mod metrics;
mod settings_documented;
mod tls;
