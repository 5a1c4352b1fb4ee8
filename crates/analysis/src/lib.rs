//! Interprets the state of an ensemble for the commands and the console. It does no I/O.

pub mod limits;
pub mod locks;
pub mod next_start;
