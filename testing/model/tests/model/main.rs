//! Exhaustive searches of the models.

mod boot;
mod epoch;
mod forwarding;
mod identity;
mod lagging_disk;
mod lease;
mod relocation;
mod timeout;
