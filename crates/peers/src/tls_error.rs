//! Messages for TLS errors on connections between servers.

use std::io;

use ostler_platform::tls::Keys;
use ostler_tls::{Side, explain, rustls};

/// Adds cause and remedy to a TLS error. A peer that rejects our certificate reports that after the handshake.
pub(crate) fn explain_io_error(error: io::Error, side: Side, keys: &Keys) -> io::Error {
    match tls_error(&error) {
        Some(tls) => io::Error::other(between_servers(tls, side, keys)),
        None => error,
    }
}

pub(crate) fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

/// Rewords a client/server TLS error for a connection between two servers. If this one has dialed, its status gets the error too.
pub(crate) fn between_servers(error: &rustls::Error, side: Side, keys: &Keys) -> String {
    let text = explain(error, side, &keys.current().stores.trust_store());
    match side {
        Side::Server => text.replace("the client", "the other server"),
        Side::Client => {
            let text = text.replace("the server", "the other server").replace("this client", "this server");
            keys.dial_failed(&text);
            text
        }
    }
}
