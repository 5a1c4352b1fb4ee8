//! Import from ClickHouse Keeper.

mod error;
mod files;
mod replay;
#[cfg(test)]
mod tests;

pub use error::KeeperError;
pub(super) use files::KeeperFiles;
pub(super) use replay::replay;
