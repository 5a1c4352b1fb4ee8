//! Access control for the HTTP port: a peer gets nothing over HTTP that the client ports would refuse it (docs/reference/security.md,
//! "The HTTP port").
//!
//! Each route declares a [`Need`], and [`Routes`](crate::http::Routes) calls `authentication::admit` before the route's handler.
//! Handlers check only the ACLs of znodes.

mod caller;
pub(super) mod cross_site;
pub(super) mod forwarded;
mod policy;

pub(super) use caller::Caller;
pub(super) use policy::Denial;
pub use policy::{Need, Policy};
