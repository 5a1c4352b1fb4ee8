//! The log, through its public methods.

mod basics;
mod damage;
mod faults;
mod properties;
mod reader;
mod reopening;
mod support;
