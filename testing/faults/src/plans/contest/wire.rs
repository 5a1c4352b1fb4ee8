//! Matches the replies on a client's connections with its requests. It shares no code with the servers.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

const NOTIFICATION: i32 = -1;
const SESSION_EXPIRED: i32 = -112;
/// ConnectionLoss and SessionMoved: the connection no longer serves the session.
const DETACHED: [i32; 2] = [-4, -118];

/// The servers' replies to the client of one session.
#[derive(Clone, Debug, Default)]
pub struct Transcript {
    pub session: u64,
    pub timeout: Duration,
    /// From each answered request, including handshakes and pings, to its reply.
    pub answered: Vec<Range<Duration>>,
    pub told_expired: Option<Duration>,
    pub violations: Vec<String>,
}

#[derive(Default)]
pub struct Connection {
    requests: Frames,
    replies: Frames,
    handshake_sent: Option<Duration>,
    pub is_established: bool,
    /// The xid and time of each unanswered request.
    pending: VecDeque<(i32, Duration)>,
}

impl Connection {
    pub fn client_sent(&mut self, bytes: &[u8], now: Duration) {
        for frame in self.requests.push(bytes) {
            match self.handshake_sent {
                None => self.handshake_sent = Some(now),
                Some(_) => self.pending.extend(int(&frame, 0).map(|xid| (xid, now))),
            }
        }
    }

    pub fn server_sent(&mut self, bytes: &[u8], now: Duration, transcript: &mut Transcript) {
        for frame in self.replies.push(bytes) {
            let read = if self.is_established { Self::reply } else { Self::handshake_reply };
            if read(self, &frame, now, transcript).is_none() {
                transcript.violations.push(format!("got an invalid frame at {now:.3?}: {frame:02x?}"));
            }
        }
    }

    fn handshake_reply(&mut self, frame: &[u8], now: Duration, transcript: &mut Transcript) -> Option<()> {
        let (timeout_ms, session) = (int(frame, 4)?, u64::from_be_bytes(*frame.get(8..)?.first_chunk()?));
        self.is_established = true;
        if timeout_ms > 0 {
            (transcript.session, transcript.timeout) = (session, Duration::from_millis(timeout_ms as u64));
            transcript.answered.push(self.handshake_sent?..now);
        } else {
            transcript.told_expired.get_or_insert(now);
        }
        Some(())
    }

    fn reply(&mut self, frame: &[u8], now: Duration, transcript: &mut Transcript) -> Option<()> {
        let (xid, error) = (int(frame, 0)?, int(frame, 12)?);
        if xid == NOTIFICATION {
            return Some(());
        }
        let Some(position) = self.pending.iter().position(|request| request.0 == xid) else {
            transcript
                .violations
                .push(format!("got a reply that it did not ask for at {now:.3?}: xid {xid}"));
            return Some(());
        };
        if position > 0 {
            let oldest = self.pending[0].0;
            transcript
                .violations
                .push(format!("got the reply to xid {xid} before that to {oldest} at {now:.3?}"));
        }
        let (_, sent) = self.pending.remove(position)?;
        if error == SESSION_EXPIRED {
            transcript.told_expired.get_or_insert(now);
        } else if !DETACHED.contains(&error) {
            transcript.answered.push(sent..now);
        }
        Some(())
    }
}

/// The incomplete frame at the end of a stream.
#[derive(Default)]
struct Frames(Vec<u8>);

impl Frames {
    /// Returns the frames that `bytes` complete, without their lengths.
    fn push(&mut self, bytes: &[u8]) -> Vec<Vec<u8>> {
        self.0.extend_from_slice(bytes);
        std::iter::from_fn(|| {
            let end = 4 + usize::try_from(int(&self.0, 0)?).ok()?;
            (end <= self.0.len()).then(|| self.0.drain(..end).skip(4).collect())
        })
        .collect()
    }
}

fn int(bytes: &[u8], at: usize) -> Option<i32> {
    Some(i32::from_be_bytes(*bytes.get(at..)?.first_chunk()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PING: i32 = -2;

    /// Sends a frame each second, byte by byte: the handshake, the requests, the handshake's reply, and the replies with their errors.
    fn exchange(timeout_ms: i32, requests: &[i32], replies: &[(i32, i32)]) -> Transcript {
        let (mut connection, mut transcript) = (Connection::default(), Transcript::default());
        let frame = |ints: [i32; 4]| [16].into_iter().chain(ints).flat_map(i32::to_be_bytes);
        let mut clock = (0..).map(Duration::from_secs);
        for (&xid, now) in [0].iter().chain(requests).zip(&mut clock) {
            frame([xid, 0, 0, 0]).for_each(|byte| connection.client_sent(&[byte], now));
        }
        let replies = replies.iter().map(|&(xid, error)| [xid, 0, 0, error]);
        for (ints, now) in [[0, timeout_ms, 0, 7]].into_iter().chain(replies).zip(clock) {
            frame(ints).for_each(|byte| connection.server_sent(&[byte], now, &mut transcript));
        }
        transcript
    }

    #[test]
    fn handshakes_pings_and_refused_requests_count_as_answered() {
        let seen = exchange(6_000, &[PING, 1, 2], &[(PING, 0), (NOTIFICATION, 0), (1, -101)]);
        let seconds: Vec<_> = seen.answered.iter().map(|it| (it.start.as_secs(), it.end.as_secs())).collect();
        assert_eq!(seconds, [(0, 4), (1, 5), (2, 7)]);
        assert_eq!((seen.session, seen.timeout.as_secs(), seen.violations.len()), (7, 6, 0));
    }

    #[test]
    fn each_reply_needs_a_request_of_its_own() {
        for (request, second) in [(1, PING), (PING, PING), (1, 1), (1, 2)] {
            let seen = exchange(6_000, &[request], &[(request, 0), (second, 0)]);
            assert!(seen.violations[0].contains("did not ask for"), "{request} {second}");
        }
    }

    #[test]
    fn a_reply_overtakes_neither_a_request_nor_a_ping() {
        for (first, second) in [(1, 2), (PING, 2), (1, PING)] {
            assert!(
                exchange(6_000, &[first, second], &[(second, 0)]).violations[0].contains("before that to")
            );
        }
    }

    #[test]
    fn a_handshake_or_a_reply_can_report_the_expiry() {
        assert_eq!(exchange(0, &[], &[]).told_expired, Some(Duration::from_secs(1)));
        let seen = exchange(6_000, &[1], &[(1, SESSION_EXPIRED)]);
        assert_eq!((seen.told_expired, seen.answered.len()), (Some(Duration::from_secs(3)), 1));
    }
}
