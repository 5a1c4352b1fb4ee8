//! The log, through its public methods.

mod basics;
mod bulk;
mod corruption;
mod faults;
mod properties;
mod reader;
mod reopening;
mod support;
