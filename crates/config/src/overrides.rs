//! The settings that do not come from a file.

use std::path::PathBuf;

use ostler_platform::address::ListenAddress;
use ostler_types::ServerId;
use ostler_values::jvm_flags::JvmFlags;

/// Command-line options that override settings.
#[derive(Clone, Debug, Default)]
pub struct Overrides {
    /// Overrides `dataDir`, but not `dataLogDir`.
    pub data_dir: Option<PathBuf>,
    /// Overrides `dataLogDir`.
    pub data_log_dir: Option<PathBuf>,
    /// Overrides `ostler.takeOverLogDir`.
    pub take_over_log_dir: Option<PathBuf>,
    /// Overrides `clientPortAddress` and `clientPort`.
    pub listen: Option<ListenAddress>,
    /// Replaces the file `myid`. If both are present they must match.
    pub server_id: Option<ServerId>,
    /// `takeOverZooKeeper=true`.
    pub take_over_zookeeper: bool,
    /// `-D` options. Unlike the others, they yield to the file.
    pub jvm_flags: JvmFlags,
}

/// The arguments with which a configuration was read from a file.
#[derive(Clone, Debug)]
pub struct ConfigFile {
    pub path: PathBuf,
    pub overrides: Overrides,
}

impl PartialEq for ConfigFile {
    fn eq(&self, other: &ConfigFile) -> bool {
        self.path == other.path
    }
}
