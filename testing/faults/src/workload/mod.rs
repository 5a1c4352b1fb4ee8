//! The workloads, one module each with its requests, history and checker. Checkers see only the histories and the final
//! tree, and share no code with the servers.

pub mod lock;
pub mod membership;
pub mod queue;
pub mod register;
pub mod round;
pub mod set;
pub mod watch;

use ostler_types::ErrorCode;

use crate::session::RoundContext;

/// The client workloads. Each has its own checker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Workload {
    /// Writes, compare-and-set by version, and reads; checked for linearizability
    Register,
    /// Creates, deletes and lists znodes
    Set,
    /// Sequential znodes, each taken by one consumer
    Queue,
    /// A lock of ephemeral sequential znodes, with fencing of the holder's writes
    Lock,
    /// Ephemeral znodes that live exactly as long as their sessions
    Membership,
    /// Watches on znodes that are created, changed and deleted
    Watch,
}

/// The result of a checker.
#[derive(Debug, Default)]
pub struct CheckResult {
    /// Violated guarantees.
    pub violations: Vec<String>,
    /// Number of observations checked. Zero makes the result inconclusive.
    pub checked: u64,
    /// Number of histories too long to check.
    pub undecided: u64,
}

/// Maximum number of violations reported per checker.
const MAX_VIOLATIONS: usize = 10;

impl CheckResult {
    fn violation(&mut self, what: String) {
        if self.violations.len() < MAX_VIOLATIONS {
            self.violations.push(what);
        }
    }
}

/// Records a violation unless `code` is an error that any request may receive without being applied.
fn expected(world: &RoundContext, code: ErrorCode) {
    let known = [ErrorCode::ThrottledOp, ErrorCode::SessionExpired, ErrorCode::SessionMoved];
    if !known.contains(&code) {
        world.violate(format!("a request was refused with the unexpected error {code:?}"));
    }
}

#[cfg(test)]
mod tests {
    use ostler_types::Stat;

    use crate::trees::Tree;

    /// Builds a tree from (path, data, version) tuples.
    pub fn tree(znodes: &[(&str, &str, i32)]) -> Tree {
        let stat = |version| Stat { version, ..Stat::default() };
        let znode = |&(path, data, version): &(&str, &str, i32)| {
            (path.to_owned(), (Some(data.as_bytes().to_vec()), stat(version)))
        };
        znodes.iter().map(znode).collect()
    }
}
