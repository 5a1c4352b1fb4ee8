//! Log entries: batches of commands with the time at which the leader proposed them (format: `docs/reference/log-and-snapshot.md`).

use std::collections::VecDeque;

use bytes::Bytes;
use ostler_replication::{EntryKind, LogEntry};
use ostler_tree::State;
use ostler_types::threshold::scaled;
use ostler_types::{ServerId, SessionId};

use crate::codec::command::{
    AuthCache, CommandError, DecodedCommand, Fields, Key, decode, key_in_log, restores_high_counters,
    session_taken_by, split_commands,
};

/// Versions of the batch layout. Readers keep every version ever written.
mod version {
    /// Header: version, wall time, number of commands.
    pub(super) const FIRST: u8 = 1;
    /// As version 1, with the witnessed time before the number of commands.
    pub(super) const WITNESSED: u8 = 2;
}
/// Size of the largest header, in bytes.
const BATCH_HEADER: usize = 1 + 8 + 8 + 4;
/// Maximum number of commands in one entry (design, "Replicated unit").
pub const MAX_BATCH_COMMANDS: u32 = 1024;
/// A batch is closed when it reaches this many bytes; one command may overshoot it.
pub const MAX_BATCH_BYTES: usize = 1 << 20;

/// Size in bytes above which a command is slow to decode. A multi of small operations of this size takes tens of
/// microseconds.
const LONG_COMMAND: u32 = 16 << 10;

/// Bounds the unused capacity of a small entry that follows a large one.
const MAX_ESTIMATE_BYTES: usize = 32 << 10;

/// Collects commands into log entries of limited size.
#[derive(Debug, Default)]
pub struct BatchBuilder {
    open: Vec<u8>,
    /// The size of the previous entry, as an estimate of the next. Commands arrive in short runs, and growing the buffer copies it.
    previous_bytes: usize,
    count: u32,
    closed: VecDeque<(Vec<u8>, u32)>,
    appended: u64,
    is_urgent: bool,
    restores_high_counters: bool,
    proposals: Proposals,
}

/// Statistics of the commands that this server has proposed. Each command counts as one proposal, as in ZooKeeper.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Proposals {
    /// Number of proposals in all terms.
    pub count: u64,
    /// Proposal sizes in the current term.
    pub sizes: Option<ProposalSizes>,
}

/// Encoded sizes of proposed commands, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProposalSizes {
    /// Size of the latest command.
    pub last: u64,
    /// Size of the smallest command.
    pub min: u64,
    /// Size of the largest command.
    pub max: u64,
}

impl Proposals {
    fn add(&mut self, bytes: usize) {
        let last = bytes as u64;
        let ProposalSizes { min, max, .. } =
            self.sizes.unwrap_or(ProposalSizes { last, min: last, max: last });
        self.sizes = Some(ProposalSizes { last, min: min.min(last), max: max.max(last) });
    }
}

impl BatchBuilder {
    /// Adds encoded commands. Returns the number of all commands since the last [`clear`](Self::clear).
    pub fn append(&mut self, commands: &[u8]) -> u64 {
        let mut rest = commands;
        // If an entry is full, the next command begins another one.
        while let Some(length) = rest.first_chunk::<4>() {
            let (command, tail) = rest.split_at(4 + u32::from_be_bytes(*length) as usize);
            if self.count as usize == scaled(MAX_BATCH_COMMANDS as usize)
                || self.open.len() + command.len() > scaled(MAX_BATCH_BYTES)
            {
                self.close();
            }
            if self.open.is_empty() {
                self.open
                    .reserve(BATCH_HEADER + rest.len().max(self.previous_bytes).min(scaled(MAX_BATCH_BYTES)));
                self.open.resize(BATCH_HEADER, 0);
            }
            self.open.extend_from_slice(command);
            self.proposals.add(command.len());
            self.restores_high_counters |= restores_high_counters(command);
            self.count += 1;
            self.appended += 1;
            rest = tail;
        }
        self.appended
    }

    /// Adds one encoded command in an entry before all others.
    pub(crate) fn prepend(&mut self, command: &[u8]) {
        self.closed.push_front(([&[0; BATCH_HEADER], command].concat(), 1));
        self.proposals.add(command.len());
        self.appended += 1;
    }

    /// Replaces each collected command for which `replacement` returns another.
    pub(crate) fn replace(&mut self, mut replacement: impl FnMut(&[u8]) -> Option<Bytes>) {
        self.close();
        for (entry, _) in &mut self.closed {
            for command in split_commands(&entry.split_off(BATCH_HEADER)) {
                entry.extend_from_slice(replacement(command).as_deref().unwrap_or(command));
            }
        }
    }

    /// Whether a command since the last [`take`](Self::take) restores a subtree with high counters.
    pub(crate) fn restores_high_counters(&self) -> bool {
        self.restores_high_counters
    }

    /// Discards all commands and size statistics, and keeps the proposal count.
    pub fn clear(&mut self) {
        let proposals = Proposals { sizes: None, ..self.proposals };
        *self = BatchBuilder { proposals, ..BatchBuilder::default() };
    }

    /// Returns the proposal statistics.
    pub fn proposals(&self) -> Proposals {
        self.proposals
    }

    /// Resets the proposal statistics.
    pub fn reset_proposals(&mut self) {
        self.proposals = Proposals::default();
    }

    /// Whether the builder holds no commands.
    pub fn is_empty(&self) -> bool {
        self.count == 0 && self.closed.is_empty()
    }

    /// Number of collected commands.
    pub(crate) fn commands(&self) -> u64 {
        self.closed.iter().map(|&(_, count)| u64::from(count)).sum::<u64>() + u64::from(self.count)
    }

    /// Marks the collected commands as urgent, so that they do not wait for a larger batch.
    pub(crate) fn mark_urgent(&mut self) {
        self.is_urgent = true;
    }

    /// Whether the collected commands are urgent, fill an entry, or take at least `bytes` bytes.
    pub(crate) fn is_due(&self, bytes: usize) -> bool {
        self.is_urgent || self.open.len() >= bytes || !self.closed.is_empty()
    }

    /// Removes and returns the oldest entries, up to `max_bytes` but at least one if there is any. Stamps them with the
    /// wall time in Unix milliseconds, and with the witnessed time if it is given. The other entries stay, in order.
    pub fn take(&mut self, max_bytes: usize, time_ms: i64, witnessed_ms: Option<i64>) -> Vec<Bytes> {
        self.close();
        (self.is_urgent, self.restores_high_counters) = (false, false);
        let mut taken = Vec::new();
        let mut size = 0;
        while let Some((mut bytes, count)) = self.closed.pop_front() {
            size += bytes.len();
            self.proposals.count += u64::from(count);
            let unused = if witnessed_ms.is_some() { 0 } else { 8 };
            let header = &mut bytes[unused..BATCH_HEADER];
            header[0] = if witnessed_ms.is_some() { version::WITNESSED } else { version::FIRST };
            header[1..9].copy_from_slice(&time_ms.to_be_bytes());
            if let Some(witnessed_ms) = witnessed_ms {
                header[9..17].copy_from_slice(&witnessed_ms.to_be_bytes());
            }
            bytes[BATCH_HEADER - 4..BATCH_HEADER].copy_from_slice(&count.to_be_bytes());
            taken.push(Bytes::from(bytes).slice(unused..));
            if self.closed.front().is_some_and(|(next, _)| size + next.len() > max_bytes) {
                break;
            }
        }
        taken
    }

    fn close(&mut self) {
        if self.count > 0 {
            self.previous_bytes = (self.open.len() - BATCH_HEADER).min(MAX_ESTIMATE_BYTES);
            self.closed.push_back((std::mem::take(&mut self.open), self.count));
            self.count = 0;
        }
    }
}

/// Returns the sessions that the commands of `entries` end or attach. The first `applied` commands are skipped, and no other is decoded.
pub(crate) fn ends_and_attaches(entries: &[LogEntry], applied: u32) -> impl Iterator<Item = SessionId> {
    commands_of(entries).skip(applied as usize).filter_map(session_taken_by)
}

/// Returns the last boot of a server that a disk has: in its state, or in the entries after that. 0 means none.
pub fn last_boot(server: ServerId, state: &State, entries: &[LogEntry]) -> u32 {
    let Some(slot) = state.membership().slot_of(server) else { return 0 };
    let logged = commands_of(entries).filter_map(|command| match key_in_log(command)? {
        (Key::Register(of, boot, _), _) if of == slot => Some(boot),
        _ => None,
    });
    logged.chain(state.lane(slot).map(|(boot, _)| boot)).max().unwrap_or(0)
}

fn commands_of(entries: &[LogEntry]) -> impl Iterator<Item = &[u8]> {
    let batches = entries.iter().filter(|entry| entry.kind == EntryKind::Normal);
    batches.filter_map(|entry| Batch::parse(&entry.data).ok()).flat_map(|it| split_commands(it.rest))
}

/// Reader for the commands of one log entry.
#[derive(Debug)]
pub struct Batch<'a> {
    /// The wall time, Unix milliseconds.
    pub time_ms: i64,
    /// The witnessed time (invariant 14), if the entry carries it.
    pub witnessed_ms: Option<i64>,
    count: u32,
    rest: &'a [u8],
}

impl<'a> Batch<'a> {
    /// Parses the header of an entry.
    ///
    /// # Errors
    /// The version is unknown or the header is truncated.
    pub fn parse(entry: &'a [u8]) -> Result<Self, CommandError> {
        let mut reader = Fields(entry);
        let version = reader.u8("version")?;
        if !matches!(version, version::FIRST | version::WITNESSED) {
            return Err(CommandError::Unknown { what: "batch version", value: version.into() });
        }
        let time_ms = reader.i64("time")?;
        let witnessed_ms =
            if version == version::WITNESSED { Some(reader.i64("witnessed time")?) } else { None };
        let count = reader.u32("count")?;
        Ok(Batch { time_ms, witnessed_ms, count, rest: reader.0 })
    }

    /// Number of unread commands.
    pub(crate) fn left(&self) -> u32 {
        self.count
    }

    /// Whether the next command is large enough to be slow to decode.
    pub(crate) fn is_next_long(&self) -> bool {
        self.next_len() > scaled(LONG_COMMAND as usize)
    }

    /// Size of the next command in bytes, or 0 at the end.
    pub(crate) fn next_len(&self) -> usize {
        Fields(self.rest).u32("command length").ok().filter(|_| self.count > 0).unwrap_or(0) as usize
    }

    /// Skips commands without decoding them.
    pub(crate) fn skip(&mut self, commands: u32) -> Result<(), CommandError> {
        for _ in 0..commands {
            let mut fields = Fields(self.rest);
            let length = fields.u32("command length")?;
            fields.take(length as usize, "command")?;
            self.rest = fields.0;
            self.count = self.count.checked_sub(1).ok_or(CommandError::Malformed("count"))?;
        }
        Ok(())
    }

    /// Decodes the next command. Returns `None` at the end of the entry.
    ///
    /// # Errors
    /// The command is unknown or malformed. The rest of the entry is then unreadable too.
    pub fn next(&mut self, auth: &mut AuthCache) -> Result<Option<DecodedCommand<'a>>, CommandError> {
        if self.count == 0 {
            return if self.rest.is_empty() {
                Ok(None)
            } else {
                Err(CommandError::Malformed("bytes after the last command"))
            };
        }
        let mut reader = Fields(self.rest);
        let length = reader.u32("command length")?;
        let command = reader.take(length as usize, "command")?;
        self.rest = reader.0;
        self.count -= 1;
        decode(command, auth).map(Some)
    }
}

/// Splits an entry into single-command entries with the same timestamps.
pub(crate) fn split_entry(entry: &[u8]) -> Result<Vec<Bytes>, CommandError> {
    let batch = Batch::parse(entry)?;
    // The number of commands is the last field of the header.
    let times = &entry[..entry.len() - batch.rest.len() - 4];
    let mut rest = Fields(batch.rest);
    let mut next = || -> Result<Bytes, CommandError> {
        let length = rest.u32("command length")?;
        let command = rest.take(length as usize, "command")?;
        Ok([times, &1u32.to_be_bytes(), &length.to_be_bytes(), command].concat().into())
    };
    (0..batch.count).map(|_| next()).collect()
}

#[cfg(test)]
mod tests {
    use ostler_tree::Command;
    use ostler_types::{Slot, Zxid};

    use super::*;
    use crate::codec::command::CommandBuffer;

    /// Encodes one command of each size.
    fn commands(sizes: &[usize]) -> Bytes {
        let mut buffer = CommandBuffer::default();
        for size in sizes {
            let path = "x".repeat(size - 21);
            buffer.push_command(&Command::Clean { path: &path, czxid: Zxid(0), mzxid: Zxid(0) });
        }
        assert_eq!((buffer.count(), buffer.len()), (sizes.len(), sizes.iter().sum()));
        buffer.take_bytes()
    }

    #[test]
    fn entries_and_rounds_are_filled_to_the_last_byte() {
        const MIB: usize = 1 << 20;
        for (last, round, expected) in
            [(100, usize::MAX, &[MIB][..]), (101, MIB + 22, &[MIB - 100, 122]), (101, MIB + 21, &[MIB - 100])]
        {
            let mut builder = BatchBuilder::default();
            // A header has 21 bytes.
            builder.append(&commands(&[MIB - 121, last]));
            let sizes: Vec<usize> = builder.take(round, 0, Some(0)).iter().map(Bytes::len).collect();
            assert_eq!(sizes, expected);
        }
    }

    #[test]
    fn urgency_does_not_carry_over_to_later_commands() {
        let mut builder = BatchBuilder::default();
        builder.append(&commands(&[50]));
        builder.mark_urgent();
        assert!(builder.is_due(1_000));
        builder.take(usize::MAX, 0, None);
        builder.append(&commands(&[50]));
        assert!(!builder.is_due(1_000));
    }

    #[test]
    fn proposals_are_counted_in_all_terms_and_measured_in_this_one() {
        let mut builder = BatchBuilder::default();
        for sizes in [&[50, 30, 90][..], &[40, 60]] {
            builder.append(&commands(sizes));
            builder.take(usize::MAX, 0, None);
        }
        let sizes = Some(ProposalSizes { last: 60, min: 30, max: 90 });
        assert_eq!(builder.proposals(), Proposals { count: 5, sizes });
        builder.append(&commands(&[70]));
        builder.clear();
        assert_eq!(builder.proposals(), Proposals { count: 5, sizes: None });
        builder.reset_proposals();
        assert_eq!(builder.proposals(), Proposals { count: 0, sizes: None });
    }

    #[test]
    fn a_reader_knows_how_many_commands_are_left_and_whether_the_next_is_long() {
        let mut builder = BatchBuilder::default();
        builder.append(&commands(&[100, 100_000, 100]));
        let entries = builder.take(usize::MAX, 0, None);
        let mut batch = Batch::parse(&entries[0]).unwrap();
        for expected in [(3, false), (2, true), (1, false), (0, false)] {
            assert_eq!((batch.left(), batch.is_next_long()), expected);
            batch.next(&mut AuthCache::default()).unwrap();
        }
    }

    #[test]
    fn batches_are_closed_before_they_grow_too_large() {
        let mut builder = BatchBuilder::default();
        let mut buffer = CommandBuffer::default();
        for boot in 0..MAX_BATCH_COMMANDS + 1 {
            buffer.push_command(&Command::RegisterBoot { server: Slot(1), boot, nonce: 0 });
        }
        builder.append(&buffer.take_bytes());
        buffer.push_command(&Command::RegisterBoot { server: Slot(1), boot: 0, nonce: 0 });
        builder.append(&buffer.take_bytes());
        let path = "x".repeat(MAX_BATCH_BYTES);
        buffer.push_command(&Command::Clean { path: &path, czxid: Zxid(0), mzxid: Zxid(0) });
        builder.append(&buffer.take_bytes());
        let counts: Vec<u32> =
            builder.take(usize::MAX, 0, None).iter().map(|e| Batch::parse(e).unwrap().count).collect();
        assert_eq!(counts, [MAX_BATCH_COMMANDS, 2, 1]);
        assert!(builder.is_empty());
    }

    #[test]
    fn entries_beyond_the_size_limit_stay_for_the_next_round() {
        let mut builder = BatchBuilder::default();
        let mut buffer = CommandBuffer::default();
        for name in ["a", "b", "c"] {
            let path = name.repeat(MAX_BATCH_BYTES - 100);
            buffer.push_command(&Command::Clean { path: &path, czxid: Zxid(0), mzxid: Zxid(0) });
        }
        builder.append(&buffer.take_bytes());
        assert_eq!(builder.take(2 * MAX_BATCH_BYTES, 0, None).len(), 2);
        assert!(!builder.is_empty());
        buffer.push_command(&Command::RegisterBoot { server: Slot(1), boot: 1, nonce: 0 });
        builder.append(&buffer.take_bytes());
        assert_eq!(builder.take(1, 0, None).len(), 1, "at least one");
        assert_eq!(builder.take(1, 0, None).len(), 1);
        assert!(builder.is_empty());
    }

    #[test]
    fn an_entry_is_taken_apart() {
        let mut buffer = CommandBuffer::default();
        for boot in 1..=3 {
            buffer.push_command(&Command::RegisterBoot { server: Slot(1), boot, nonce: 0 });
        }
        let mut builder = BatchBuilder::default();
        builder.append(&buffer.take_bytes());
        for witnessed_ms in [None, Some(5)] {
            let mut builder =
                BatchBuilder { open: builder.open.clone(), count: 3, ..BatchBuilder::default() };
            let parts = split_entry(&builder.take(usize::MAX, 77, witnessed_ms)[0]).unwrap();
            for (part, expected) in parts.iter().zip(1..) {
                let mut batch = Batch::parse(part).unwrap();
                assert_eq!((batch.time_ms, batch.witnessed_ms), (77, witnessed_ms));
                let Some(DecodedCommand::Plain(Command::RegisterBoot { boot, .. })) =
                    batch.next(&mut AuthCache::default()).unwrap()
                else {
                    panic!()
                };
                assert_eq!((boot, batch.left()), (expected, 0));
            }
            assert_eq!(parts.len(), 3);
        }
    }

    #[test]
    fn an_unknown_version_or_code_is_named_in_the_error() {
        let error = Batch::parse(&[9; 20]).unwrap_err();
        assert_eq!(error, CommandError::Unknown { what: "batch version", value: 9 });
        let entry = [1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 1, 99];
        let error = Batch::parse(&entry).unwrap().next(&mut AuthCache::default()).unwrap_err();
        assert_eq!(error, CommandError::Unknown { what: "command kind", value: 99 });
    }
}
