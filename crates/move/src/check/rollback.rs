//! Foresees whether ZooKeeper would start after a rollback. A failure that is not foreseen here resumes the trial.

use ostler_tree::State;

use crate::error::{Result, bail};
use crate::layout::{Layout, Lock};
use crate::zookeeper::guard;
use crate::zookeeper::jvm::Jvm;

/// Lower bound on the heap per znode besides its path and data: its `DataNode`, `StatPersisted`, two strings and two map entries.
const HEAP_PER_ZNODE: u64 = 200;
/// Lower bound on the heap of an idle server.
const BASE_HEAP: u64 = 8 << 20;

pub fn guard_is_ready(layout: &Layout) -> Result<()> {
    if !layout.is_held(Lock::Standby)? {
        bail!(
            "the guard is not running, so ZooKeeper would not start; run `ostler move guard FILE -- COMMAND`"
        );
    }
    if let Some(file) = guard::missing_file(layout) {
        bail!(
            "ZooKeeper would not start, because {file} is missing; restore it, or restart the guard if it was replaced"
        );
    }
    Ok(())
}

pub fn heap_is_enough(layout: &Layout, state: &State) -> Result<()> {
    let needed = BASE_HEAP + state.approximate_data_size() + state.node_count() as u64 * HEAP_PER_ZNODE;
    match Jvm::stored(layout).and_then(|jvm| jvm.max_heap) {
        Some(heap) if heap < needed => bail!(
            "ZooKeeper has a heap of {} MiB, but needs more than {} MiB for the data; raise -Xmx and restart the guard, \
             or delete data",
            heap >> 20,
            needed >> 20
        ),
        _ => Ok(()),
    }
}
