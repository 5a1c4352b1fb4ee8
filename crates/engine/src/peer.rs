//! Encoding of the messages between the cores of two servers (format: `docs/reference/peer-protocol.md`, "Messages").

use bytes::{Buf, BufMut, Bytes, BytesMut};
use ostler_fairness::{RefusedSession, Tickets, UsageReport, WatchedPath};
use ostler_replication::{MessageError, PeerMessage};
use ostler_tree::ServerLines;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{LogIndex, ServerId, SessionId, Term};

use crate::address_book::TableReport;
use crate::codec::command::{CommandBuffer, CommandError, Fields, put_lines};
use crate::evidence::SessionEvidence;
use crate::service::{ServiceFrame, put_ms};

/// Newest supported version of the peer protocol.
pub const VERSION: u16 = 13;
/// Oldest supported version, that of release 0.7.0. Leases, feature levels and the log's entries assume that no peer is older.
pub const OLDEST_VERSION: u16 = 12;

/// Layout versions of frames. Only `Forward` has more than one.
mod layout {
    pub(super) const FIRST: u8 = 1;
    /// The layout of every report.
    pub(super) const WITH_CLOCK: u8 = 2;
    /// Forwarded commands with their tickets.
    pub(super) const WITH_TICKETS: u8 = 2;
}

/// The numbers 3, 16, 17 and 21 are retired.
mod kind {
    pub(super) const CONSENSUS: u8 = 1;
    pub(super) const FORWARD: u8 = 2;
    pub(super) const REPORT: u8 = 4;
    pub(super) const REPORT_ACK: u8 = 5;
    pub(super) const SNAPSHOT_FAILED: u8 = 6;
    pub(super) const DIVERGED: u8 = 7;
    pub(super) const NOT_MEMBER: u8 = 8;
    pub(super) const TIME: u8 = 9;
    pub(super) const MEMORY: u8 = 10;
    pub(super) const DISK: u8 = 11;
    pub(super) const FINDINGS: u8 = 12;
    pub(super) const USAGE: u8 = 13;
    pub(super) const WAITS: u8 = 14;
    pub(super) const WATCHED: u8 = 15;
    pub(super) const EDITED_LINES: u8 = 18;
    pub(super) const PROSPECTIVE: u8 = 19;
    pub(super) const SERVICE: u8 = 20;
    pub(super) const REFUSED: u8 = 22;
    pub(super) const CAPACITY: u8 = 23;
    pub(super) const TABLE: u8 = 24;
}

/// One frame between two cores.
#[derive(Clone, Debug, PartialEq)]
pub enum PeerFrame {
    /// A Raft message.
    Consensus(PeerMessage),
    /// Commands of the sender's clients, for the leader of `term`.
    Forward {
        /// The term in which the sender believes the receiver leads. In any other term the commands are dropped.
        term: Term,
        /// The commands, as in a log entry.
        commands: Bytes,
        /// The scheduling data of the commands.
        tickets: Tickets,
    },
    /// A follower's session activity, for the leader.
    Report(Report),
    /// The leader has processed a report, and a majority has since confirmed its leadership.
    ReportAck {
        /// Number of the report.
        number: u64,
        /// The commit index at the confirmation.
        commit: LogIndex,
    },
    /// The snapshot that was offered could not be fetched.
    SnapshotFailed { index: LogIndex },
    /// The receiver's state differs from the majority's.
    Diverged {
        /// Index at which the digests were compared.
        index: LogIndex,
        /// The majority's digest.
        expected: u64,
    },
    /// Reply to a report from a server that is no longer a member.
    NotMember {
        /// The sender's applied index.
        index: LogIndex,
    },
    /// The sender's wall clock.
    Time {
        /// Unix time in milliseconds.
        wall_ms: i64,
    },
    /// Whether the sender has no memory for a larger tree.
    Memory {
        /// Set while the shortage lasts.
        is_short: bool,
    },
    /// The bytes that the tree and a write may take together on the sender.
    Capacity(u64),
    /// The addresses that the sender dials. It is sent on each new link, and after each change. Since version 13.
    Table(Box<TableReport>),
    /// Whether the sender's log cannot grow.
    Disk { is_full: bool },
    /// The sender's findings about sessions without a working connection.
    Findings(Vec<SessionEvidence>),
    /// The use of tenants by the sender's clients.
    Usage(Vec<UsageReport>),
    /// The sessions that the sender has refused at a tenant's limit.
    Refused(Vec<RefusedSession>),
    /// The time that sessions have waited in the leader's schedule since its last such frame.
    Waits(Vec<(SessionId, Millis)>),
    /// The paths with many persistent watchers on the sender.
    Watched(Vec<WatchedPath>),
    /// The sender was restarted with these edited `server.N` lines.
    EditedLines(ServerLines),
    /// The sender has never been a member, and asks to serve as a learner until it is added.
    Prospective(ServerId),
    /// The sender's measurements of its service.
    Service(Box<ServiceFrame>),
}

/// A server's session activity and apply progress. Times are ages relative to the send time, because servers share no
/// clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Sequence number of the report.
    pub number: u64,
    /// The sender's monotonic clock at send time.
    pub clock: MonoTime,
    /// Age of the heard-through time: all client activity before it is in this report or an earlier one.
    pub heard_through_age_ms: u32,
    /// Last entry applied.
    pub applied: LogIndex,
    /// Agreement digest after a recent entry.
    pub checkpoint: Option<(LogIndex, u64)>,
    /// Active sessions, each with the age of its last activity in milliseconds.
    pub touches: Vec<(SessionId, u32)>,
}

/// A frame cannot be decoded. No part of it has taken effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The frame is truncated, or has an unknown version or kind.
    #[error("malformed frame: {0}")]
    Malformed(&'static str),
    /// A malformed consensus message.
    #[error(transparent)]
    Message(#[from] MessageError),
    /// Forwarded commands that cannot enter the log.
    #[error("forwarded commands: {0}")]
    Commands(#[from] CommandError),
}

/// Whether an encoded frame may be long, or must stay behind such a frame. All other frames are urgent: they may
/// overtake bulk frames, but not each other.
pub fn is_bulk(frame: &[u8]) -> bool {
    match frame {
        [_, kind::CONSENSUS, message @ ..] => PeerMessage::is_bulk(message),
        [_, kind::FORWARD | kind::NOT_MEMBER | kind::WATCHED | kind::EDITED_LINES | kind::TABLE, ..] => true,
        _ => false,
    }
}

impl PeerFrame {
    /// Encodes the frame.
    pub fn encode(&self) -> Bytes {
        // Enough for a heartbeat, a reply or a short report, which covers most frames.
        let mut out = BytesMut::with_capacity(128);
        out.put_u8(match self {
            PeerFrame::Report(_) => layout::WITH_CLOCK,
            PeerFrame::Forward { tickets, .. } if !tickets.is_empty() => layout::WITH_TICKETS,
            _ => layout::FIRST,
        });
        match self {
            PeerFrame::Consensus(message) => {
                out.put_u8(kind::CONSENSUS);
                message.encode(&mut out);
            }
            PeerFrame::Forward { term, commands, tickets } => {
                out.put_u8(kind::FORWARD);
                out.put_u64(term.0);
                if !tickets.is_empty() {
                    tickets.put(&mut out);
                }
                out.put_slice(commands);
            }
            PeerFrame::Report(report) => {
                out.reserve(48 + 12 * report.touches.len());
                out.put_u8(kind::REPORT);
                out.put_u64(report.number);
                out.put_u64(report.clock.get());
                out.put_u32(report.heard_through_age_ms);
                out.put_u64(report.applied.0);
                let (index, digest) = report.checkpoint.unwrap_or_default();
                out.put_u64(index.0);
                out.put_u64(digest);
                for &(session, age_ms) in &report.touches {
                    out.put_i64(session.0);
                    out.put_u32(age_ms);
                }
            }
            PeerFrame::ReportAck { number, commit } => {
                out.put_u8(kind::REPORT_ACK);
                out.put_u64(*number);
                out.put_u64(commit.0);
            }
            PeerFrame::SnapshotFailed { index } => {
                out.put_u8(kind::SNAPSHOT_FAILED);
                out.put_u64(index.0);
            }
            PeerFrame::Diverged { index, expected } => {
                out.put_u8(kind::DIVERGED);
                out.put_u64(index.0);
                out.put_u64(*expected);
            }
            PeerFrame::NotMember { index } => {
                out.put_u8(kind::NOT_MEMBER);
                out.put_u64(index.0);
            }
            PeerFrame::Time { wall_ms } => {
                out.put_u8(kind::TIME);
                out.put_i64(*wall_ms);
            }
            PeerFrame::Memory { is_short } => {
                out.put_u8(kind::MEMORY);
                out.put_u8((*is_short).into());
            }
            PeerFrame::Table(report) => {
                let mut body = vec![kind::TABLE];
                body.put_u64(report.rewritten.0);
                put_lines(&mut body, &report.lines);
                body.put_u16(report.linked.len() as u16);
                report.linked.iter().for_each(|server| body.put_i64(server.get()));
                out.put_slice(&body);
            }
            PeerFrame::Capacity(bytes) => {
                out.put_u8(kind::CAPACITY);
                out.put_u64(*bytes);
            }
            PeerFrame::Disk { is_full } => {
                out.put_u8(kind::DISK);
                out.put_u8((*is_full).into());
            }
            PeerFrame::Findings(all) => {
                out.reserve(1 + all.len() * SessionEvidence::BYTES);
                out.put_u8(kind::FINDINGS);
                all.iter().for_each(|found| found.put(&mut out));
            }
            PeerFrame::Usage(reports) => {
                out.put_u8(kind::USAGE);
                reports.iter().for_each(|report| report.put(&mut out));
            }
            PeerFrame::Refused(all) => {
                out.put_u8(kind::REFUSED);
                all.iter().for_each(|refused| refused.put(&mut out));
            }
            PeerFrame::Watched(paths) => {
                out.put_u8(kind::WATCHED);
                paths.iter().for_each(|path| path.put(&mut out));
            }
            PeerFrame::EditedLines(lines) => {
                let mut body = vec![kind::EDITED_LINES];
                put_lines(&mut body, lines);
                out.put_slice(&body);
            }
            PeerFrame::Prospective(server) => {
                out.put_u8(kind::PROSPECTIVE);
                out.put_i64(server.get());
            }
            PeerFrame::Service(frame) => {
                out.put_u8(kind::SERVICE);
                frame.put(&mut out);
            }
            PeerFrame::Waits(waits) => {
                out.put_u8(kind::WAITS);
                for (session, waited) in waits {
                    out.put_i64(session.0);
                    put_ms(&mut out, *waited);
                }
            }
        }
        out.freeze()
    }

    /// Decodes a frame.
    ///
    /// # Errors
    /// See [`FrameError`].
    pub fn decode(mut bytes: Bytes) -> Result<PeerFrame, FrameError> {
        if bytes.len() < 2 {
            return Err(FrameError::Malformed("cut short"));
        }
        let (layout, kind) = (bytes.get_u8(), bytes.get_u8());
        let is_known = match kind {
            kind::REPORT => layout == layout::WITH_CLOCK,
            kind::FORWARD => matches!(layout, layout::FIRST | layout::WITH_TICKETS),
            _ => layout == layout::FIRST,
        };
        if !is_known {
            return Err(FrameError::Malformed("unknown version"));
        }
        let cut = |_| FrameError::Malformed("cut short");
        let frame = match kind {
            kind::CONSENSUS => return Ok(PeerFrame::Consensus(PeerMessage::decode(bytes)?)),
            kind::FORWARD => {
                let term = Term(bytes.try_get_u64().map_err(cut)?);
                let tickets = match layout {
                    layout::WITH_TICKETS => Tickets::read(&mut bytes)
                        .filter(|tickets| !tickets.is_empty())
                        .ok_or(FrameError::Malformed("tickets"))?,
                    _ => Tickets::default(),
                };
                tickets
                    .ranges(bytes.len())
                    .try_for_each(|(run, _)| CommandBuffer::check_forwarded(&bytes[run]))?;
                return Ok(PeerFrame::Forward { term, commands: bytes, tickets });
            }
            kind::REPORT => {
                let number = bytes.try_get_u64().map_err(cut)?;
                let clock = MonoTime(bytes.try_get_u64().map_err(cut)?);
                let heard_through_age_ms = bytes.try_get_u32().map_err(cut)?;
                let applied = LogIndex(bytes.try_get_u64().map_err(cut)?);
                let index = bytes.try_get_u64().map_err(cut)?;
                let digest = bytes.try_get_u64().map_err(cut)?;
                if !bytes.len().is_multiple_of(12) {
                    return Err(FrameError::Malformed("truncated touch"));
                }
                let mut touches = Vec::with_capacity(bytes.len() / 12);
                while bytes.has_remaining() {
                    touches.push((SessionId(bytes.get_i64()), bytes.get_u32()));
                }
                let checkpoint = (index != 0).then_some((LogIndex(index), digest));
                PeerFrame::Report(Report {
                    number,
                    clock,
                    heard_through_age_ms,
                    applied,
                    checkpoint,
                    touches,
                })
            }
            kind::REPORT_ACK => PeerFrame::ReportAck {
                number: bytes.try_get_u64().map_err(cut)?,
                commit: LogIndex(bytes.try_get_u64().map_err(cut)?),
            },
            kind::SNAPSHOT_FAILED => {
                PeerFrame::SnapshotFailed { index: LogIndex(bytes.try_get_u64().map_err(cut)?) }
            }
            kind::DIVERGED => PeerFrame::Diverged {
                index: LogIndex(bytes.try_get_u64().map_err(cut)?),
                expected: bytes.try_get_u64().map_err(cut)?,
            },
            kind::NOT_MEMBER => PeerFrame::NotMember { index: LogIndex(bytes.try_get_u64().map_err(cut)?) },
            kind::TIME => PeerFrame::Time { wall_ms: bytes.try_get_i64().map_err(cut)? },
            kind::MEMORY => PeerFrame::Memory { is_short: bytes.try_get_u8().map_err(cut)? != 0 },
            kind::TABLE => {
                return table_report(bytes).map(PeerFrame::Table).ok_or(FrameError::Malformed("table"));
            }
            kind::CAPACITY => PeerFrame::Capacity(bytes.try_get_u64().map_err(cut)?),
            kind::DISK => PeerFrame::Disk { is_full: bytes.try_get_u8().map_err(cut)? != 0 },
            kind::FINDINGS => {
                let all =
                    bytes.chunks(SessionEvidence::BYTES).map(|one| SessionEvidence::read(&mut Fields(one)));
                let all =
                    all.collect::<Result<_, _>>().map_err(|_| FrameError::Malformed("truncated finding"))?;
                return Ok(PeerFrame::Findings(all));
            }
            kind::EDITED_LINES => {
                let mut fields = Fields(&bytes);
                let lines = fields.lines().ok().filter(|_| fields.0.is_empty());
                return lines.map(PeerFrame::EditedLines).ok_or(FrameError::Malformed("server lines"));
            }
            kind::PROSPECTIVE => PeerFrame::Prospective(
                ServerId::new(bytes.try_get_i64().map_err(cut)?).ok_or(FrameError::Malformed("server"))?,
            ),
            kind::SERVICE => PeerFrame::Service(Box::new(
                ServiceFrame::read(&mut bytes).ok_or(FrameError::Malformed("service report"))?,
            )),
            kind::USAGE => PeerFrame::Usage(read_all(&mut bytes, UsageReport::read)?),
            kind::REFUSED => PeerFrame::Refused(read_all(&mut bytes, RefusedSession::read)?),
            kind::WATCHED => PeerFrame::Watched(read_all(&mut bytes, WatchedPath::read)?),
            kind::WAITS => PeerFrame::Waits(read_all(&mut bytes, |bytes| {
                Some((SessionId(bytes.try_get_i64().ok()?), bytes.try_get_u32().ok()?.into()))
            })?),
            _ => return Err(FrameError::Malformed("unknown kind")),
        };
        if bytes.has_remaining() {
            return Err(FrameError::Malformed("bytes after the end"));
        }
        Ok(frame)
    }
}

/// Reads records up to the end of a frame.
fn read_all<T>(bytes: &mut Bytes, read: fn(&mut Bytes) -> Option<T>) -> Result<Vec<T>, FrameError> {
    std::iter::from_fn(|| {
        bytes.has_remaining().then(|| read(bytes).ok_or(FrameError::Malformed("cut short")))
    })
    .collect()
}

fn table_report(mut bytes: Bytes) -> Option<Box<TableReport>> {
    let rewritten = LogIndex(bytes.try_get_u64().ok()?);
    let mut fields = Fields(&bytes);
    let lines = fields.lines().ok()?;
    let (&count, ids) = fields.0.split_first_chunk()?;
    let (ids, []) = ids.as_chunks() else { return None };
    let linked = ids.iter().map(|&id| ServerId::new(i64::from_be_bytes(id))).collect::<Option<_>>()?;
    (ids.len() == usize::from(u16::from_be_bytes(count)))
        .then(|| Box::new(TableReport { lines, linked, rewritten }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ostler_fairness::{Class, TenantUse, Ticket};
    use ostler_tree::Command;
    use ostler_types::member::ServerSpec;
    use ostler_types::{ErrorCode, Generation, NodeId, Sequence, WriteId};

    fn frames() -> Vec<PeerFrame> {
        let mut commands = CommandBuffer::default();
        let id = WriteId { session: SessionId(1), generation: Generation(1), sequence: Sequence(1) };
        commands.push_command(&Command::Refused { id, error: ErrorCode::BadArguments });
        let report = Report {
            number: 7,
            clock: MonoTime(u64::MAX - 1),
            heard_through_age_ms: 3,
            applied: LogIndex(9),
            checkpoint: Some((LogIndex(8), 0xfeed)),
            touches: vec![(SessionId(1), 5), (SessionId(-2), 6)],
        };
        let (commands, mut tickets) = (commands.take_bytes(), Tickets::default());
        let class = Class { group: 1, member: 2, weight: 3 };
        tickets.add(commands.len()..2 * commands.len(), Ticket { stream: 4, class, cost: 5, event_cost: 3 });
        let used = TenantUse { sessions: 1, watches: 2, writes_per_second: 3 };
        vec![
            PeerFrame::Forward { term: Term(3), commands: commands.clone(), tickets: Tickets::default() },
            PeerFrame::Report(report),
            PeerFrame::ReportAck { number: 7, commit: LogIndex(9) },
            PeerFrame::SnapshotFailed { index: LogIndex(4) },
            PeerFrame::Diverged { index: LogIndex(4), expected: 1 },
            PeerFrame::NotMember { index: LogIndex(5) },
            PeerFrame::Time { wall_ms: -7 },
            PeerFrame::Memory { is_short: true },
            PeerFrame::EditedLines([(7.into(), ServerSpec::parse("a:1:2;3").unwrap())].into()),
            PeerFrame::Prospective(4.into()),
            PeerFrame::Service(Box::new(ServiceFrame {
                clock: MonoTime(5),
                echoes: vec![crate::Echo { node: NodeId(2), clock: MonoTime(3), held: Millis(4) }],
                report: crate::ServiceReport {
                    priority: 6,
                    zone: "é".into(),
                    is_drained: true,
                    times: crate::ServiceTimes { disk: Millis(7), ..Default::default() },
                    round_trips: vec![(
                        NodeId(2),
                        crate::RoundTrip { shortest: Millis(8), ..Default::default() },
                    )],
                    ..Default::default()
                },
            })),
            PeerFrame::Disk { is_full: true },
            PeerFrame::Capacity(5 << 30),
            PeerFrame::Table(Box::new(TableReport {
                lines: [(2.into(), ostler_types::member::ServerSpec::parse("a:1:2;3").unwrap())].into(),
                linked: [2.into()].into(),
                rewritten: LogIndex(7),
            })),
            PeerFrame::Forward { term: Term(3), commands: commands.repeat(3).into(), tickets },
            PeerFrame::Usage(vec![UsageReport { tenant: 9, used, is_limited: true }]),
            PeerFrame::Refused(vec![RefusedSession { tenant: 9, session: SessionId(-2), ttl: Millis(6) }]),
            PeerFrame::Waits(vec![(SessionId(-2), Millis(6))]),
            PeerFrame::Watched(vec![WatchedPath::new("/a", 20, 30)]),
        ]
    }

    #[test]
    fn frames_round_trip() {
        for frame in frames() {
            assert_eq!(PeerFrame::decode(frame.encode()).unwrap(), frame);
        }
    }

    #[test]
    fn arbitrary_bytes_are_decoded_or_rejected() {
        for frame in frames() {
            let whole = frame.encode();
            for cut in 0..whole.len() {
                // A truncated frame that ends with a list can still be valid, with fewer elements.
                let read = PeerFrame::decode(whole.slice(..cut));
                assert!(
                    read.is_err()
                        || matches!(
                            read,
                            Ok(PeerFrame::Report(_)
                                | PeerFrame::Forward { .. }
                                | PeerFrame::Usage(_)
                                | PeerFrame::Refused(_)
                                | PeerFrame::Service(_)
                                | PeerFrame::Watched(_)
                                | PeerFrame::Waits(_))
                        )
                );
            }
            for at in 0..whole.len() {
                for value in [0, 1, 0x7f, 0xff] {
                    let mut bytes = whole.to_vec();
                    bytes[at] = value;
                    let _ = PeerFrame::decode(bytes.into());
                }
            }
        }
    }

    #[test]
    fn a_frame_with_a_byte_too_many_is_refused() {
        for frame in frames() {
            let longer = [&frame.encode()[..], &[0]].concat();
            assert!(PeerFrame::decode(longer.into()).is_err(), "{frame:?}");
        }
    }

    #[test]
    fn only_whole_commands_of_clients_may_be_forwarded() {
        let whole = frames()[0].encode();
        let mut of_a_leader = CommandBuffer::default();
        of_a_leader.push_command(&Command::ForgetMembers);
        let with_more = [whole.clone(), of_a_leader.take_bytes()].concat();
        for bytes in [whole.slice(..whole.len() - 1), with_more.into()] {
            assert_eq!(PeerFrame::decode(bytes), Err(CommandError::Malformed("forwarded commands").into()));
        }
    }

    #[test]
    fn the_encoding_stays() {
        let report: [&[u8]; 10] = [
            &[2, 4],
            &7_u64.to_be_bytes(),
            &(u64::MAX - 1).to_be_bytes(),
            &3_u32.to_be_bytes(),
            &9_u64.to_be_bytes(),
            &8_u64.to_be_bytes(),
            &0xfeed_u64.to_be_bytes(),
            &[0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 5],
            &(-2_i64).to_be_bytes(),
            &6_u32.to_be_bytes(),
        ];
        assert_eq!(frames()[1].encode(), report.concat());
        assert_eq!(PeerFrame::NotMember { index: LogIndex(2) }.encode()[..], [1, 8, 0, 0, 0, 0, 0, 0, 0, 2]);
        assert_eq!(PeerFrame::Memory { is_short: true }.encode()[..], [1, 10, 1]);
    }
}
