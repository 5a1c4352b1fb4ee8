//! The one parser for each type of value in settings, options and environment variables. `docs/reference/values.md`
//! lists the forms. Server lists are parsed by `ostler_client::ConnectString`, because programs need them too.
//!
//! An error is a phrase that starts with "expected" or gives the remedy. The caller adds the name and the value.

pub mod boolean;
pub mod common_mistakes;
pub mod digest;
pub mod duration;
pub mod file;
pub mod jvm_flags;
pub mod moment;
pub mod properties;
pub mod secrets;
pub mod size;
pub mod text;
mod unit;

pub use unit::Unit;
