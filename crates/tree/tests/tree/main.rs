//! Tests of the replicated state through the public API.

mod counters;
mod golden;
mod import;
mod keeper;
mod membership;
mod properties;
mod reads;
mod sessions;
mod snapshots;
mod support;
mod tenants;
mod transcripts;
mod tree_digest;
