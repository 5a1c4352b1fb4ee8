//! Transports, which open the client's connections.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

pub use ostler_connection::Stream;
use ostler_connection::{ask, net};
use tokio::net::TcpStream;

use crate::address::ServerAddress;
use crate::error::AttemptError;

/// An attempt to connect. Dropping it cancels it.
pub type Connecting = Pin<Box<dyn Future<Output = Result<Box<dyn Stream>, AttemptError>> + Send>>;

/// Opens connections to servers. The default is [`Tcp`]; [`Options::transport`](crate::Options::transport) replaces it.
///
/// ```
/// # ostler_doctest::serve(async |servers| {
/// use ostler_client::{Connecting, Options, ServerAddress, Tcp, Transport};
///
/// /// A tunnel to the servers. Its near end has this address.
/// struct Tunnel(ServerAddress);
///
/// impl Transport for Tunnel {
///     fn connect(&self, _: &ServerAddress) -> Connecting {
///         Tcp.connect(&self.0)
///     }
/// }
///
/// # let here = servers.parse()?;
/// let client = Options::new().transport(Tunnel(here)).connect("zk1:2181").await?;
/// # Ok(()) });
/// ```
pub trait Transport: Send + Sync + 'static {
    /// Looks up the server and connects to it. Its errors are [`AttemptError::Lookup`] and [`AttemptError::Connect`].
    ///
    /// If the stream fails with [`std::io::ErrorKind::PermissionDenied`] before there is a session, a login was refused. The client then
    /// ends with [`State::AuthFailed`](crate::State::AuthFailed) instead of trying other servers.
    fn connect(&self, server: &ServerAddress) -> Connecting;
}

impl<T: Transport + ?Sized> Transport for Arc<T> {
    fn connect(&self, server: &ServerAddress) -> Connecting {
        (**self).connect(server)
    }
}

/// TCP on tokio. Every attempt [looks up](net::resolve) the name again, and [tries its addresses](net::connect_to_any) in random order.
///
/// ```
/// # ostler_doctest::serve(async |servers| {
/// use ostler_client::{Tcp, Transport};
///
/// let connection = Tcp.connect(&servers.parse()?).await?;
/// assert_eq!(connection.try_write(b"ruok")?, 4);
/// # Ok(()) });
/// ```
#[derive(Clone, Copy, Debug, Default)]
pub struct Tcp;

impl Transport for Tcp {
    fn connect(&self, server: &ServerAddress) -> Connecting {
        let server = server.clone();
        Box::pin(async move { Ok(Box::new(connect(&server).await?) as Box<dyn Stream>) })
    }
}

/// Tries all addresses of the server, in random order.
pub(crate) async fn connect(server: &ServerAddress) -> Result<TcpStream, AttemptError> {
    let lookup = |error| AttemptError::Lookup { server: server.clone(), error };
    let mut addresses = net::resolve(&server.host, server.port).await.map_err(lookup)?;
    fastrand::shuffle(&mut addresses);
    net::connect_to_any(addresses)
        .await
        .map_err(|error| AttemptError::Connect { server: server.clone(), error })
}

/// Checks with the four-letter word `isro` whether a server accepts writes.
pub(crate) async fn takes_writes(connecting: Connecting) -> bool {
    let Ok(stream) = connecting.await else { return false };
    // The answer is "rw" or "ro".
    ask(&*stream, b"isro", 16).await.is_ok_and(|answer| answer.trim_ascii() == b"rw")
}
