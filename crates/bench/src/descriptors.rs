//! Checks the file descriptor limit. Each session needs one descriptor.

use rustix::process::{Resource, getrlimit};

use super::{BenchError, Result};

/// Descriptors reserved for other uses.
const SPARE: u64 = 64;

/// Checks that the limit allows this many sessions. The program already raised it to the hard limit at startup.
///
/// # Errors
/// The limit is too low.
pub(super) fn allow(sessions: usize) -> Result<()> {
    let needed = sessions as u64 + SPARE;
    match getrlimit(Resource::Nofile).current {
        Some(allowed) if allowed < needed => {
            Err(BenchError::Descriptors { needed, allowed, sessions: allowed.saturating_sub(SPARE) })
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_many_as_the_system_allows_and_no_more() {
        allow(1).unwrap();
        if let Some(limit) = getrlimit(Resource::Nofile).current {
            let error = allow(limit as usize).unwrap_err();
            assert!(matches!(error, BenchError::Descriptors { allowed, .. } if allowed == limit), "{error}");
        }
    }
}
