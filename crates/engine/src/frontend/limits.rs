//! Decides who waits, is refused or is disconnected when memory, disk space or the frontend's time is short.
//!
//! This folder may use `request`, `connection` and `stats`. It pauses and closes a connection through its [`handle`]. The limits that an operator
//! sets for a tenant are in `extensions`.

pub(super) mod ceiling;
pub(super) mod eviction;
pub(super) mod flow_control;
pub(super) mod growth;
pub(super) mod handle;
pub(super) mod large_multi;
pub(super) mod refusals;
pub(super) mod shares;
