//! The client ports: accepting connections, TLS, logins, and the I/O workers.

pub mod acceptor;
pub mod logins;
pub mod tls;
pub mod worker;
