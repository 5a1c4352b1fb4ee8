//! The load that each client puts on one server, for monitoring.

mod table;
mod totals;

use std::net::IpAddr;
use std::ops::AddAssign;
use std::sync::Arc;

pub use table::LoadTable;
pub use totals::Totals;

/// The origin of requests.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Client {
    /// The name of the tenant, if the requests belong to one.
    pub tenant: Option<Arc<str>>,
    pub address: IpAddr,
    /// The top-level znode, such as `/kafka`, cut off at 128 bytes. Requests without a path count for their connection's latest.
    pub namespace: Arc<str>,
}

/// Totals over a period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    pub reads: u64,
    pub writes: u64,
    /// Size of the replies to reads.
    pub read_bytes: u64,
    /// Size of the writes in the log.
    pub write_bytes: u64,
    /// Estimated time of the I/O threads, in microseconds.
    pub read_cost: u64,
    /// Estimated time of replication and apply, in microseconds.
    pub write_cost: u64,
    /// Time that connections waited for their fair share, in milliseconds, summed over the connections.
    pub share_wait_ms: u64,
    /// Time that they waited for their tenant's write rate.
    pub limit_wait_ms: u64,
    /// Number of requests that were refused at a quota or a tenant's limit.
    pub refused: u64,
}

impl Load {
    /// Estimated time of all requests, in microseconds.
    pub fn cost(&self) -> u64 {
        self.read_cost + self.write_cost
    }

    /// Decides who keeps a row in a full table. A client at a low limit costs little, but must be seen, so a refusal or a
    /// millisecond of waiting counts like a request of 10 microseconds.
    fn rank(&self) -> u64 {
        self.cost() + 10 * (self.share_wait_ms + self.limit_wait_ms + self.refused)
    }
}

impl AddAssign for Load {
    fn add_assign(&mut self, more: Load) {
        self.reads += more.reads;
        self.writes += more.writes;
        self.read_bytes += more.read_bytes;
        self.write_bytes += more.write_bytes;
        self.read_cost += more.read_cost;
        self.write_cost += more.write_cost;
        self.share_wait_ms += more.share_wait_ms;
        self.limit_wait_ms += more.limit_wait_ms;
        self.refused += more.refused;
    }
}

/// One frontend's report about a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientLoad {
    /// `None` stands for all clients beyond the frontend's limit.
    pub client: Option<Client>,
    /// The load since the previous report.
    pub load: Load,
    pub connections: u32,
    /// Number of connections that waited for at least half of that time.
    pub slowed: u32,
}

impl ClientLoad {
    fn idle(client: Option<Client>) -> ClientLoad {
        ClientLoad { client, load: Load::default(), connections: 0, slowed: 0 }
    }

    fn add(&mut self, more: &ClientLoad) {
        self.load += more.load;
        self.connections += more.connections;
        self.slowed += more.slowed;
    }
}

/// A tenant's use of the resources that are not in the replicated state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TenantUse {
    pub sessions: u64,
    pub watches: u64,
    pub writes_per_second: u64,
}
