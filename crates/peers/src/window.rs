//! Limits the unacknowledged bulk data of a connection, so that the queues along its path stay short.
//!
//! Loss-based TCP fills the socket's buffer and the slowest router's queue, which can hold seconds of data. The window
//! instead scales by the ratio of a target to the measured round trip, as in FAST TCP.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Enough segments for TCP to repair a loss without a timeout.
const MIN_BYTES: u64 = 32 << 10;
/// Larger than TCP's initial window, so that a new connection is limited by TCP alone.
const INITIAL_BYTES: u64 = 128 << 10;
/// Four times Linux's default limit for a send buffer.
pub(crate) const MAX_WINDOW_BYTES: u64 = 16 << 20;
/// The shortest piece of a long message or file, except for its last.
pub(crate) const MIN_PIECE_BYTES: usize = 8 << 10;
/// The longest piece: 2 ms at 1 Gbit/s.
const MAX_PIECE_BYTES: usize = 256 << 10;
/// The tolerated queueing delay: above the scheduling delays of a busy host, and far below an election timeout.
const QUEUE_DELAY: Duration = Duration::from_millis(100);
/// A round trip that has grown beyond this is attributed to queues, and not to a longer route.
const LONGEST_ROUTE: Duration = Duration::from_millis(200);

/// The send window of one connection.
pub(crate) struct Window {
    bytes: u64,
    max_bytes: u64,
    in_flight: u64,
    /// Bytes sent after the last request for an acknowledgement.
    unrequested: u64,
    requests: VecDeque<Request>,
    /// Estimate of the round trip with empty queues.
    base: Duration,
}

/// An acknowledgement that has not arrived yet.
struct Request {
    at: Instant,
    bytes: u64,
    /// Whether enough was in flight to show that the path could carry a larger window.
    is_loaded: bool,
}

impl Window {
    pub fn new(max_bytes: u64) -> Window {
        Window {
            bytes: INITIAL_BYTES,
            max_bytes: max_bytes.clamp(INITIAL_BYTES, MAX_WINDOW_BYTES),
            in_flight: 0,
            unrequested: 0,
            requests: VecDeque::new(),
            base: Duration::MAX,
        }
    }

    /// Whether another piece may be sent.
    pub fn is_open(&self) -> bool {
        self.in_flight < self.bytes
    }

    pub fn piece_bytes(&self) -> usize {
        (self.bytes as usize / 8).clamp(MIN_PIECE_BYTES, MAX_PIECE_BYTES)
    }

    pub fn sent(&mut self, bytes: u64) {
        self.in_flight += bytes;
        self.unrequested += bytes;
    }

    /// Whether an acknowledgement must be requested to keep the window open.
    pub fn needs_request(&self) -> bool {
        self.unrequested >= self.bytes / 4
    }

    /// Records that the peer will acknowledge all bytes sent so far.
    pub fn requested(&mut self, now: Instant) {
        let bytes = std::mem::take(&mut self.unrequested);
        self.requests.push_back(Request { at: now, bytes, is_loaded: self.in_flight >= self.bytes / 4 });
    }

    /// Handles the acknowledgement of the oldest request.
    pub fn acknowledged(&mut self, now: Instant) {
        let Some(request) = self.requests.pop_front() else { return };
        self.in_flight -= request.bytes;
        let round_trip = now.duration_since(request.at);
        self.base = self.base.min(round_trip);
        if self.bytes == MIN_BYTES || request.bytes == 0 {
            // This connection does not cause the delay, so the route may have changed.
            self.base = self.base.max(round_trip.min(LONGEST_ROUTE));
        }
        // The second round trip allows for the retransmission of a lost packet.
        let target = 2 * self.base + QUEUE_DELAY;
        let gain = (target.div_duration_f64(round_trip) - 1.0).min(if request.is_loaded { 1.0 } else { 0.0 });
        let change = (request.bytes as f64 * gain) as i64;
        self.bytes = self.bytes.saturating_add_signed(change).clamp(MIN_BYTES, self.max_bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends through a router with an unlimited queue for 30 s of virtual time. Returns the share of `rate` that was
    /// used and the longest wait in the queue, both for the last 10 s.
    fn saturate(window: &mut Window, rate: f64, round_trip_ms: u64) -> (f64, Duration) {
        let start = Instant::now();
        let (mut now, mut idle_at, mut acks) = (start, start, VecDeque::new());
        let (mut carried, mut longest) = (0.0, Duration::ZERO);
        loop {
            if window.needs_request() {
                window.requested(now);
                acks.push_back(idle_at.max(now) + Duration::from_millis(round_trip_ms));
            }
            if window.is_open() && (now - start).as_secs() < 30 {
                let bytes = window.piece_bytes();
                window.sent(bytes as u64);
                idle_at = idle_at.max(now) + Duration::from_secs_f64(bytes as f64 / rate);
                if (now - start).as_secs() >= 20 {
                    carried += bytes as f64;
                    longest = longest.max(idle_at - now);
                }
                continue;
            }
            let Some(next) = acks.pop_front() else { return (carried / rate / 10.0, longest) };
            now = next;
            window.acknowledged(now);
        }
    }

    #[test]
    fn a_path_is_filled_and_its_queue_stays_short() {
        for (rate, round_trip_ms) in [(1e6, 1), (1e6, 30), (1e6, 80), (1e7, 150), (1e8, 80), (1e9, 1)] {
            let (share, wait) = saturate(&mut Window::new(MAX_WINDOW_BYTES), rate, round_trip_ms);
            assert!(
                share > 0.97 && wait.as_millis() < 400,
                "{rate} B/s, {round_trip_ms} ms: {share}, {wait:?}"
            );
        }
    }

    #[test]
    fn the_window_follows_a_path_that_becomes_narrower_or_longer() {
        for (rate, round_trip_ms) in [(1e6, 1), (1e7, 150)] {
            let mut window = Window::new(4 << 20);
            saturate(&mut window, 1e8, 1);
            let (share, wait) = saturate(&mut window, rate, round_trip_ms);
            assert!(
                share > 0.9 && wait.as_millis() < 400,
                "{rate} B/s, {round_trip_ms} ms: {share}, {wait:?}"
            );
        }
    }

    #[test]
    fn light_traffic_does_not_widen_the_window() {
        let (mut window, now) = (Window::new(MAX_WINDOW_BYTES), Instant::now());
        window.sent(1_000);
        window.requested(now);
        window.acknowledged(now);
        assert_eq!(window.bytes, INITIAL_BYTES);
    }
}
