//! Tenants: the super user adds, changes and removes them, other clients try to, and all run into their limits
//! (`docs/reference/fairness.md`).

use ostler_types::ErrorCode;
use ostler_wire::multi::WriteOp;
use ostler_wire::{OpCode, Request};

use super::{EPHEMERAL, Purpose, create};
use crate::client::Sent;
use crate::promises::model::TENANTS;
use crate::promises::{CheckResult, violation};
use crate::world::World;

/// The subtree with limits on znodes and bytes, which apply enforces.
const SIZED: &str = "/sized";
/// The subtree with limits on sessions, watches and the write rate, which frontends enforce without a transaction.
const METERED: &str = "/metered";
/// A subtree of the ordinary workload. Its tenant has no limits, and sometimes includes the address of most clients.
const WEIGHTED: &str = "/names";

impl Sent {
    /// Returns whether a frontend may refuse this request at a tenant's limit.
    pub(in crate::client) fn is_metered(&self) -> bool {
        self.body.get(4..).is_some_and(|path| path.starts_with(METERED.as_bytes()))
    }
}

impl World {
    pub(super) fn use_tenants(&mut self, client: usize) {
        let state = &self.clients[client];
        // Keeper's clients get other error codes at the limits.
        if state.keeper.is_some() || self.random.chance(if state.is_super() { 70 } else { 5 }) {
            return self.change_tenant(client);
        }
        let subtree = self.random.pick(&[SIZED, METERED]);
        let path = match self.promises.model.znodes.now(subtree) {
            Some(_) => format!("{subtree}/{}", self.random.below(5)),
            None => return self.send_as_is(client, &Request::Create(create(subtree, b"", 0))),
        };
        let data = self.next_mark(client).text() + &" ".repeat(self.random.below(30) as usize);
        let request = match self.random.below(8) {
            0..3 => Request::Create(create(&path, data.as_bytes(), self.random.pick(&[0, EPHEMERAL]))),
            3..5 => Request::SetData { path: path.into(), data: Some(data.as_bytes()), version: -1 },
            5 => Request::Delete { path: path.into(), version: -1 },
            _ => Request::Exists { path: path.into(), watch: true },
        };
        self.send_as_is(client, &request);
    }

    /// Sends the next step towards a tenant, or a change of one, as far as the history is known.
    fn change_tenant(&mut self, client: usize) {
        let subtree = self.random.pick(&[SIZED, METERED, WEIGHTED]);
        let (path, definition) = (format!("{TENANTS}{subtree}"), self.definition(subtree));
        let quota = format!("/zookeeper/quota{subtree}");
        let [limits, stats] = ["limits", "stats"].map(|name| format!("{quota}/zookeeper_{name}"));
        let mut sizes = "count=-1,bytes=-1".to_owned();
        if subtree == SIZED {
            let (bytes, count) = (self.random.between(20, 120), self.random.between(2, 6));
            sizes += &format!("=;byteHardLimit={bytes};countHardLimit={count}");
        }
        let znodes = [(TENANTS, ""), (&quota, ""), (&limits, &sizes), (&stats, ""), (&path, &definition)];
        let missing = znodes.iter().filter(|(path, _)| self.promises.model.znodes.now(path).is_none());
        let mut ops: Vec<_> =
            missing.map(|(path, data)| WriteOp::Create(create(path, data.as_bytes(), 0))).collect();
        if ops.is_empty() {
            ops.push(match self.random.below(10) {
                0 => WriteOp::Delete { path: (&path).into(), version: -1 },
                1 => WriteOp::Delete { path: (&stats).into(), version: -1 },
                2..5 => {
                    WriteOp::SetData { path: (&limits).into(), data: Some(sizes.as_bytes()), version: -1 }
                }
                _ => {
                    WriteOp::SetData { path: (&path).into(), data: Some(definition.as_bytes()), version: -1 }
                }
            });
        }
        // The servers must roll their index of tenants back.
        if self.random.chance(15) {
            ops.push(WriteOp::Check { path: TENANTS.into(), version: 1 << 30 });
        }
        self.send_as_is(client, &Request::Multi(ops));
    }

    /// Draws a definition. The weight 0 is invalid.
    fn definition(&mut self, subtree: &str) -> String {
        let rest = match subtree {
            METERED => self.random.pick(&["maxSessions=2\n", "maxWatches=1\n", "maxWritesPerSecond=2\n"]),
            WEIGHTED if self.random.chance(25) => "network=127.0.1.1\n",
            _ => "",
        };
        format!("subtree={subtree}\nweight={}\n{rest}", self.random.pick(&[0, 1, 1, 2, 3, 5, 20, 100]))
    }

    fn send_as_is(&mut self, client: usize, request: &Request<'_>) {
        self.request(client, Purpose::of(request), request);
    }

    /// Checks a refusal at a limit that frontends enforce. A refused write must never take effect.
    pub(in crate::client) fn check_metered_refusal(&mut self, client: usize, sent: &Sent) -> CheckResult {
        self.rare(if sent.op == OpCode::Exists {
            "reads refused at a tenant's limit"
        } else {
            "writes refused at a tenant's limit"
        });
        match sent.what {
            _ if self.clients[client].is_super() => {
                violation!(
                    Access,
                    "client {client} is the super user, and gets {:?}",
                    ErrorCode::QuotaExceeded
                )
            }
            Purpose::Write(Some(mark)) => self.promises.exactly_once.reported_void(mark),
            _ => Ok(()),
        }
    }
}
