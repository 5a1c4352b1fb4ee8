//! TCP connections to host names, for networks in which a name server is slow or an address drops packets.
//!
//! The functions share the results of lookups within the process. No lookup is cancelled, so a caller that has timed out gets the late
//! answer at its next attempt.

mod lookups;

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::error::Elapsed;
use tokio::time::sleep;

use lookups::Lookups;

/// Time after which the next address is tried beside the earlier ones: the "Connection Attempt Delay" of RFC 8305.
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);

static LOOKUPS: LazyLock<Arc<Lookups>> = LazyLock::new(Arc::default);

/// Returns the addresses of `host`.
///
/// A call starts a lookup unless one is running. If that takes more than 200 ms, a result of the last 30 s is returned instead.
///
/// ```
/// # ostler_doctest::serve(async |_| {
/// let addresses = ostler_connection::net::resolve("localhost", 2181).await?;
/// assert!(addresses.iter().all(|address| address.ip().is_loopback()));
/// # Ok(()) });
/// ```
///
/// # Errors
/// The lookup has failed.
pub async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let mut addresses = LOOKUPS.resolve(host, |host| Ok((host, 0).to_socket_addrs()?.collect())).await?;
    addresses.iter_mut().for_each(|address| address.set_port(port));
    Ok(addresses)
}

/// [Resolves](resolve) `host`, and connects to [one of its addresses](connect_to_any).
///
/// ```
/// # ostler_doctest::serve(async |servers| {
/// let server: std::net::SocketAddr = servers.parse()?;
/// let stream = ostler_connection::net::connect("localhost", server.port()).await?;
/// assert_eq!(stream.peer_addr()?.port(), server.port());
/// # Ok(()) });
/// ```
///
/// # Errors
/// The lookup has failed, or every address has.
pub async fn connect(host: &str, port: u16) -> io::Result<TcpStream> {
    connect_to_any(resolve(host, port).await?).await
}

/// Returns the first connection to one of `addresses`, with `TCP_NODELAY`.
///
/// The attempts start in order, each when another has failed or 250 ms after the last. The earlier ones continue meanwhile.
///
/// ```
/// # ostler_doctest::serve(async |servers| {
/// let (closed, open) = ("127.0.0.1:0".parse()?, servers.parse()?);
/// let stream = ostler_connection::net::connect_to_any(vec![closed, open]).await?;
/// assert_eq!(stream.peer_addr()?, open);
/// # Ok(()) });
/// ```
///
/// # Errors
/// The last failure, if all attempts have failed.
pub async fn connect_to_any(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let stream = match addresses[..] {
        [only] => TcpStream::connect(only).await?,
        _ => first_success(Vec::from_iter(addresses.into_iter().map(TcpStream::connect))).await?,
    };
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Like [`tokio::time::timeout`], but does not count up to 30 s in which this process awaits a name server.
///
/// With a silent first name server, glibc takes 5 s for each lookup, which is more than most limits for a server's response. The lookups
/// of all tasks count, because a client connects in a task of its own.
///
/// ```
/// # ostler_doctest::serve(async |servers| {
/// use ostler_connection::net::{connect, timeout};
///
/// let port = servers.parse::<std::net::SocketAddr>()?.port();
/// timeout(std::time::Duration::from_secs(10), connect("localhost", port)).await??;
/// # Ok(()) });
/// ```
///
/// # Errors
/// The limit has passed.
pub fn timeout<F: Future>(limit: Duration, future: F) -> impl Future<Output = Result<F::Output, Elapsed>> {
    // Boxed, because an `async fn` would otherwise hold the future twice.
    LOOKUPS.timeout(limit, Box::pin(future))
}

async fn first_success<T: Send + 'static>(
    attempts: Vec<impl Future<Output = io::Result<T>> + Send + 'static>,
) -> io::Result<T> {
    let (mut waiting, mut running) = (attempts.into_iter(), JoinSet::new());
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    loop {
        if let Some(attempt) = waiting.next() {
            running.spawn(attempt);
        }
        tokio::select! {
            ended = running.join_next() => match ended.transpose()? {
                Some(Ok(connected)) => return Ok(connected),
                Some(Err(error)) => failure = error,
                None => return Err(failure),
            },
            () = sleep(NEXT_ADDRESS_DELAY), if waiting.len() > 0 => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEVER: Duration = Duration::from_secs(3_600);

    /// Each attempt ends after its delay, and succeeds with its index or fails.
    async fn winner(attempts: &[(Duration, bool)]) -> io::Result<usize> {
        let attempt = |(index, (delay, succeeds)): (usize, (Duration, bool))| async move {
            sleep(delay).await;
            if succeeds { Ok(index) } else { Err(io::ErrorKind::ConnectionRefused.into()) }
        };
        let attempts = first_success(attempts.iter().copied().enumerate().map(attempt).collect());
        tokio::time::timeout(NEVER / 60, attempts).await.expect("an attempt ends")
    }

    #[tokio::test]
    async fn addresses_that_drop_packets_or_refuse_do_not_hide_a_later_one() {
        let (silent, refusing, working) = ((NEVER, true), (Duration::ZERO, false), (Duration::ZERO, true));
        assert_eq!(winner(&[silent, refusing, silent, working]).await.unwrap(), 3);
    }

    #[tokio::test]
    async fn a_slow_address_is_used_although_the_later_ones_fail() {
        let slow = (2 * NEXT_ADDRESS_DELAY, true);
        assert_eq!(winner(&[slow, (Duration::ZERO, false), (NEVER, true)]).await.unwrap(), 0);
    }

    #[tokio::test]
    async fn without_a_working_address_the_failure_is_returned() {
        let refused = winner(&[(Duration::ZERO, false); 2]).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        assert_eq!(winner(&[]).await.unwrap_err().kind(), io::ErrorKind::NotFound);
    }
}
