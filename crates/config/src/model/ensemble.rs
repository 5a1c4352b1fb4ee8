//! The configured members of the ensemble.

use std::collections::BTreeMap;
use std::path::PathBuf;

use ostler_platform::address::ListenAddress;
use ostler_types::member::{PeerAddress, ServerSpec, is_everywhere};
use ostler_types::{ServerId, Zxid};

/// The ensemble as configured by the `server.N` lines. It may consist of a single server and grow later.
///
/// Used for peer discovery and as the initial membership. Once the cluster exists, its replicated membership takes
/// precedence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EnsembleConfig {
    /// This server's id, from `--id` or the file `myid` in `dataDir`. A key of `servers`.
    pub server_id: ServerId,
    /// All servers by id, at most 254. At least one is a participant.
    pub servers: BTreeMap<ServerId, ServerSpec>,
    /// `quorumListenOnAllIPs`: listen for peers on all interfaces instead of the address in the server line.
    pub listen_on_all: bool,
    /// The configuration file, which `reconfig` rewrites; `None` if the settings do not come from a file.
    pub config_file: Option<PathBuf>,
    /// `dynamicConfigFile`: the file the server lines come from, if it is not `config_file`.
    pub dynamic_file: Option<PathBuf>,
    /// Version of the server lines: the zxid of the `reconfig` that wrote them, from the name of `dynamic_file`. 0 for
    /// hand-written lines.
    pub version: Zxid,
}

impl EnsembleConfig {
    /// Whether a server other than this one votes.
    pub fn has_other_voters(&self) -> bool {
        self.servers.iter().any(|(&id, line)| id != self.server_id && line.votes())
    }

    /// This server's own line.
    pub fn this(&self) -> &ServerSpec {
        &self.servers[&self.server_id]
    }

    /// Returns the addresses on which to listen for peers; no host means all interfaces. Not empty, and without
    /// duplicates.
    pub fn quorum_listen(&self) -> Vec<ListenAddress> {
        self.quorum_listen_of(self.this())
    }

    /// Returns the addresses on which to listen for peers, given this server's `line`.
    pub fn quorum_listen_of(&self, line: &ServerSpec) -> Vec<ListenAddress> {
        let mut listen = Vec::new();
        for PeerAddress { host, quorum_port, .. } in &line.addresses {
            let everywhere = self.listen_on_all || is_everywhere(host);
            let address = ListenAddress { host: (!everywhere).then(|| host.clone()), port: *quorum_port };
            if !listen.contains(&address) {
                listen.push(address);
            }
        }
        listen
    }
}
