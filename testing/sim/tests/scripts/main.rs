//! Tests of rules about time, in virtual time. As unit tests, they would compile the whole simulator a second time.

mod causes;
mod expiry;
mod leaders;

use std::time::Duration;

use ostler_diagnosis::Cause;
use ostler_sim::script::{POLL, Script, Session, millis, run, seconds};
