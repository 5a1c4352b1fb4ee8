//! The trace of a run: readable lines, and a hash that is equal for equal runs.

use std::collections::VecDeque;
use std::fmt::Arguments;
use std::io::Write as _;

use crate::Micros;

/// Lines kept for the report of a failure.
const TAIL: usize = 4_000;
/// Exit status of a program killed by SIGPIPE.
const CLOSED_PIPE: i32 = 141;

/// Extends `hash`, whose initial value must not be 0, with `bytes`. Processes eight bytes at a time, because every log
/// entry is hashed on every server.
pub(crate) fn hashed(hash: u64, bytes: &[u8]) -> u64 {
    let mix = |hash: u64, word: u64| {
        let mixed = (hash ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        mixed ^ (mixed >> 32)
    };
    let (words, rest) = bytes.as_chunks::<8>();
    let hash = words.iter().fold(hash, |hash, word| mix(hash, u64::from_le_bytes(*word)));
    let mut last = [0; 8];
    last[..rest.len()].copy_from_slice(rest);
    last[7] = rest.len() as u8;
    mix(hash, u64::from_le_bytes(last))
}

#[derive(Debug)]
pub struct Trace {
    hash: u64,
    lines: u64,
    /// Whether lines are kept; they are hashed in any case.
    is_kept: bool,
    is_printed: bool,
    tail: VecDeque<String>,
    line: String,
}

impl Trace {
    /// An empty trace.
    pub fn new(is_kept: bool, is_printed: bool) -> Trace {
        Trace { hash: 1, lines: 0, is_kept, is_printed, tail: VecDeque::new(), line: String::new() }
    }

    /// Appends an event.
    pub fn note(&mut self, at: Micros, what: Arguments<'_>) {
        use std::fmt::Write as _;
        self.line.clear();
        let (ms, us) = (at / 1_000, at % 1_000);
        write!(self.line, "{ms:>7}.{us:03} {what}").expect("writing to memory does not fail");
        self.hash = hashed(self.hash, self.line.as_bytes());
        self.lines += 1;
        // The reader may have closed the pipe, as `head` does.
        if self.is_printed && writeln!(std::io::stdout(), "{}", self.line).is_err() {
            std::process::exit(CLOSED_PIPE);
        }
        if self.is_kept {
            if self.tail.len() == TAIL {
                self.tail.pop_front();
            }
            self.tail.push_back(self.line.clone());
        }
    }

    /// Adds the output of a connection to the hash, without a line. `connection` is the server, the frontend and the id.
    pub fn cover(&mut self, at: Micros, connection: [usize; 3], bytes: &[u8]) {
        for number in [at].into_iter().chain(connection.map(|number| number as u64)) {
            self.hash = hashed(self.hash, &number.to_le_bytes());
        }
        self.hash = hashed(self.hash, bytes);
    }

    /// Returns the hash of all events.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// Returns the number of events.
    pub fn lines(&self) -> u64 {
        self.lines
    }

    /// The last lines, oldest first.
    pub fn tail(&self) -> impl Iterator<Item = &str> {
        self.tail.iter().map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_depends_on_every_byte_and_their_number() {
        let bytes: Vec<u8> = (0..20).collect();
        let mut hashes: std::collections::BTreeSet<u64> =
            (0..=20).map(|end| hashed(1, &bytes[..end])).collect();
        for at in 0..bytes.len() {
            let mut other = bytes.clone();
            other[at] ^= 0x80;
            hashes.insert(hashed(1, &other));
        }
        assert_eq!(hashes.len(), 41);
        assert_ne!(hashed(1, &[0; 8]), hashed(1, &[0; 16]));
    }

    #[test]
    fn the_hash_covers_output_with_its_time_and_connection() {
        let outputs =
            [(0, [0, 0, 0], b"a"), (1, [0, 0, 0], b"a"), (0, [0, 0, 1], b"a"), (0, [0, 0, 0], b"b")];
        let hashes = outputs.map(|(at, connection, bytes)| {
            let mut trace = Trace::new(false, false);
            trace.cover(at, connection, bytes);
            trace.hash()
        });
        assert_eq!(std::collections::BTreeSet::from(hashes).len(), outputs.len());
    }
}
