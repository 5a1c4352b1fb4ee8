//! Writes to znodes whose counters start near their ends (`docs/reference/semantics.md`, "Counters").

use ostler_types::NodeKind;
use ostler_wire::Request;
use ostler_wire::multi::WriteOp;
use ostler_wire::put_back::{Act, HIGH_COUNTERS, Step};

use super::{Purpose, SEQUENTIAL, create, operator};
use crate::world::World;

/// Prefix of the paths of these znodes. They are never deleted.
pub(in crate::client) const HIGH: &str = "/high";
/// The values that the versions and the sequence counter of each znode are about to pass.
const ENDS: [(i32, i32); 3] = [(-1, i32::MAX), (i32::MAX, i32::MAX), (-1, -1)];
/// Percentage of requests that concern these znodes.
const PERCENT: u64 = 25;

impl World {
    /// Returns whether a request was sent.
    pub(super) fn use_high_counters(&mut self, client: usize) -> bool {
        if !self.random.chance(PERCENT) || self.clients[client].is_rearming {
            return false;
        }
        let number = self.random.below(ENDS.len() as u64) as usize;
        let path = format!("{HIGH}{number}");
        let Some(znode) = self.promises.model.znodes.at(&path, i64::MAX) else {
            return self.restore_high_counters(client, &path, ENDS[number]);
        };
        let (stat, is_used_up) = (znode.stat, znode.created < 0);
        if !self.promises.model.bounds_counters() {
            self.fail(format!("the counters of {path} are near their ends, and can wrap"));
        }
        if is_used_up && ENDS[number].1 > 0 {
            self.rare("writes after the last sequence number");
        }
        if stat.version.min(stat.aversion) >= 0 && ENDS[number].0 < 0 {
            self.rare("writes after version -1 was skipped");
        }
        let text = self.next_mark(client).text();
        let (child, data) = (format!("{path}/{text}-"), text.as_bytes());
        let sequential = create(&child, data, SEQUENTIAL);
        let request = match self.random.below(8) {
            0..2 => Request::Create(sequential),
            2 => Request::Create(create(&child, data, 0)),
            3 => Request::Multi(vec![WriteOp::Create(sequential); 2]),
            4..6 => Request::SetData { path: path.into(), data: Some(data), version: stat.version },
            _ => Request::SetAcl { path: path.into(), acl: sequential.acl, version: stat.aversion },
        };
        self.request(client, Purpose::of(&request), &request);
        true
    }

    fn restore_high_counters(&mut self, client: usize, path: &str, (version, next): (i32, i32)) -> bool {
        if !self.clients[client].is_super() || self.promises.model.rules.level < operator::LEVEL {
            return false;
        }
        let [version, aversion, next] = [version, version, next].map(|end| end - self.random.below(6) as i32);
        let (acl, kind) = (create(path, b"", 0).acl.unwrap_or_default(), NodeKind::Plain);
        let acts = [
            Act::Create { data: None, acl, kind, version, aversion, ctime: 1, mtime: 2 },
            Act::Count { next },
        ];
        let steps = acts.map(|act| Step { path: path.into(), act });
        self.restore_steps(client, &steps, HIGH_COUNTERS);
        true
    }
}
