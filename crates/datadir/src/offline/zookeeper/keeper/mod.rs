//! Import from ClickHouse Keeper.

mod files;
mod replay;
#[cfg(test)]
mod tests;

pub(super) use files::KeeperFiles;
pub(super) use replay::replay;
