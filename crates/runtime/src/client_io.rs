//! The client ports: accepting connections, TLS, logins, and the I/O workers.

pub mod acceptor;
pub mod logins;
mod socket_buffers;
pub mod tls;
pub mod worker;
