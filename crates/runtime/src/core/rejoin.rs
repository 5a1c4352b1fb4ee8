//! Terminates a member that must discard its data and rejoin. [`ostler_node::Rejoin`] decides when.

use std::path::PathBuf;

use ostler_config::ServerConfig;
use ostler_datadir::lost_data;
use ostler_engine::{CoreError, CoreStatus};
use ostler_storage::DiskError;
use ostler_types::ServerId;

pub struct Rejoin {
    rules: ostler_node::Rejoin,
    /// Directory for the lost-data marker; `None` if there are no other servers to recover from.
    data_dir: Option<PathBuf>,
}

impl Rejoin {
    pub fn new(config: &ServerConfig) -> Result<Rejoin, DiskError> {
        let servers = config.ensemble.iter().flat_map(|ensemble| &ensemble.servers);
        let voters = servers.clone().filter(|(_, spec)| spec.votes()).map(|(&server, _)| server).collect();
        let data_dir = (servers.count() > 1).then(|| config.data.data_dir.clone());
        let lost = data_dir.as_deref().map(lost_data::find).transpose()?.flatten();
        Ok(Rejoin { rules: ostler_node::Rejoin::new(voters, lost.map(|lost| lost.why)), data_dir })
    }

    /// Marks the data as unusable, if possible, and terminates the process.
    pub fn die(&self, why: &str) -> ! {
        match self.data_dir.as_deref().map(|data_dir| lost_data::mark(data_dir, true, why)) {
            Some(Ok(_)) => ostler_platform::process::fatal(
                ostler_platform::process::EXIT_FAILURE,
                format_args!("{why}. The next start sets this data aside and resyncs from the other servers"),
            ),
            Some(Err(error)) => ostler_platform::process::fatal(
                ostler_platform::process::EXIT_DATA,
                format_args!("{why}; failed to record this for the next start: {error}"),
            ),
            None => ostler_platform::process::fatal(
                ostler_platform::process::EXIT_DATA,
                format_args!(
                    "{why}. Remedy: add the server.N lines of all members to this server's configuration, \
                     so that it can resync from them"
                ),
            ),
        }
    }

    /// Terminates the process after a fatal error of the core.
    pub(crate) fn stopped(&self, error: &CoreError) -> ! {
        match ostler_node::Rejoin::stopped(error) {
            Some(why) => self.die(&why),
            None => {
                ostler_platform::process::fatal(ostler_platform::process::EXIT_DATA, format_args!("{error}"))
            }
        }
    }

    /// Handles the removal of this node from the membership.
    pub fn removed(&self) {
        if let Some(why) = self.rules.removed() {
            self.die(&why);
        }
    }

    /// Records that a voter belongs to this server's cluster.
    pub(crate) fn is_here(&mut self, server: ServerId) {
        self.rules.peer_in_same_cluster(server);
    }

    /// Records that a server belongs to another cluster.
    pub(crate) fn is_elsewhere(&mut self, server: ServerId, cluster_id: u64, status: &CoreStatus) {
        if let Some(why) = self.rules.peer_in_other_cluster(server, cluster_id, status) {
            self.die(&why);
        }
    }
}

#[cfg(test)]
mod tests {
    use ostler_config::{Overrides, standalone_default};

    use super::*;
    use crate::core::peer_addresses::tests::config_of;

    #[test]
    fn only_a_server_with_peers_discards_its_data_and_only_for_voters() {
        let dir = tempfile::tempdir().unwrap();
        let overrides = Overrides { data_dir: Some(dir.path().to_owned()), ..Overrides::default() };
        let mut config = standalone_default(&overrides).unwrap().config;
        lost_data::mark(dir.path(), false, "a bit flipped").unwrap();
        config.ensemble = Some(config_of(1, &["a:1:9"]));
        let alone = Rejoin::new(&config).unwrap();
        assert_eq!((alone.data_dir, alone.rules.removed()), (None, None));

        config.ensemble = Some(config_of(1, &["a:1:9", "b:1:9", "c:1:9", "d:1:9:observer"]));
        let mut member = Rejoin::new(&config).unwrap();
        assert_eq!(member.data_dir.as_deref(), Some(dir.path()));
        assert!(member.rules.removed().unwrap().ends_with("a bit flipped"));
        let is_left = |member: &mut Rejoin, server: u8| {
            member.rules.peer_in_other_cluster(server.into(), 7, &CoreStatus::default()).is_some()
        };
        assert_eq!([4, 2].map(|server| is_left(&mut member, server)), [false, false]);
        member.is_here(2.into());
        assert_eq!([3, 2].map(|server| is_left(&mut member, server)), [false, true]);
    }
}
