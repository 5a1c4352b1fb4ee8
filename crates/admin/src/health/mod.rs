//! The health of this server and of its ensemble (docs/reference/health.md). HTTP and the four-letter words only format it.

pub(crate) mod checks;
mod feature_levels;
pub(crate) mod member_status;
pub(crate) mod notes;
pub(crate) mod overview;
mod quorum_contact;
mod survival;
pub(crate) mod thread_probes;
pub(crate) mod unavailability;
