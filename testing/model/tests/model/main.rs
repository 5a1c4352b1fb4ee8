//! Exhaustive searches of the models.

mod addresses;
mod boot;
mod epoch;
mod forwarding;
mod identity;
mod lagging_disk;
mod lease;
mod timeout;
