//! Shares a server's capacity among its clients. Like the engine, it does no I/O and reads no clock.
//!
//! * Each request has a [`Class`] and an estimated [`cost`]. Writes are forwarded and scheduled in [`Run`]s.
//! * [`LogSchedule`] orders writes on the leader, and [`Turns`] orders reads on each I/O thread. Both use a [`FairQueue`].
//! * [`Accounts`] divides a frontend's limits on outstanding requests, and reports the load to the [`LoadTable`].
//! * [`FanOut`] predicts the watch events of a write.
//! * [`Meters`] counts the use of each tenant against its limits. [`Backlog`] and [`MemoryShares`] decide when its writes are refused.

mod accounts;
mod backlog;
mod class;
pub mod cost;
mod fan_out;
mod load;
mod log_schedule;
mod memory;
mod meters;
mod queue;
mod run;
mod turns;
mod waits;

use hashbrown::HashMap;
use ostler_types::time::MonoTime;

pub use accounts::{Accounts, Held, Holder};
pub use backlog::Backlog;
pub use class::{Class, SessionWork};
pub use fan_out::{FanOut, FanOutTable, MAX_WATCHED_PATHS, WatchedPath};
pub use load::{Client, ClientLoad, Load, LoadTable, TenantUse, Totals};
pub use log_schedule::LogSchedule;
pub use memory::MemoryShares;
pub use meters::{Applicant, Membership, Meters, RefusedSession, UsageReport};
pub use queue::{FairQueue, Size, Ticket};
pub use run::{Run, Tickets};
pub use turns::{Turn, Turns};
pub use waits::{HeldBack, Waited};

type Map<K, V> = HashMap<K, V, foldhash::fast::FixedState>;

/// The state that all threads of a server share.
#[derive(Debug, Default)]
pub struct Sharing {
    pub fan_out: FanOutTable,
    pub load: LoadTable,
    pub meters: Meters,
}

impl Sharing {
    /// Returns a tenant's use on all servers.
    pub fn tenant_use(&self, name: &str, now: MonoTime) -> TenantUse {
        self.meters.total(name, now)
    }
}
