//! Queries the local ZooKeeper with `srvr`, the only four-letter word that is always enabled.

use std::io::{self, Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use ostler_cli::status::stats::{self, Mode};
use ostler_config::{ListenAddress, Release, ServerConfig, is_everywhere};
use ostler_tree::State;
use ostler_types::Zxid;

use crate::error::{Error, Result, bail};
use crate::layout::Layout;

const TIMEOUT: Duration = Duration::from_secs(2);
const MAX_RESPONSE_BYTES: u64 = 64 << 10;
/// Keeps ZooKeeper's version for a rollback.
const VERSION_FILE: &str = "zookeeper-version";

pub struct ServerStats {
    pub version: String,
    pub zxid: Zxid,
    pub node_count: usize,
    pub is_leader: bool,
}

/// Checks that ZooKeeper serves at the address that Ostler will use. A server with only a TLS port gives no statistics.
pub fn query(config: &ServerConfig) -> Result<Option<ServerStats>> {
    let listen = &config.listen;
    let address =
        listen.client.as_ref().or(listen.secure.as_ref()).expect("a configuration has a client port");
    let failed = |error| Error(format!("ZooKeeper does not respond on {address}: {error}; see its log"));
    let mut stream = connect(address).map_err(failed)?;
    if listen.client.is_none() {
        return Ok(None);
    }
    let mut text = String::new();
    stream.write_all(b"srvr").map_err(failed)?;
    let read = stream.take(MAX_RESPONSE_BYTES).read_to_string(&mut text);
    // ZooKeeper may reset the connection after a complete response.
    let Some(stats) = ServerStats::parse(&text) else {
        read.map_err(failed)?;
        bail!("ZooKeeper on {address} is not serving requests; wait until it has a quorum");
    };
    Ok(Some(stats))
}

/// Checks that the ZooKeeper version from before the cut supports all znodes of `state`.
pub fn zookeeper_can_load(layout: &Layout, state: &State) -> Result<()> {
    if let Some([3, 4, _]) = stored_release(layout) {
        let (containers, ttls) = state.container_and_ttl_counts();
        if containers + ttls > 0 {
            bail!(
                "ZooKeeper 3.4 cannot load the {containers} container and {ttls} TTL znodes; delete them first"
            );
        }
    }
    Ok(())
}

/// The release of ZooKeeper before the last cut.
pub fn stored_release(layout: &Layout) -> Option<Release> {
    release(&String::from_utf8_lossy(&layout.read(VERSION_FILE).ok()??))
}

/// Vendors append further numbers.
pub fn release(version: &str) -> Option<Release> {
    let mut numbers = version.split('.').map(|number| number.parse().ok());
    Some([numbers.next()??, numbers.next()??, numbers.next().flatten().unwrap_or(0)])
}

impl ServerStats {
    pub fn store_version(&self, layout: &Layout) -> Result<()> {
        if layout.read(VERSION_FILE)?.as_deref() == Some(self.version.as_bytes()) {
            return Ok(());
        }
        layout.write(VERSION_FILE, self.version.as_bytes())
    }

    fn parse(text: &str) -> Option<ServerStats> {
        // A missing field is empty or zero.
        let stats = stats::ServerStats::read(text)
            .filter(|it| it.mode != Mode::ReadOnly && it.znodes > 0 && !it.version.is_empty())?;
        Some(ServerStats {
            version: stats.version,
            zxid: Zxid(stats.zxid.0.try_into().ok()?),
            node_count: stats.znodes.try_into().ok()?,
            is_leader: stats.mode == Mode::Leader,
        })
    }
}

fn connect(address: &ListenAddress) -> io::Result<TcpStream> {
    let host = address.host.as_deref().filter(|host| !is_everywhere(host)).unwrap_or("127.0.0.1");
    let mut connected = Err(io::ErrorKind::AddrNotAvailable.into());
    for address in (host, address.port).to_socket_addrs()? {
        connected = connected.or_else(|_| TcpStream::connect_timeout(&address, TIMEOUT));
    }
    connected.and_then(|stream| stream.set_read_timeout(Some(TIMEOUT)).map(|()| stream))
}
