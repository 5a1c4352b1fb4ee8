//! A replica and its session frontends together, without sockets, disks or clocks.

mod audit;
mod blocked_reads;
mod budgets;
mod counters;
mod exactly_once;
mod in_doubt;
mod keeper;
mod keeper_order;
mod large_reads;
mod limits;
mod lists;
mod long_replies;
mod memory;
mod order;
mod permissions;
mod read_only;
mod reconfig;
mod records;
mod replies;
mod restart_detection;
mod restore_subtree;
mod scale;
mod scripts;
mod sessions;
mod watches;
mod world;
