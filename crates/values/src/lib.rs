//! Parsers that the server and the commands share.

pub mod properties;
pub mod text;
