//! Power cuts on trial: a copy of a running server's disk loses power, and a start reads it.
//!
//! Few real power cuts come at a moment that matters. And a member that cannot use its data takes the others', so that clients never
//! learn of a bug in its files.

use std::sync::Arc;

use ostler_node::{Home, Start};
use ostler_storage::{Origin, SnapshotStore};

use crate::Random;
use crate::birth::Starting;
use crate::promises::{Verdict, broken};
use crate::server::{Mirror, known};
use crate::world::World;

/// The chance of a disk with more bytes falls with their number, since they are all copied.
const SMALL_BYTES: u64 = 512 << 10;

impl World {
    /// In so many cases of 1,000, looks at what a power cut would leave to this server. The run goes on as if nobody had looked.
    pub(crate) fn may_rehearse(&mut self, server: usize, per_mille: u64) {
        let mut random = Random::new(self.options.seed ^ self.now);
        let machine = &self.servers[server];
        let is_due =
            random.below(1_000) < per_mille && random.below(machine.disk.used().max(1)) < SMALL_BYTES;
        if is_due && machine.damaged.is_none() && !machine.disk.crashed() {
            self.rare("power cuts on trial");
            let result = self.rehearse(server, &mut random);
            self.check(result);
        }
    }

    fn rehearse(&self, server: usize, random: &mut Random) -> Verdict {
        let machine = &self.servers[server];
        let copy = machine.disk.fork();
        copy.power_cut(random.number());
        let home = Home { disk: Arc::new(copy.clone()), ..machine.home() };
        let mut mishap = "a power cut";
        if random.chance(30)
            && let Some(newest) = dispensable(&home, machine.installed)
        {
            copy.lose(&newest);
            mishap = "a power cut that takes its newest snapshot";
        }
        let why = match home.start(&mut Starting { home: &home, random, at: self.now }) {
            Ok(Start::Data(data)) => {
                let tail = &data.log_tail;
                let log: Mirror = tail.entries.iter().map(known).collect();
                self.promises.votes.are_kept(machine.node, tail.hard_state.term, tail.hard_state.vote.0)?;
                return self.promises.durable.are_kept(machine.node, tail.snapshot.0, &log);
            }
            Ok(Start::Unborn(unborn)) => format!("{:?}", unborn.past),
            Err(error) => error.to_string(),
        };
        broken!(Durable, "server {} could not use its data after {mishap}: {why}", server + 1)
    }
}

/// The newest snapshot, if the one before it and the log can take its place. A server may have written the `installed` one again.
fn dispensable(home: &Home, installed: Option<u64>) -> Option<std::path::PathBuf> {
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
