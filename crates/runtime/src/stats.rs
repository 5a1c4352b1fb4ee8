//! Counters and distributions that the threads update, and the values that reports read from them.

mod core_stats;
mod disk_space;
mod disk_trend;
mod metric;
mod replication;
mod series;
mod status;

pub use core_stats::{CoreStats, Counts, top_level};
pub use disk_space::DiskSpace;
pub use metric::{Distribution, Metric, Number, Quantiles, Total, Value};
pub use replication::{EntryTimer, ReplicationStats};
pub use series::Series;
pub use status::{Mode, ServerStatus};
