//! The administrative interfaces of a server: HTTP, four-letter words and metrics.
//!
//! `http` and `four_letter` are the protocols, and no other module imports them. Below them, `health`, `history`, `next_start`,
//! `credentials` and `views` do the work, through the `handle` of the running server and its `metrics`.

mod approaching_limits;
mod credentials;
mod demand;
pub mod four_letter;
pub mod handle;
mod health;
pub mod history;
pub mod http;
pub mod metrics;
pub mod next_start;
mod peer_query;
mod placement;
pub mod reports;
pub mod state_reader;
pub mod supervision;
mod views;
mod watch_scan;
