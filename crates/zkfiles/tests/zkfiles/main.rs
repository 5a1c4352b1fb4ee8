//! Tests of the readers for the files of ZooKeeper and ClickHouse Keeper.

mod files;
mod keeper;
