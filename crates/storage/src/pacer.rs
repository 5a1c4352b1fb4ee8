//! Spreads snapshots and the zeros of the next segment over time. On a disk with limited bandwidth, a sync of the log waits for all
//! the bytes that were submitted before it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use crate::disk::DiskFile;

/// Bytes between two syncs, unless the syncs are too slow for the rate. They take 1 ms at 125 MB/s.
const PIECE_BYTES: u64 = 128 << 10;
const MIN_BYTES_PER_SECOND: u64 = 12_000_000;
/// The rate rises by the bytes written so far, divided by this. A file of 1 GB then takes 40 s, and one of 10 GB 100 s.
const RAMP_SECONDS: u64 = 30;
/// Further bytes for each byte of the log. The next segment, and at worst the next snapshot, are due after half their size.
const BYTES_PER_LOG_BYTE: u64 = 3;
/// Nothing is paced once the log has not grown for this long.
const IDLE_TIME: Duration = Duration::from_millis(500);
/// The first and the longest sleep before a piece. Beside a fast log, several pieces would become due in a long one.
const POLL_INTERVALS: (Duration, Duration) = (Duration::from_micros(300), Duration::from_millis(2));

/// Connects a log with the background writers that it paces.
#[derive(Debug, Default)]
pub struct Pacer {
    log_bytes: AtomicU64,
    is_urgent: AtomicBool,
}

impl Pacer {
    /// Suspends or resumes the pacing.
    pub fn set_urgent(&self, is_urgent: bool) {
        self.is_urgent.store(is_urgent, Relaxed);
    }

    pub(crate) fn count_append(&self, bytes: u64) {
        self.log_bytes.fetch_add(bytes, Relaxed);
    }
}

/// Divides one file into pieces, each of which is written and then synced.
pub(crate) struct Pieces {
    max_bytes: u64,
    next_bytes: u64,
    /// Without one, all pieces have the maximum size, and no clock is read.
    bucket: Option<TokenBucket>,
}

impl Pieces {
    pub(crate) fn new(max_bytes: u64, pacer: Option<Arc<Pacer>>) -> Pieces {
        let bucket = pacer.map(|pacer| TokenBucket::new(pacer, Instant::now()));
        Pieces { max_bytes, next_bytes: if bucket.is_some() { PIECE_BYTES } else { max_bytes }, bucket }
    }

    pub(crate) fn next_bytes(&self) -> u64 {
        self.next_bytes
    }

    /// Syncs a piece, and waits until the next one is due or `is_cancelled`.
    pub(crate) fn sync(&mut self, file: &dyn DiskFile, is_cancelled: &dyn Fn() -> bool) -> io::Result<()> {
        let Some(bucket) = &mut self.bucket else { return file.sync_data() };
        bucket.begin_sync(Instant::now());
        file.sync_data()?;
        let mut interval = POLL_INTERVALS.0;
        while !is_cancelled() {
            if let Some(bytes) = bucket.take(self.max_bytes, Instant::now()) {
                self.next_bytes = bytes;
                break;
            }
            std::thread::sleep(interval);
            interval = (2 * interval).min(POLL_INTERVALS.1);
        }
        Ok(())
    }
}

struct TokenBucket {
    pacer: Arc<Pacer>,
    available: u64,
    taken: u64,
    refilled_at: Instant,
    log_bytes: u64,
    log_grew_at: Instant,
}

impl TokenBucket {
    fn new(pacer: Arc<Pacer>, now: Instant) -> TokenBucket {
        TokenBucket {
            log_bytes: pacer.log_bytes.load(Relaxed),
            pacer,
            available: 0,
            taken: 0,
            refilled_at: now,
            log_grew_at: now,
        }
    }

    /// Larger pieces compensate for slow syncs, but would not help a writer that lacks CPU time.
    fn begin_sync(&mut self, now: Instant) {
        self.refill(now);
        self.available = self.available.min(PIECE_BYTES);
    }

    /// Returns the size of the next piece, if it is due.
    fn take(&mut self, max_bytes: u64, now: Instant) -> Option<u64> {
        self.refill(now);
        if self.pacer.is_urgent.load(Relaxed) || now - self.log_grew_at >= IDLE_TIME {
            self.available = max_bytes;
        }
        let bytes = self.available.min(max_bytes) / PIECE_BYTES * PIECE_BYTES;
        self.available -= bytes;
        self.taken += bytes;
        (bytes > 0).then_some(bytes)
    }

    fn refill(&mut self, now: Instant) {
        let grown = self.pacer.log_bytes.load(Relaxed) - self.log_bytes;
        if grown > 0 {
            (self.log_bytes, self.log_grew_at) = (self.log_bytes + grown, now);
        }
        let rate = MIN_BYTES_PER_SECOND + self.taken / RAMP_SECONDS;
        let seconds = (now - std::mem::replace(&mut self.refilled_at, now)).as_secs_f64();
        self.available += (rate as f64 * seconds) as u64 + BYTES_PER_LOG_BYTE * grown;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_BYTES: u64 = 8 << 20;

    /// Writes a file in virtual time. Returns the seconds that it takes, and the largest piece.
    fn write(megabytes: u64, log_mb_per_second: u64, sync_ms: u64, is_urgent: bool) -> (u64, u64) {
        let (pacer, start) = (Arc::<Pacer>::default(), Instant::now());
        pacer.set_urgent(is_urgent);
        let (mut bucket, mut now, mut largest) = (TokenBucket::new(pacer.clone(), start), start, 0);
        while bucket.taken < megabytes * 1_000_000 {
            let piece = bucket.take(MAX_BYTES, now).inspect(|_| bucket.begin_sync(now));
            let ms = if piece.is_some() { sync_ms } else { 1 };
            pacer.count_append(log_mb_per_second * ms * 1_000);
            (now, largest) = (now + Duration::from_millis(ms), largest.max(piece.unwrap_or(0)));
        }
        ((now - start).as_secs(), largest)
    }

    #[test]
    fn the_rate_follows_the_log_and_the_size_of_the_file() {
        assert_eq!(write(100, 1, 1, false), (6, PIECE_BYTES));
        assert_eq!(write(100, 20, 1, false), (1, PIECE_BYTES));
        assert!((90..100).contains(&write(10_000, 1, 1, false).0));
    }

    #[test]
    fn slow_syncs_do_not_lower_the_rate() {
        assert_eq!(write(100, 1, 100, false).0, 6);
    }

    #[test]
    fn an_idle_log_or_an_urgent_need_ends_the_pacing() {
        assert_eq!([write(100, 0, 1, false), write(100, 1, 1, true)], [(0, MAX_BYTES); 2]);
    }
}
