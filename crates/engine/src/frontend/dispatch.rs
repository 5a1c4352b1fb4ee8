//! Drives requests through the frontend: takes them from the input, serves them in order, and publishes the results of writes.
//!
//! This folder may use all others, and none imports it. It hands each request to `read` or `write`.

mod authentication;
mod clearance;
mod connect;
mod eviction;
mod first_frame;
mod input;
mod ordering;
mod publication;
mod retries;
mod timers;
pub(super) mod watched_changes;
