//! The log, through its public methods.

mod basics;
mod corruption;
mod faults;
mod properties;
mod reader;
mod reopening;
mod support;
