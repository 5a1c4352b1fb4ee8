//! The structures that the core shares with the frontends, which run on other threads.

pub(crate) mod ensemble_view;
pub(crate) mod inbox;
pub(crate) mod lease;
pub(crate) mod migration;
pub(crate) mod turnstile;
