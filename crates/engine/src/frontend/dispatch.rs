//! Drives requests through the frontend: takes them from the input, serves them in order, and publishes the results of writes.
//!
//! This folder may use all others, and none imports it. It hands each request to `read` or `write`.
//!
//! | Module | Job |
//! |---|---|
//! | `input`, `transport` | take requests from the received bytes |
//! | `first_frame`, `connect`, `authentication` | establish the session |
//! | `clearance`, [`ordering`] | decide when a request is served |
//! | `publication`, `delegated` | send the results of the log, and those of the server |
//! | `timers`, `retries`, `eviction`, `notices` | do the work of a tick |

mod authentication;
mod clearance;
mod connect;
mod delegated;
mod eviction;
mod first_frame;
mod input;
mod notices;
mod ordering;
mod publication;
mod retries;
mod timers;
mod transport;
pub(super) mod watched_changes;
