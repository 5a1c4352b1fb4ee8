//! Finds out whether the host of a silent TCP peer still answers (docs/reference/session-diagnosis.md, "Client or network").
//!
//! The kernel of a paused process still acknowledges segments. A probe reads from the local kernel whether those that are sent
//! anyway are acknowledged: data in flight, and finally the FIN. It sends none of its own, because a gateway that has forgotten
//! the connection would answer with a reset, whereas the client's next heartbeat restores its entry.

use std::io;
use std::os::fd::AsFd;

use ostler_types::time::{Millis, MonoTime};
use socket2::SockRef;

use crate::tcp_table::Contact;

/// The interval of the samples while the connection is open.
const INTERVAL: Millis = Millis(1_000);
/// The time that a host has for its answer.
const ROUND_TRIP: Millis = Millis(300);
/// The same for a FIN, whose acknowledgement a host may delay by 200 ms. A later one may mean that a link has returned.
const FIN_ROUND_TRIP: Millis = Millis(500);
/// The times of the samples after the close. Linux usually delays an acknowledgement by 40 ms.
const AFTER_CLOSE: [Millis; 3] = [Millis(60), ROUND_TRIP, INTERVAL];
/// A host is unreachable after this many unanswered retransmissions of data. One may be lost by chance.
const UNANSWERED: u8 = 2;
/// More unacknowledged bytes than this are a backlog, and not just an event on its way.
const BACKLOG_BYTES: u32 = 4 << 10;

/// The observation of one period of silence, and of the close that ends it.
#[derive(Debug)]
pub struct HostProbe {
    silent_since: MonoTime,
    started: MonoTime,
    closed: Option<MonoTime>,
    due: MonoTime,
    samples: Samples,
}

#[derive(Clone, Copy, Debug, Default)]
struct Samples {
    has_answered: bool,
    was_unreachable: bool,
    /// Set if a long request or reply was under way, during which some clients send no heartbeats.
    has_transfer: bool,
    /// The number of acknowledged bytes at the previous sample, if that found a backlog.
    backlog_from: Option<u64>,
    /// Set if the previous sample found no backlog.
    is_idle: bool,
    /// Set if a segment has overtaken one that is lost, as on a path that drops large packets.
    has_gap: bool,
}

impl HostProbe {
    /// Keeps `probe` in step with the silence of the peer of `socket`: starts it, takes a sample that is due, or ends it. After
    /// the [close](Self::close), `silent_since` is ignored. Returns whether it has taken a sample.
    pub fn advance(
        probe: &mut Option<Box<HostProbe>>,
        socket: &impl AsFd,
        silent_since: Option<MonoTime>,
        now: MonoTime,
    ) -> bool {
        probe.take_if(|probe| probe.closed.is_none() && Some(probe.silent_since) != silent_since);
        match (probe.as_mut(), silent_since) {
            (Some(probe), _) => {
                return now >= probe.due && probe.add(contact(&SockRef::from(socket)).ok(), now);
            }
            (None, Some(since)) => *probe = Some(Box::new(HostProbe::new(since, now))),
            (None, None) => {}
        }
        false
    }

    /// Notes that this side is closing the connection. Only the first call counts. The caller shuts down its output, and keeps the
    /// socket while a sample is [due](Self::due).
    pub fn close(&mut self, now: MonoTime) {
        if self.closed.is_none() {
            self.closed = Some(now);
            self.schedule(now);
        }
    }

    /// Ends the probe at the peer's FIN, which a lost heartbeat would have preceded, and returns the [result](Self::host_answers).
    /// A reset does not count, since a gateway may have sent it.
    pub fn peer_closed(mut self, now: MonoTime) -> Option<bool> {
        let is_prompt = self.closed.is_none_or(|closed| now.since(closed) <= FIN_ROUND_TRIP);
        self.samples.has_answered |= is_prompt && self.samples.is_idle;
        self.host_answers()
    }

    /// Stops the keepalives with which release 0.5.0 may be probing an inherited socket.
    pub fn end_inherited(socket: &impl AsFd) {
        // An error means that the connection has closed.
        let _ = SockRef::from(socket).set_keepalive(false);
    }

    /// The time of the next sample, or [`MonoTime::MAX`] after the last.
    pub fn due(&self) -> MonoTime {
        self.due
    }

    /// Whether the host has answered everything, or nothing. `None` if the samples do not decide.
    pub fn host_answers(&self) -> Option<bool> {
        self.samples.host_answers()
    }

    fn new(silent_since: MonoTime, now: MonoTime) -> HostProbe {
        HostProbe {
            silent_since,
            started: now,
            closed: None,
            due: now + ROUND_TRIP,
            samples: Samples::default(),
        }
    }

    fn add(&mut self, contact: Option<Contact>, now: MonoTime) -> bool {
        let Some(contact) = contact else {
            self.due = MonoTime::MAX;
            return false;
        };
        let elapsed = now.since(self.started);
        self.samples.has_gap |= contact.has_gap;
        match self.closed {
            None => self.samples.add(contact, elapsed),
            Some(closed) => self.samples.add_closed(contact, elapsed, now.since(closed)),
        }
        self.schedule(now);
        true
    }

    fn schedule(&mut self, now: MonoTime) {
        self.due = match self.closed {
            None => now + INTERVAL,
            Some(_) if self.samples.has_evidence() => MonoTime::MAX,
            Some(closed) => AFTER_CLOSE
                .into_iter()
                .map(|delay| closed + delay)
                .find(|&at| at > now)
                .unwrap_or(MonoTime::MAX),
        };
    }
}

impl Samples {
    /// `elapsed` is the time since the start of the probe.
    fn add(&mut self, contact: Contact, elapsed: Millis) {
        let is_answering = contact.unanswered < UNANSWERED;
        let backlog_from = (contact.queued > BACKLOG_BYTES).then_some(contact.acked);
        let before = std::mem::replace(&mut self.backlog_from, backlog_from);
        self.is_idle = backlog_from.is_none();
        // A backlog advances on a slow link, and stands still once a paused process has let its window close.
        let is_standing = self.is_idle || backlog_from == before;
        self.has_transfer |= contact.since_data < elapsed || before.is_some() && backlog_from != before;
        self.has_answered |= is_answering && is_standing && contact.since_ack <= elapsed;
        self.was_unreachable |= !is_answering && contact.since_ack.min(elapsed) >= INTERVAL + ROUND_TRIP;
    }

    /// The FIN counts as a queued byte until it is acknowledged.
    fn add_closed(&mut self, contact: Contact, elapsed: Millis, since_close: Millis) {
        let Contact { unanswered, since_ack, since_data, queued, .. } = contact;
        let is_prompt = since_close <= since_ack + FIN_ROUND_TRIP;
        self.has_transfer |= (since_close..elapsed).contains(&since_data);
        self.has_answered |= queued == 0 && since_ack <= elapsed && is_prompt && self.backlog_from.is_none();
        self.was_unreachable |= unanswered > 0 && since_ack.min(since_close) >= INTERVAL;
    }

    fn has_evidence(self) -> bool {
        self.has_answered || self.was_unreachable || self.has_transfer
    }

    fn host_answers(self) -> Option<bool> {
        if self.has_gap {
            return Some(false);
        }
        // When a link returns, the host answers long before its TCP retransmits the heartbeat.
        (self.has_answered != self.was_unreachable && !self.has_transfer).then_some(self.has_answered)
    }
}

#[cfg(target_os = "linux")]
fn contact(socket: &SockRef<'_>) -> io::Result<Contact> {
    match (socket.local_addr()?.as_socket(), socket.peer_addr()?.as_socket()) {
        (Some(local), Some(remote)) => crate::tcp_table::sock_diag::contact(local, remote),
        _ => Err(io::ErrorKind::Unsupported.into()),
    }
}

#[cfg(not(target_os = "linux"))]
fn contact(_: &SockRef<'_>) -> io::Result<Contact> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consistent_samples_decide() {
        /// The unanswered transmissions, and the milliseconds since the last acknowledgement.
        type Sample = (u8, u64);
        let cases: [(&[Sample], Option<bool>); 8] = [
            (&[(0, 290), (0, 290)], Some(true)),
            (&[(1, 3_000), (1, 800)], Some(true)),
            (&[(1, 3_000)], None),
            (&[(4, 3_000)], None),
            (&[(1, 3_000), (2, 4_000)], Some(false)),
            (&[(1, 3_000), (2, 4_000), (0, 290)], None),
            (&[(0, 290), (1, 1_290), (2, 2_290)], None),
            // A closed window is probed less and less often.
            (&[(0, 3_000), (0, 4_000)], None),
        ];
        for ((contacts, expected), has_data) in
            cases.into_iter().flat_map(|case| [(case, false), (case, true)])
        {
            let mut samples = Samples::default();
            for (count, &(unanswered, ack_ms)) in (0..).zip(contacts) {
                let since_data = if has_data { Millis(100) } else { Millis::MAX };
                samples.add(
                    Contact {
                        unanswered,
                        since_ack: Millis(ack_ms),
                        since_data,
                        acked: 0,
                        queued: 0,
                        has_gap: false,
                    },
                    ROUND_TRIP + INTERVAL * count,
                );
            }
            assert_eq!(samples.host_answers(), expected.filter(|_| !has_data), "{contacts:?}");
        }
    }

    #[test]
    fn a_backlog_that_advances_is_no_pause() {
        // For each sample, the acknowledged and the queued kilobytes.
        let cases = [
            (&[(100, 800)][..], None),
            (&[(100, 800), (200, 700)], None),
            (&[(100, 800), (900, 0)], None),
            (&[(100, 800), (100, 900)], Some(true)),
            (&[(10, 0), (90, 0), (100, 70), (100, 150)], Some(true)),
        ];
        for (sizes, expected) in cases {
            let mut samples = Samples::default();
            for &(acked, queued) in sizes {
                let (acked, queued) = (acked << 10, queued << 10);
                samples.add(
                    Contact {
                        unanswered: 0,
                        since_ack: Millis(9),
                        since_data: Millis::MAX,
                        acked,
                        queued,
                        has_gap: false,
                    },
                    INTERVAL,
                );
            }
            assert_eq!(samples.host_answers(), expected, "{sizes:?}");
        }
    }

    const CLOSED: MonoTime = MonoTime(10_000);
    const QUIET: Contact = Contact {
        unanswered: 0,
        since_ack: Millis(9_000),
        since_data: Millis(9_000),
        acked: 0,
        queued: 0,
        has_gap: false,
    };

    fn closed_after(contact: Contact) -> HostProbe {
        let mut probe = HostProbe::new(MonoTime::ZERO, MonoTime(5_000));
        probe.add(Some(contact), MonoTime(9_000));
        assert_eq!(probe.host_answers(), None);
        probe.close(CLOSED);
        probe
    }

    #[test]
    fn the_fin_decides_unless_it_is_acknowledged_late_or_follows_a_backlog() {
        let cases = [
            (0, 40, Some(true)),
            (0, 450, Some(true)),
            (0, 850, None),
            (0, 60_000, Some(false)),
            (80_000, 40, None),
        ];
        for (queued, delay_ms, expected) in cases {
            let (mut probe, acked) = (closed_after(Contact { queued, ..QUIET }), CLOSED + Millis(delay_ms));
            while probe.due() < MonoTime::MAX {
                let now = probe.due();
                let contact = match now >= acked {
                    true => Contact { since_ack: now.since(acked), ..QUIET },
                    false => Contact { unanswered: 1, queued: queued + 1, ..QUIET },
                };
                probe.add(Some(contact), now);
            }
            assert_eq!(probe.host_answers(), expected, "{queued} {delay_ms}");
        }
    }

    #[test]
    fn a_prompt_close_by_the_peer_is_an_answer() {
        for (queued, delay_ms, expected) in [(0, 5, Some(true)), (0, 850, None), (80_000, 5, None)] {
            let probe = closed_after(Contact { queued, ..QUIET });
            assert_eq!(probe.peer_closed(CLOSED + Millis(delay_ms)), expected, "{queued} {delay_ms}");
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn the_kernel_reports_a_connection_of_each_family() {
        use std::net::{TcpListener, TcpStream};

        // The last two fail without IPv6.
        for listener in
            ["127.0.0.1:0", "[::ffff:127.0.0.1]:0", "[::1]:0"].map(TcpListener::bind).iter().flatten()
        {
            let _client =
                TcpStream::connect(crate::address::canonical(listener.local_addr().unwrap())).unwrap();
            let (stream, _) = listener.accept().unwrap();
            if crate::tcp_table::sock_diag::connections().is_err() {
                return ostler_testkit::skip::skip("sock_diag is unavailable");
            }
            let contact = contact(&SockRef::from(&stream)).unwrap();
            assert!(
                contact.unanswered == 0 && contact.since_ack.max(contact.since_data) < Millis(100_000),
                "{contact:?}"
            );
        }
    }

    #[test]
    fn a_host_that_answers_is_not_paused_if_some_of_its_data_is_lost() {
        for has_gap in [false, true] {
            let mut probe = closed_after(QUIET);
            probe.add(Some(Contact { has_gap, since_ack: Millis(1), ..QUIET }), CLOSED + AFTER_CLOSE[0]);
            assert_eq!(probe.host_answers(), Some(!has_gap));
        }
    }
}
