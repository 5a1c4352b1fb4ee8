//! The extension through which `ostler proxy` moves a session between servers (protocol, "Proxied connections").

use std::borrow::Cow;

use ostler_types::{EventType, Generation, ServerId, WatcherKind, Xid, Zxid};

use crate::frame::{self, LENGTH_BYTES};
use crate::header::ReplyHeader;
use crate::jute::{DecodeError, Limits, Reader, Result, Writer};

/// Starts a [`Hello`], a [`Welcome`] and a [`Status`]. The last byte is the version.
const MAGIC: &[u8; 4] = b"OSP\x01";
/// The frame that requests a [`Status`], on a connection without a session.
pub const STATUS_REQUEST: &[u8; 8] = b"\0\0\0\x04OSP\x01";
/// Maximum length of a login ticket, in bytes. It must fit into the first frame of a connection.
pub const MAX_TICKET_BYTES: usize = 900;

/// The xid of a [`Notice`].
pub const NOTICE_XID: Xid = Xid(-16);
/// The xid of the requests that a proxy sends on its own behalf.
pub const PROXY_XID: Xid = Xid(-17);

/// Marks the xid of a write that follows an unanswered read, so that every server retains the state before that write.
/// The few xids that would become special ones stay unmarked.
pub fn after_read(xid: Xid) -> Xid {
    Some(Xid(xid.0 | i32::MIN)).filter(|&marked| is_after_read(marked)).unwrap_or(xid)
}

/// Whether the xid of a write was marked by [`after_read`].
pub fn is_after_read(xid: Xid) -> bool {
    xid.0 < -1024
}

/// Reverses [`after_read`].
pub fn unmarked(xid: Xid) -> Xid {
    if is_after_read(xid) { Xid(xid.0 & i32::MAX) } else { xid }
}

/// Properties that a connection acquires from its client's requests, and that the next connection must have too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Traits {
    /// The client expects the formats and error codes of ClickHouse Keeper.
    pub is_keeper: bool,
    pub is_linearizable: bool,
    /// The client has queried its own writes in doubt.
    pub queries_outcomes: bool,
}

impl Traits {
    fn write(self, writer: &mut Writer<'_>) {
        let Traits { is_keeper, is_linearizable, queries_outcomes } = self;
        writer
            .bytes(&[u8::from(is_keeper) | u8::from(is_linearizable) << 1 | u8::from(queries_outcomes) << 2]);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Traits> {
        let bits = reader.byte()?;
        Ok(Traits {
            is_keeper: bits & 1 != 0,
            is_linearizable: bits & 2 != 0,
            queries_outcomes: bits & 4 != 0,
        })
    }
}

/// The reason why a proxy has moved a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum MoveReason {
    /// The connection to the server closed unexpectedly.
    ConnectionLost = 1,
    /// The server was shut down.
    ServerStopped = 2,
    /// The server did not respond.
    ServerSilent = 3,
    /// The server had no contact with a quorum, or was removed from the ensemble.
    ServerNotServing = 4,
    /// The server had more than its share of the sessions, or was degraded or remote.
    Rebalanced = 5,
}

impl MoveReason {
    pub const ALL: [MoveReason; 5] = [
        MoveReason::ConnectionLost,
        MoveReason::ServerStopped,
        MoveReason::ServerSilent,
        MoveReason::ServerNotServing,
        MoveReason::Rebalanced,
    ];

    pub fn from_code(code: u8) -> Option<MoveReason> {
        MoveReason::ALL.into_iter().find(|&reason| reason as u8 == code)
    }

    /// The name in logs, metrics and JSON.
    pub fn name(self) -> &'static str {
        match self {
            MoveReason::ConnectionLost => "connection_lost",
            MoveReason::ServerStopped => "server_stopped",
            MoveReason::ServerSilent => "server_silent",
            MoveReason::ServerNotServing => "server_not_serving",
            MoveReason::Rebalanced => "rebalanced",
        }
    }
}

/// Follows the fields of a proxy's ConnectRequest. ZooKeeper and older releases ignore it.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Hello<'a> {
    /// The ensemble that the server must belong to, or 0 for any.
    pub ensemble: u64,
    pub traits: Traits,
    /// `None` for the client's own handshake.
    pub moved: Option<MoveReason>,
    /// The ticket of the session's SASL login, or empty.
    pub ticket: &'a [u8],
}

impl<'a> Hello<'a> {
    /// Appends this to `frame`, which holds exactly one ConnectRequest with the read-only flag.
    pub fn append_to(&self, frame: &mut Vec<u8>) {
        extend_frame(frame, 0, |writer| {
            writer.long(self.ensemble.cast_signed());
            self.traits.write(writer);
            writer.bytes(&[self.moved.map_or(0, |reason| reason as u8)]);
            writer.buffer(self.ticket);
        });
    }

    /// Returns the extension in the payload of a ConnectRequest, if it has a valid one.
    pub fn find(payload: &'a [u8]) -> Option<Hello<'a>> {
        Hello::split(payload).map(|(hello, _)| hello)
    }

    /// Also returns the bytes that follow.
    pub(crate) fn split(payload: &'a [u8]) -> Option<(Hello<'a>, &'a [u8])> {
        // The password follows the version, zxid, timeout and session.
        let reader = &mut extension(payload, 24)?;
        let hello = Hello {
            ensemble: reader.long().ok()?.cast_unsigned(),
            traits: Traits::read(reader).ok()?,
            moved: MoveReason::from_code(reader.byte().ok()?),
            ticket: reader.buffer().ok()??,
        };
        Some((hello, reader.rest()))
    }
}

/// Follows the fields of the ConnectResponse to a [`Hello`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Welcome {
    /// Identifies the ensemble.
    pub ensemble: u64,
    pub server: ServerId,
    /// The generation of this connection.
    pub generation: Generation,
    /// The server's `jute.maxbuffer`, in bytes.
    pub max_frame: u32,
}

impl Welcome {
    /// Appends this to the ConnectResponse that starts at `start` and fills the rest of `out`.
    pub fn append_to(&self, out: &mut Vec<u8>, start: usize) {
        extend_frame(out, start, |writer| {
            writer.long(self.ensemble.cast_signed());
            writer.long(self.server.get());
            writer.long(self.generation.0.cast_signed());
            writer.int(self.max_frame.cast_signed());
        });
    }

    /// Returns the extension in the payload of a ConnectResponse, if it has a valid one.
    pub fn find(payload: &[u8]) -> Option<Welcome> {
        // The password follows the version, timeout and session.
        Welcome::read(&mut extension(payload, 16)?)
    }

    fn read(reader: &mut Reader<'_>) -> Option<Welcome> {
        Some(Welcome {
            ensemble: reader.long().ok()?.cast_unsigned(),
            server: read_server(reader).ok()?,
            generation: Generation(reader.long().ok()?.cast_unsigned()),
            max_frame: reader.int().ok()?.cast_unsigned(),
        })
    }
}

/// Follows a [`Welcome`]: the total length of the replies to unanswered writes that the servers can recover, in bytes.
///
/// A server that sends it also answers [inquiries](crate::inquiry), and sends progress notices while requests wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyWindow(pub u32);

impl ReplyWindow {
    /// Appends this to the ConnectResponse that starts at `start` and ends with a [`Welcome`].
    pub fn append_to(self, out: &mut Vec<u8>, start: usize) {
        extend_frame(out, start, |writer| writer.int(self.0.cast_signed()));
    }

    /// Returns the extension in the payload of a ConnectResponse, if it has a valid one.
    pub fn find(payload: &[u8]) -> Option<ReplyWindow> {
        ReplyWindow::split(payload).map(|(window, _)| window)
    }

    /// Also returns the bytes that follow.
    pub(crate) fn split(payload: &[u8]) -> Option<(ReplyWindow, &[u8])> {
        let reader = &mut extension(payload, 16)?;
        Welcome::read(reader)?;
        let reader = &mut after_magic(reader.rest())?;
        Some((ReplyWindow(reader.int().ok()?.cast_unsigned()), reader.rest()))
    }
}

pub(crate) fn after_magic(bytes: &[u8]) -> Option<Reader<'_>> {
    Some(Reader::new(bytes.strip_prefix(MAGIC)?, Limits::default()))
}

pub(crate) fn extend_frame(out: &mut Vec<u8>, start: usize, fields: impl FnOnce(&mut Writer<'_>)) {
    out.extend_from_slice(MAGIC);
    fields(&mut Writer::new(out));
    let len = i32::try_from(out.len() - start - LENGTH_BYTES).expect("a handshake is short");
    frame::patch(out, start, len);
}

/// Returns a reader behind the password, the read-only flag and the magic bytes of a handshake.
fn extension(payload: &[u8], password_at: usize) -> Option<Reader<'_>> {
    let mut reader = Reader::new(payload.get(password_at..)?, Limits::default());
    reader.buffer().ok()?;
    reader.boolean().ok()?;
    after_magic(reader.rest())
}

fn read_server(reader: &mut Reader<'_>) -> Result<ServerId> {
    ServerId::new(reader.long()?).ok_or(DecodeError::UnknownValue { field: "server id", value: -1 })
}

/// The response to [`STATUS_REQUEST`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Status {
    /// Identifies the ensemble.
    pub ensemble: u64,
    pub server: ServerId,
    /// Whether the server has recent contact with a quorum.
    pub is_serving: bool,
    /// Whether the server keeps a change history, without which a session with watches cannot move there.
    pub has_history: bool,
    /// Number of sessions that are connected to the server.
    pub sessions: u32,
    /// Empty for a standalone server, and if clients must authenticate.
    pub members: Vec<MemberAddress>,
}

/// The address at which a member serves clients.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct MemberAddress {
    pub server: ServerId,
    pub host: String,
    /// 0 if the membership has no client port.
    pub port: u16,
}

impl Status {
    /// Appends the frame.
    pub fn encode(&self, out: &mut Vec<u8>) {
        frame::write(out, |writer| {
            writer.bytes(MAGIC);
            writer.long(self.ensemble.cast_signed());
            writer.long(self.server.get());
            writer.boolean(self.is_serving);
            writer.boolean(self.has_history);
            writer.int(self.sessions.cast_signed());
            writer.vector(&self.members, |writer, member| {
                writer.long(member.server.get());
                writer.string(&member.host);
                writer.int(member.port.into());
            });
        });
    }

    /// Decodes a frame's payload.
    ///
    /// # Errors
    /// [`DecodeError`] if it is not a status of this version.
    pub fn decode(payload: &[u8]) -> Result<Status> {
        Status::decode_with_details(payload).map(|(status, _)| status)
    }

    /// Like [`decode`](Self::decode), and also returns the extension if the payload has a valid one.
    ///
    /// # Errors
    /// [`DecodeError`] if it is not a status of this version.
    pub fn decode_with_details(payload: &[u8]) -> Result<(Status, Option<StatusDetails>)> {
        let reader =
            &mut after_magic(payload).ok_or(DecodeError::UnknownValue { field: "magic", value: 0 })?;
        Ok((Status::read(reader)?, StatusDetails::split(reader.rest()).map(|(details, _)| details)))
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Status> {
        Ok(Status {
            ensemble: reader.long()?.cast_unsigned(),
            server: read_server(reader)?,
            is_serving: reader.boolean()?,
            has_history: reader.boolean()?,
            sessions: reader.int()?.cast_unsigned(),
            members: reader.vector(|reader| {
                let (server, host, value) =
                    (read_server(reader)?, reader.string()?.into_owned(), reader.int()?);
                let port =
                    value.try_into().map_err(|_| DecodeError::UnknownValue { field: "port", value })?;
                Ok(MemberAddress { server, host, port })
            })?,
        })
    }
}

/// Follows the fields of a [`Status`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct StatusDetails {
    /// Number of voting members. 1 for a standalone server.
    pub voters: u8,
    pub is_voter: bool,
    /// Number of connections that `maxClientCnxns` still allows the proxy's address, or `None` without a limit. At 0, the server
    /// takes only sessions that move.
    pub spare_connections: Option<u32>,
    /// Whether another server would serve clients much better, or this one is being drained.
    pub is_degraded: bool,
    /// If only its link to the leader degrades it, the time that this adds to a write, in milliseconds. Otherwise 0.
    pub link_delay_ms: u32,
    /// Whether the server accepts [reports about hosts](crate::host_report).
    #[cfg_attr(feature = "serde", serde(default))]
    pub takes_host_reports: bool,
    /// Whether the server accepts [reports of xids](crate::xid_report).
    #[cfg_attr(feature = "serde", serde(default))]
    pub takes_xid_reports: bool,
}

impl StatusDetails {
    /// Appends this to the status that starts at `start` and fills the rest of `out`.
    pub fn append_to(&self, out: &mut Vec<u8>, start: usize) {
        extend_frame(out, start, |writer| {
            writer.bytes(&[self.voters]);
            writer.boolean(self.is_voter);
            writer.int(self.spare_connections.map_or(-1, |spare| i32::try_from(spare).unwrap_or(i32::MAX)));
            writer.boolean(self.is_degraded);
            writer.int(self.link_delay_ms.cast_signed());
            writer.boolean(self.takes_host_reports);
            writer.boolean(self.takes_xid_reports);
        });
    }

    /// Also returns the bytes that follow. The [zone](crate::zone) starts there, so the details can get no further field.
    pub(crate) fn split(bytes: &[u8]) -> Option<(StatusDetails, &[u8])> {
        let reader = &mut after_magic(bytes)?;
        let details = StatusDetails {
            voters: reader.byte().ok()?,
            is_voter: reader.boolean().ok()?,
            spare_connections: reader.int().ok()?.try_into().ok(),
            is_degraded: reader.boolean().ok()?,
            link_delay_ms: reader.int().ok()?.cast_unsigned(),
            takes_host_reports: reader.boolean().unwrap_or(false),
            takes_xid_reports: reader.boolean().unwrap_or(false),
        };
        Some((details, reader.rest()))
    }
}

/// A set of watches of one connection on one path.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct WatchModes(pub u8);

impl WatchModes {
    pub const DATA: WatchModes = WatchModes(1);
    pub const CHILD: WatchModes = WatchModes(2);
    pub const PERSISTENT: WatchModes = WatchModes(4);
    pub const RECURSIVE: WatchModes = WatchModes(8);

    /// The one-shot watches on its path that an event consumes.
    pub fn consumed_by(event: EventType) -> WatchModes {
        match event {
            EventType::NodeCreated | EventType::NodeDataChanged => WatchModes::DATA,
            EventType::NodeDeleted => WatchModes(WatchModes::DATA.0 | WatchModes::CHILD.0),
            EventType::NodeChildrenChanged => WatchModes::CHILD,
        }
    }
}

impl From<WatcherKind> for WatchModes {
    fn from(kind: WatcherKind) -> WatchModes {
        match kind {
            WatcherKind::Children => WatchModes::CHILD,
            WatcherKind::Data => WatchModes::DATA,
            WatcherKind::Persistent => WatchModes::PERSISTENT,
            WatcherKind::PersistentRecursive => WatchModes::RECURSIVE,
            WatcherKind::Any => WatchModes(15),
        }
    }
}

/// A frame with [`NOTICE_XID`], which only the proxy or client that asked for it receives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice<'a> {
    /// The frames so far contain only whole transactions and whole replies, and all events up to this zxid.
    Progress { zxid: Zxid, traits: Traits },
    /// The server closes the connection. The reason is named as in the session records.
    Closing { reason: Cow<'a, str> },
    /// The connection has these watches now.
    Watched { modes: WatchModes, path: Cow<'a, str> },
    /// These watches were removed, or consumed by an event that the client may not receive.
    Unwatched { modes: WatchModes, path: Cow<'a, str> },
    /// The SASL exchange is complete. The ticket is empty if it added no identity.
    LoggedIn { ticket: &'a [u8] },
}

impl<'a> Notice<'a> {
    /// The `err` field of [`Notice::Progress`], which holds the kind of a notice.
    pub const PROGRESS: i32 = 0;

    /// Appends the frame.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let (err, zxid) = match *self {
            Notice::Progress { zxid, .. } => (Notice::PROGRESS, zxid),
            Notice::Closing { .. } => (1, Zxid::ZERO),
            Notice::Watched { .. } => (2, Zxid::ZERO),
            Notice::Unwatched { .. } => (3, Zxid::ZERO),
            Notice::LoggedIn { .. } => (4, Zxid::ZERO),
        };
        frame::write(out, |writer| {
            ReplyHeader { xid: NOTICE_XID, zxid, err }.write(writer);
            match self {
                Notice::Progress { traits, .. } => traits.write(writer),
                Notice::Closing { reason } => writer.string(reason),
                Notice::Watched { modes, path } | Notice::Unwatched { modes, path } => {
                    writer.bytes(&[modes.0]);
                    writer.string(path);
                }
                Notice::LoggedIn { ticket } => writer.buffer(ticket),
            }
        });
    }

    /// Decodes a frame whose header has [`NOTICE_XID`].
    ///
    /// # Errors
    /// [`DecodeError`], also for an unknown kind.
    pub fn decode(header: ReplyHeader, body: &'a [u8]) -> Result<Notice<'a>> {
        let reader = &mut Reader::new(body, Limits { max_field_bytes: usize::MAX });
        Ok(match header.err {
            Notice::PROGRESS => Notice::Progress { zxid: header.zxid, traits: Traits::read(reader)? },
            1 => Notice::Closing { reason: reader.string()? },
            2 => Notice::Watched { modes: WatchModes(reader.byte()?), path: reader.string()? },
            3 => Notice::Unwatched { modes: WatchModes(reader.byte()?), path: reader.string()? },
            4 => Notice::LoggedIn { ticket: reader.buffer()?.unwrap_or_default() },
            value => return Err(DecodeError::UnknownValue { field: "notice", value }),
        })
    }
}

#[cfg(test)]
mod tests {
    use ostler_types::SessionId;

    use super::*;
    use crate::fence::{Fence, Fenced};
    use crate::{ConnectRequest, ConnectResponse};

    #[test]
    fn extensions_leave_the_handshake_readable() {
        let traits = Traits { is_keeper: true, is_linearizable: false, queries_outcomes: true };
        let hello = Hello { ensemble: u64::MAX, traits, moved: Some(MoveReason::Rebalanced), ticket: b"t" };
        let request = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: Zxid(7),
            timeout_ms: 4_000,
            session: SessionId(9),
            password: Some(&[3; 16]),
            read_only: Some(false),
        };
        let mut bytes = Vec::new();
        request.encode(&mut bytes);
        assert!(Hello::find(&bytes[4..]).is_none());
        hello.append_to(&mut bytes);
        assert!((4..bytes.len()).all(|end| Hello::find(&bytes[4..end]).is_none()));
        let fence = Fence { since: Generation(6), takes_early_response: true };
        fence.append_to(&mut bytes);
        assert_eq!(frame::scan(&bytes, 1024), frame::Scan::Frame(4..bytes.len()));
        assert_eq!(ConnectRequest::decode(&bytes[4..]), Ok(request));
        assert!(Hello::find(&bytes[4..]) == Some(hello));
        assert_eq!(Fence::find(&bytes[4..]), Some(fence));
        assert!((4..bytes.len()).all(|end| Fence::find(&bytes[4..end]).is_none()));

        let welcome = Welcome { ensemble: 5, server: 2.into(), generation: Generation(3), max_frame: 100 };
        let (response, mut bytes) = (ConnectResponse::expired(Some(false)), b"earlier".to_vec());
        response.encode(&mut bytes);
        welcome.append_to(&mut bytes, 7);
        assert_eq!(ReplyWindow::find(&bytes[11..]), None);
        ReplyWindow(9).append_to(&mut bytes, 7);
        assert_eq!(Fenced::find(&bytes[11..]), None);
        Fenced { is_attaching: true }.append_to(&mut bytes, 7);
        assert_eq!(Fenced::find(&bytes[11..]), Some(Fenced { is_attaching: true }));
        assert_eq!(ReplyWindow::find(&bytes[11..]), Some(ReplyWindow(9)));
        assert_eq!(frame::scan(&bytes[7..], 1024), frame::Scan::Frame(4..bytes.len() - 7));
        assert_eq!(
            (ConnectResponse::decode(&bytes[11..]), Welcome::find(&bytes[11..])),
            (Ok(response), Some(welcome))
        );
    }

    #[test]
    fn notices_and_the_status_round_trip() {
        for notice in [
            Notice::Progress { zxid: Zxid(9), traits: Traits { is_linearizable: true, ..Traits::default() } },
            Notice::Closing { reason: "shutdown".into() },
            Notice::Watched { modes: WatchModes::RECURSIVE, path: "/a".into() },
            Notice::Unwatched { modes: WatcherKind::Any.into(), path: "/b".into() },
            Notice::LoggedIn { ticket: b"ticket" },
        ] {
            let mut bytes = Vec::new();
            notice.encode(&mut bytes);
            let (header, body) = ReplyHeader::decode(&bytes[4..]).unwrap();
            assert_eq!((header.xid, Notice::decode(header, body)), (NOTICE_XID, Ok(notice)));
        }
        let members = vec![MemberAddress { server: 3.into(), host: "zk3".into(), port: 2181 }];
        let status = Status {
            ensemble: 1,
            server: 2.into(),
            is_serving: true,
            has_history: false,
            sessions: 7,
            members,
        };
        let mut bytes = Vec::new();
        status.encode(&mut bytes);
        assert!((4..bytes.len()).all(|end| Status::decode(&bytes[4..end]).is_err()));
        assert_eq!(Status::decode_with_details(&bytes[4..]), Ok((status.clone(), None)));
        let details = StatusDetails {
            voters: 5,
            is_voter: false,
            spare_connections: Some(3),
            is_degraded: true,
            link_delay_ms: 7,
            takes_host_reports: true,
            takes_xid_reports: true,
        };
        details.append_to(&mut bytes, 0);
        assert_eq!(Status::decode(&bytes[4..]), Ok(status.clone()));
        assert_eq!(Status::decode_with_details(&bytes[4..]), Ok((status, Some(details))));
    }

    #[test]
    fn a_marked_xid_keeps_its_count_and_is_never_a_special_one() {
        let xid = Xid::telling(5, 3);
        assert!(is_after_read(after_read(xid)) && !is_after_read(xid));
        assert_eq!((after_read(xid).unanswered(), unmarked(after_read(xid))), (3, xid));
        assert_eq!(after_read(Xid(i32::MAX - 1)), Xid(i32::MAX - 1));
    }
}
