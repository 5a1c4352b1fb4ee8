//! Tests `/api/v1` over HTTP, as the console and other programs use it.

mod changes;
mod ensemble;
mod long_commands;
mod sessions;
mod support;
mod tree;
mod who;
mod whole;
