//! Continues a session on a new server (protocol, "Replay").
//!
//! 1. The identities are restored. If writes are in doubt, the server's record shows which of them were applied.
//! 2. A replay restores the watches at the client's position, and advances through the applied writes. Each lost read is repeated
//!    at its place between them.
//! 3. The remaining requests are sent as if they were new. None of them is sent earlier, because the first write of the new
//!    connection replaces the record, which must survive the loss of this server too.

use std::collections::VecDeque;

use ostler_types::time::MonoTime;
use ostler_types::{Xid, Zxid};
use ostler_wire::jute::{Reader, Writer};
use ostler_wire::proxy::{self, PROXY_XID};
use ostler_wire::replay::ReplayStep;
use ostler_wire::{Limits, ReplyHeader, ReplyWriter, WritesInDoubt};

use super::link::Phase;
use super::requests::{Recovery, append};
use super::{CloseReason, Relay};

/// A request that the proxy has sent on its own behalf.
#[derive(Clone, Copy, Debug, serde::Serialize, serde::Deserialize)]
enum Expected {
    /// Credentials or watches.
    Acknowledgement,
    Step(ReplayStep),
}

#[derive(Debug, Default, serde::Serialize, serde::Deserialize)]
pub(super) struct Resume {
    /// Oldest first.
    expected: VecDeque<Expected>,
    /// The write before which the server serves reads.
    before: Option<Zxid>,
}

impl Resume {
    fn send(&mut self, step: ReplayStep, out: &mut Vec<u8>) {
        step.encode(PROXY_XID, out);
        self.expected.push_back(Expected::Step(step));
    }

    fn expect_acknowledgements(&mut self, count: usize) {
        self.expected.extend(std::iter::repeat_n(Expected::Acknowledgement, count));
    }
}

impl Relay {
    /// Starts after the handshake.
    pub(super) fn begin_resume(&mut self, now: MonoTime) {
        let mut resume = Box::<Resume>::default();
        resume.expect_acknowledgements(self.requests.send_identities(self.link.output.tail()));
        let has_writes = self.requests.in_doubt().any(|request| request.recovery == Recovery::Record);
        if has_writes {
            resume.send(ReplayStep::Writes, self.link.output.tail());
        }
        self.link.phase = Phase::Resuming(resume);
        if !has_writes {
            self.send_replay(&[]);
        }
        self.finish_resume(now);
    }

    fn finish_resume(&mut self, now: MonoTime) {
        if matches!(&self.link.phase, Phase::Resuming(resume) if resume.expected.is_empty()) {
            self.begin_serving(now);
        }
    }

    /// Returns the zxids of the writes in doubt that were applied. They must be the first ones: a write that a server rejected
    /// without a transaction cannot be repeated after a later one.
    fn applied_writes(&self, record: &WritesInDoubt<'_>) -> Option<Vec<Zxid>> {
        let outcomes = record.of_generation(self.requests.written_in)?;
        let mut writes = self.requests.in_doubt().filter(|request| request.recovery == Recovery::Record);
        let unanswered = outcomes.iter().filter(|outcome| outcome.zxid > self.requests.answered_through);
        unanswered
            .map(|outcome| (proxy::unmarked(writes.next()?.xid) == outcome.xid).then_some(outcome.zxid))
            .collect()
    }

    fn send_replay(&mut self, applied: &[Zxid]) {
        let (Phase::Resuming(resume), out) = (&mut self.link.phase, self.link.output.tail()) else { return };
        if applied.is_empty() && self.watches.is_empty() {
            return;
        }
        // Replies to later requests must not overtake these.
        self.requests.send_pings(out);
        resume.send(ReplayStep::From(self.position), out);
        resume.expect_acknowledgements(self.watches.encode(out));
        let in_doubt: Vec<_> = self.requests.in_doubt().copied().collect();
        for (requests, &write) in
            in_doubt.split_inclusive(|request| request.recovery == Recovery::Record).zip(applied)
        {
            if requests.len() > 1 {
                resume.send(ReplayStep::Before(write), out);
            }
            for request in requests {
                let frame = self.requests.mark_sent(request.xid);
                match request.recovery {
                    Recovery::Record => resume.send(ReplayStep::Write(write), out),
                    Recovery::Repeat | Recovery::Impossible => append(out, frame, request.xid),
                }
            }
        }
        resume.send(ReplayStep::End, out);
    }

    /// Whether a reply with this zxid shows the state at its request's place in the session's order.
    pub(super) fn accept_replayed_read(&mut self, zxid: Zxid) -> bool {
        let (Phase::Resuming(resume), Some(moving)) = (&self.link.phase, &mut self.moving) else {
            return true;
        };
        let is_in_place = resume.before.is_some_and(|write| zxid < write);
        moving.reads += usize::from(is_in_place);
        is_in_place
    }

    pub(super) fn handle_resume_reply(
        &mut self,
        header: ReplyHeader,
        body: &[u8],
        now: MonoTime,
    ) -> Result<(), CloseReason> {
        let Phase::Resuming(resume) = &mut self.link.phase else { return Err(CloseReason::BadReply) };
        let expected = resume.expected.pop_front().ok_or(CloseReason::BadReply)?;
        resume.before = None;
        if header.err != 0 {
            let is_login = matches!(expected, Expected::Acknowledgement);
            self.refused(
                if is_login { CloseReason::LoginLost } else { CloseReason::HistoryUnavailable },
                now,
            );
            return Ok(());
        }
        let data = || {
            Reader::new(body, Limits { max_field_bytes: usize::MAX })
                .buffer()
                .ok()
                .flatten()
                .ok_or(CloseReason::BadReply)
        };
        match expected {
            Expected::Step(ReplayStep::Writes) => {
                let record = WritesInDoubt::decode(data()?).map_err(|_| CloseReason::BadReply)?;
                self.send_replay(&self.applied_writes(&record).ok_or(CloseReason::OutcomeUnknown)?);
            }
            Expected::Step(ReplayStep::Before(write)) => {
                resume.before = Some(write);
                self.advance_position(header.zxid);
            }
            Expected::Step(ReplayStep::Write(write)) => {
                let needs_results =
                    self.requests.oldest().is_some_and(|request| request.is_multi) && !self.traits.is_keeper;
                self.answer_oldest(&reply_frame(write, data()?, needs_results), write);
                self.moving.iter_mut().for_each(|moving| moving.writes += 1);
            }
            Expected::Step(ReplayStep::End) => self.advance_position(header.zxid),
            Expected::Step(ReplayStep::From(_) | ReplayStep::Progress) | Expected::Acknowledgement => {}
        }
        self.finish_resume(now);
        Ok(())
    }
}

/// Builds the frame of a write's reply from its recorded error code and body. The caller fills in the xid.
fn reply_frame(zxid: Zxid, recorded: &[u8], needs_results: bool) -> Vec<u8> {
    let mut frame = Vec::new();
    // A refused multi is recorded without the body that a server would send, and that the C client requires.
    if let Some(code) = recorded.try_into().ok().map(i32::from_be_bytes).filter(|_| needs_results) {
        ReplyWriter::begin_with_code(&mut frame, Xid(0), zxid, code)
            .multi(|results| results.error_code(code));
        return frame;
    }
    let mut writer = Writer::new(&mut frame);
    writer.int((size_of::<Xid>() + size_of::<Zxid>() + recorded.len()) as i32);
    writer.int(0);
    writer.long(zxid.0);
    frame.extend_from_slice(recorded);
    frame
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_multi_without_results_gets_a_body() {
        let body = |recorded: &[u8], is_multi| {
            reply_frame(Zxid(7), recorded, is_multi)[4 + ReplyHeader::BYTES..].to_vec()
        };
        let refused = (-8_i32).to_be_bytes();
        let results = [&[0xff; 4][..], &[0], &refused, &refused, &[0xff; 4], &[1], &[0xff; 4]].concat();
        assert_eq!(body(&refused, true), results);
        assert_eq!(body(&refused, false), [0; 0]);
        assert_eq!(body(&[0, 0, 0, 0, 9], true), [9]);
    }
}
