//! Archives the log, as the backup threads of `runtime` do. Every server acts as a writer, which real servers do only while they
//! disagree about their links. Archiving draws its own random numbers and schedules no event, so it does not affect the run.

use ostler_node::ArchiveCursor;
use ostler_storage::LogReadError;

use crate::Random;
use crate::promises::{CheckResult, violation};
use crate::server::known;
use crate::world::World;

/// Percentage of ticks at which a server archives.
const ARCHIVE_PERCENT: u64 = 20;
/// Percentage of these at which it has seen the latest files of the other servers.
const POLL_PERCENT: u64 = 2;

/// A process's part in the archive.
pub(crate) struct Archiver {
    cursor: ArchiveCursor,
    /// The last archived entry, as far as this process knows.
    end: Option<u64>,
}

impl Archiver {
    pub(crate) fn new(cursor: ArchiveCursor) -> Archiver {
        Archiver { cursor, end: None }
    }
}

impl World {
    /// Call on every tick of a server.
    pub(crate) fn may_archive(&mut self, server: usize) {
        let mut random = Random::new(self.options.seed ^ self.now ^ 0xa2c1);
        if self.options.scenario.has_backups() && random.chance(ARCHIVE_PERCENT) {
            let result = self.archive(server, &mut random);
            self.check(result);
        }
    }

    fn archive(&mut self, server: usize, random: &mut Random) -> CheckResult {
        let machine = &mut self.servers[server];
        let is_readable = machine.stalled_until <= self.now && !machine.disk.crashed();
        let Some(process) = machine.process.as_mut().filter(|_| is_readable) else { return Ok(()) };
        let (status, checkers) = (process.core.status(), &mut self.promises);
        let Archiver { cursor, end } = &mut process.archiver;
        let applied = status.applied.0;
        let known_end = end.filter(|_| !random.chance(POLL_PERCENT));
        let end = end.insert(known_end.or(checkers.archive.end()).unwrap_or(applied));
        while *end < applied {
            let entries = match cursor.read_after(*end, &status, random.pick(&[200, 4 << 10, 1 << 20])) {
                Ok(entries) if entries.is_empty() => break,
                Ok(entries) => ostler_node::log_entries(entries).map_err(|error| error.to_string())?,
                Err(LogReadError::Gone { .. }) => {
                    *end = applied;
                    *self.outcome.rare.entry("gaps in the archived log").or_default() += 1;
                    break;
                }
                Err(error) => {
                    return violation!(Archive, "server {} cannot archive its log: {error}", server + 1);
                }
            };
            for (index, entry) in entries.iter().map(known) {
                checkers.archive.archived(server, *end, (index, entry), checkers.committed.at(self.now))?;
                *end = index;
            }
        }
        checkers.archive.compare(&checkers.history)
    }
}
