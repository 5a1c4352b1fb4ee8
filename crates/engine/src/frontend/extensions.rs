//! Features that Apache ZooKeeper does not have: ClickHouse Keeper's clients, proxies, the virtual subtree and tenants.
//!
//! This folder may use `request`, `connection`, `stats`, `limits` and `session`.

pub(super) mod keeper;
pub(super) mod proxied;
pub(super) mod records;
pub(super) mod tenants;
