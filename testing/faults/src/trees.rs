//! Reads and compares the trees of all servers.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ostler_client::connection::subtree::{self, Subtree};
use ostler_client::connection::{Client, ConnectOptions, Error};
use ostler_types::Stat;

use crate::ensemble::RECOVERY_TIMEOUT;
use crate::{Failure, Result};

/// A server's whole tree.
pub type Tree = Subtree;

/// Pause between two comparisons.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Returns the tree below `root` once it is identical on all servers. Retries, because abandoned sessions may expire during the
/// reads.
///
/// # Errors
/// [`Failure::Broken`] if they still differ after [`RECOVERY_TIMEOUT`], or cannot be read.
pub async fn compare(addresses: &[SocketAddr], root: &str) -> Result<Tree> {
    let started = Instant::now();
    loop {
        let first = read(addresses[0], root).await?;
        let mut difference = None;
        for &address in &addresses[1..] {
            let other = read(address, root).await?;
            if other != first {
                difference = Some(subtree::differences(addresses[0], &first, address, &other));
            }
        }
        match difference {
            None => return Ok(first),
            Some(difference) if started.elapsed() > RECOVERY_TIMEOUT => {
                return Err(Failure::Broken(difference));
            }
            Some(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

/// Reads one server's tree after a sync.
async fn read(address: SocketAddr, root: &str) -> Result<Tree> {
    let client = connect(address).await?;
    let convert_error = |error: Error| Failure::Broken(format!("cannot read the tree of {address}: {error}"));
    client.sync("/").await.map_err(convert_error)?;
    let tree = subtree::read(&client, root).await.map_err(convert_error)?;
    client.close().await.map_err(convert_error)?;
    Ok(tree)
}

/// A client of one server.
pub async fn connect(address: SocketAddr) -> Result<Client> {
    let started = Instant::now();
    loop {
        match Client::connect(address, &ConnectOptions::default()).await {
            Ok((client, _events)) => return Ok(client),
            Err(error) if started.elapsed() > RECOVERY_TIMEOUT => {
                return Err(Failure::Broken(format!("cannot connect to {address}: {error}")));
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

/// Names and data of a znode's children.
pub fn children<'a>(tree: &'a Tree, parent: &str) -> impl Iterator<Item = (&'a str, &'a str, &'a Stat)> {
    let prefix = format!("{parent}/");
    let end = prefix.clone();
    tree.range(prefix.clone()..).take_while(move |(path, _)| path.starts_with(&end)).map(
        move |(path, (data, stat))| {
            let data = data.as_deref().and_then(|data| std::str::from_utf8(data).ok()).unwrap_or_default();
            (&path[prefix.len()..], data, stat)
        },
    )
}
