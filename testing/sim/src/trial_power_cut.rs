//! Trial power cuts: a copy of a running server's disk loses power and is then recovered.
//!
//! Few injected power cuts hit a critical moment. Besides, a member that cannot use its data fetches it from the
//! others, so clients would never notice a bug in its files.

use std::sync::Arc;

use ostler_node::{DataPaths, StartupState};
use ostler_storage::{Origin, SnapshotStore};

use crate::bootstrap::SimStartup;
use crate::promises::{CheckResult, Violation, violation};
use crate::server::{log_after_snapshot, snapshot_index};
use crate::world::World;
use crate::{Promise, Random};

/// Above this size, the probability of a trial falls with the size of the disk, because the whole disk is copied.
const SMALL_BYTES: u64 = 512 << 10;

impl World {
    /// With a probability of `per_mille` in 1,000, checks that this server would recover from a power cut now. The run
    /// is not affected.
    pub(crate) fn may_try_power_cut(&mut self, server: usize, per_mille: u64) {
        let mut random = Random::new(self.options.seed ^ self.now);
        let machine = &self.servers[server];
        let is_due =
            random.below(1_000) < per_mille && random.below(machine.disk.used().max(1)) < SMALL_BYTES;
        if is_due && machine.damaged.is_none() && !machine.disk.crashed() {
            self.rare("power cuts on trial");
            let result = self.try_power_cut(server, &mut random);
            self.check(result);
        }
    }

    fn try_power_cut(&self, server: usize, random: &mut Random) -> CheckResult {
        let machine = &self.servers[server];
        let copy = machine.disk.fork();
        copy.power_cut(random.number());
        let home = DataPaths { disk: Arc::new(copy.clone()), ..machine.home() };
        let mut failure = "a power cut";
        if random.chance(30)
            && let Some(newest) = dispensable(&home, machine.installed)
        {
            copy.lose(&newest);
            failure = "a power cut that destroys its newest snapshot";
        }
        let why = match home.start(&mut SimStartup {
            home: &home,
            random,
            at: self.now,
            discards_unused_data: false,
        }) {
            Ok(StartupState::Data(data)) => {
                let tail = &data.log_tail;
                let log =
                    log_after_snapshot(&data, &copy).map_err(|why| Violation::new(Promise::Durable, why))?;
                self.promises.votes.are_kept(machine.node.0, tail.hard_state.term, tail.hard_state.vote.0)?;
                return self.promises.durable.are_kept(machine.node.0, snapshot_index(&data), &log);
            }
            Ok(StartupState::Uninitialized(uninitialized)) => format!("{:?}", uninitialized.prior_data),
            Err(error) => error.to_string(),
        };
        violation!(Durable, "server {} could not use its data after {failure}: {why}", server + 1)
    }
}

/// Returns the newest snapshot, if the previous one and the log can replace it. A server may have rewritten the
/// `installed` one.
fn dispensable(home: &DataPaths, installed: Option<u64>) -> Option<std::path::PathBuf> {
    let directory = home.data_dir.join(ostler_storage::SUBDIRECTORY);
    let all = SnapshotStore::open(home.disk.clone(), &directory).ok()?.list().ok()?;
    match &all[..] {
        [Ok(newest), Ok(_), ..]
            if newest.meta.origin == Origin::Local && Some(newest.meta.index) != installed =>
        {
            Some(newest.path.clone())
        }
        _ => None,
    }
}
