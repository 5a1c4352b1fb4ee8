//! A data directory whose log continues from an imported state that has no snapshot yet. A live migration uses it to
//! serve without first writing the tree. Until a snapshot exists, the caller must be able to rebuild that state.

use std::sync::Arc;

use ostler_config::DataConfig;
use ostler_node::{DataError, StateLoader};
use ostler_platform::clock;
use ostler_platform::random::random_id;
use ostler_storage::{
    Batch, ExpectIdentity, HardState, Identity, LogOptions, LogStart, RealDisk, RecoverError, SnapshotStore,
};
use ostler_tree::snapshot::Sequential;
use ostler_tree::{HistoryLimits, State};

use crate::recovery::{self, Recovered, RecoveryError};

/// The position of every imported state.
const START: LogStart = LogStart { index: 1, term: 1 };
/// The first segment is small, because clients wait while it is filled with zeros.
const FIRST_SEGMENT: LogOptions = LogOptions { segment_bytes: 512 << 10, reserve_bytes: 256 << 10 };

/// Creates the identity and the empty log in fresh directories.
pub fn create(config: &DataConfig, identity: Identity) -> Result<(), RecoveryError> {
    let data_dir = recovery::open_beside_zookeeper(config)?;
    let mut data = data_dir.recover(ExpectIdentity::OrCreate(identity), FIRST_SEGMENT)?;
    let hard_state = Some(HardState { term: START.term, vote: 0, commit: START.index });
    let start = Batch { log_start: Some(START), entries: Vec::new(), hard_state, must_sync: true };
    Ok(data.log.append(&[start]).map_err(RecoverError::from)?)
}

/// Opens the directories with `state` in place of a snapshot.
pub fn open(
    config: &DataConfig,
    identity: Identity,
    state: State,
    history: HistoryLimits,
) -> Result<Recovered, RecoveryError> {
    let (data_dir, paths) = (recovery::open(config)?, recovery::data_paths(config));
    let on_restored = &mut || {};
    let loader = StateLoader::new(random_id(), paths.log, &Sequential, on_restored).with_history(history);
    let data = loader.continue_from(state, (data_dir, &paths), identity)?;
    Ok(Recovered { data, snapshot_took: None })
}

/// Whether the data directory has a snapshot, and so is independent of the imported files.
pub fn is_complete(config: &DataConfig) -> bool {
    let mut files = std::fs::read_dir(recovery::directories(config).0).into_iter().flatten().flatten();
    files.any(|file| file.path().extension().is_some_and(|extension| extension == "snap"))
}

/// Writes the missing snapshot of a stopped server.
pub fn complete(config: &DataConfig, identity: Identity, state: &mut State) -> Result<(), RecoveryError> {
    let data_dir = recovery::open(config)?;
    if data_dir.identity()? != Some(identity) {
        return Err(
            DataError::Inconsistent("the data directory does not belong to this migration".into()).into()
        );
    }
    let store = SnapshotStore::open(Arc::new(RealDisk), data_dir.snapshot_dir())?;
    Ok(ostler_node::write_initial_snapshot(&store, identity, state, clock::wall_ms() as u64)?)
}
