//! The memory that a report needs.
//!
//! The tables of four-letter words, commands, resources and peer queries name a [`Demand`] for each entry, and their dispatchers take
//! its permit before the handler runs.

use ostler_runtime::limits::memory::NoMemory;

/// Number of copies of a path or name in a report: in the collected data, in the response, and in its old buffer while that grows.
pub(crate) const TEXT_COPIES: u64 = 3;
/// A connection or session in a list and in the response, in bytes.
pub(crate) const CLIENT_BYTES: u64 = 1 << 10;
/// The same for one server's record of a session.
pub(crate) const RECORD_BYTES: u64 = 640;

/// What the memory of a report grows with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Demand {
    /// Nothing in the state: it has a fixed limit.
    Fixed,
    /// Sizes that are not known in advance, such as those of paths. The handler takes a permit for each step.
    Stepwise,
    /// This server's connections.
    Connections,
    /// The ensemble's sessions.
    Sessions,
    /// The same, each with a path of this length.
    Watchers(usize),
    /// This server's records of live and ended sessions.
    OwnRecords,
    /// Those of all servers.
    AllRecords,
}

/// Returns the memory that appending `paths` to `list` takes, with a move of the list.
pub(crate) fn of_appending(list: &Vec<String>, paths: &[String]) -> u64 {
    let moved = if list.len() + paths.len() > list.capacity() { list.len() } else { 0 };
    (paths.iter().map(String::len).sum::<usize>() + (moved + paths.len()) * size_of::<String>()) as u64
}

/// Returns the cause and the remedy as one line, without its end.
pub(crate) fn refusal(error: NoMemory) -> String {
    format!("{error} {}", NoMemory::REMEDY)
}
