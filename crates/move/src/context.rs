//! The state that the agent's threads share.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use ostler_config::{Overrides, ServerConfig};
use ostler_engine::SharedState;
use ostler_types::member::ServerSpec;
use parking_lot::Mutex;

use crate::error::{Error, Result};
use crate::layout::Layout;
use crate::machine::{HostId, Record};
use crate::zookeeper::copy::RecentRecords;
use crate::zookeeper::follower::Follower;

pub struct Context {
    pub config: ServerConfig,
    /// The sources of `config`.
    pub config_file: PathBuf,
    pub overrides: Overrides,
    pub layout: Layout,
    pub status: Mutex<Status>,
}

#[derive(Default)]
pub struct Status {
    pub record: Record,
    /// The error of the last step.
    pub error: Option<Error>,
    pub follower: Option<Arc<Follower>>,
    /// The end of ZooKeeper's log, once it is sealed.
    pub tail: RecentRecords,
    /// The state of the running server.
    pub state: Option<SharedState>,
    /// Whether the running server has had a quorum.
    pub is_serving: bool,
}

impl Context {
    /// This server's id. A standalone server is number 1.
    pub fn id(&self) -> HostId {
        self.config.ensemble.as_ref().map_or(1, |ensemble| ensemble.server_id.get())
    }

    /// The configured `server.N` lines.
    pub fn servers(&self) -> BTreeMap<HostId, &ServerSpec> {
        let servers = self.config.ensemble.iter().flat_map(|ensemble| &ensemble.servers);
        servers.map(|(id, spec)| (id.get(), spec)).collect()
    }

    pub fn others(&self) -> BTreeSet<HostId> {
        self.servers().into_keys().filter(|&id| id != self.id()).collect()
    }

    pub fn follower(&self) -> Result<Arc<Follower>> {
        self.status.lock().follower.clone().ok_or_else(|| Error("the copy has not begun".to_owned()))
    }
}
