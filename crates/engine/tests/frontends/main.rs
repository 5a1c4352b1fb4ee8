//! A replica and its session frontends together, without sockets, disks or clocks.

mod answers;
mod audited;
mod budgets;
mod counters;
mod exactly_once;
mod in_doubt;
mod keeper;
mod keeper_turns;
mod large_reads;
mod limits;
mod lists;
mod long_answers;
mod memory;
mod order;
mod permissions;
mod programs;
mod put_back;
mod read_only;
mod reconfig;
mod records;
mod scale;
mod scripts;
mod sessions;
mod unsettled;
mod watches;
mod world;
