//! The sessions that are close to a limit (docs/reference/health.md, "Approaching limits"). They are not saved.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use ostler_tree::State;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{Generation, SessionId, Xid};
use ostler_wire::xid_report::{HIGH_XID, XidReport};

use super::{Recorder, Records};

/// A client whose last xid is above this has nearly exhausted the 32-bit counter.
pub const LAST_XIDS: i32 = i32::MAX - (1 << 20);
/// Sessions that are kept for each kind, and paths of large replies.
const KEPT: usize = 32;
/// A request or a silence is listed for this long.
const LISTED_FOR: Millis = Millis(600_000);
/// The same for the request of a session that has ended, which a scrape should still see.
const LISTED_AFTER_END: Millis = Millis(60_000);
/// A longer path is left to the scan of the tree.
const MAX_PATH_BYTES: usize = 4 << 10;

/// Returns the size or duration from which `limit` is near. Some clients are silent for two thirds of their timeout by design.
#[inline]
pub const fn near(limit: u64) -> u64 {
    limit - limit / 5
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MarginKind {
    Xids,
    Request,
    Silence,
}

/// The distance of a session from a limit.
#[derive(Clone, Debug)]
pub struct Margin {
    /// In xids, bytes or milliseconds.
    pub left: u64,
    pub path: Option<Box<str>>,
    pub client: SessionClient,
    at: MonoTime,
    /// Set for a silence that ended this connection. It lasts until the client is back, and counts only then.
    closed: Option<Generation>,
}

/// The client of a session's newest connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionClient {
    pub session: SessionId,
    pub peer: SocketAddr,
    pub identities: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct Margins {
    sessions: BTreeMap<MarginKind, BTreeMap<SessionId, Margin>>,
    large_znodes: Vec<String>,
}

impl Recorder {
    /// Records a high xid, or the first one after the counter has wrapped.
    pub fn counted_to(&self, session: SessionId, xid: Xid, now: MonoTime) {
        let records = &mut *self.records.lock();
        records.margins.sessions.entry(MarginKind::Xids).or_default().remove(&session);
        if xid.0 >= HIGH_XID {
            records.add_margin((MarginKind::Xids, session), i32::MAX.abs_diff(xid.0).into(), now);
        }
    }

    /// Records the report of the proxy at `sender`. It counts only for a proxied connection from that address.
    pub fn proxy_counted(&self, sender: IpAddr, XidReport { session, xid, .. }: XidReport, now: MonoTime) {
        let mut records = self.records.lock();
        if records
            .newest(session)
            .is_some_and(|it| it.marks.client().is_proxied() && it.peer().ip() == sender.to_canonical())
        {
            // The report may arrive after the close.
            let is_exhausted = xid.0 > LAST_XIDS;
            if is_exhausted != records.notes.get(&session).is_some_and(|notes| notes.are_xids_exhausted) {
                records.note(session, |notes| notes.are_xids_exhausted = is_exhausted);
            }
            drop(records);
            self.counted_to(session, xid, now);
        }
    }

    /// Records a request, or the reply to several reads, that had only `left` bytes to spare.
    pub fn nearly_oversized(&self, session: SessionId, path: Box<str>, left: usize, now: MonoTime) {
        if let Some(margin) = self.records.lock().add_margin((MarginKind::Request, session), left as u64, now)
        {
            margin.path = Some(path).filter(|path| !path.is_empty());
        }
    }

    /// Records a silence that ended `left` before the timeout, with a heartbeat or with the close of this connection.
    pub fn nearly_expired(
        &self,
        session: SessionId,
        left: Millis,
        closed: Option<Generation>,
        now: MonoTime,
    ) {
        if let Some(margin) = self.records.lock().add_margin((MarginKind::Silence, session), left.get(), now)
        {
            margin.closed = closed;
        }
    }

    /// Records a znode whose large value or list was transferred.
    pub fn large_znode(&self, path: &[u8]) {
        let known = &mut self.records.lock().margins.large_znodes;
        if known.len() < KEPT
            && path.len() <= MAX_PATH_BYTES
            && known.iter().all(|known| known.as_bytes() != path)
        {
            known.extend(str::from_utf8(path).map(str::to_owned));
        }
    }

    pub fn take_large_znodes(&self) -> Vec<String> {
        std::mem::take(&mut self.records.lock().margins.large_znodes)
    }

    pub fn client_of(&self, session: SessionId) -> Option<SessionClient> {
        self.records.lock().client_of(session)
    }

    /// Returns the current margins, and drops the outdated ones.
    pub fn margins(&self, state: &State, now: MonoTime) -> Vec<(MarginKind, Margin)> {
        let (mut records, mut listed) = (self.records.lock(), Vec::new());
        for (&kind, sessions) in &mut records.margins.sessions {
            sessions.retain(|&session, margin| {
                let (row, age) = (state.session(session), now.since(margin.at));
                if row.is_some_and(|row| Some(row.generation) == margin.closed) {
                    (margin.left, margin.at) = (margin.left.saturating_sub(age.get()), now);
                    return true;
                }
                let is_far = |timeout: u64| margin.left > timeout - near(timeout);
                let is_kept = match (kind, row) {
                    (MarginKind::Silence, Some(row)) if is_far(row.timeout_ms.into()) => false,
                    // Each heartbeat renews the entry, while this server has the session.
                    (MarginKind::Xids, Some(row)) => age < Millis::from(row.timeout_ms),
                    (_, Some(_)) => age < LISTED_FOR,
                    (_, None) => kind == MarginKind::Request && age < LISTED_AFTER_END,
                };
                if is_kept {
                    listed.push((kind, margin.clone()));
                }
                is_kept
            });
        }
        listed
    }
}

impl Records {
    pub(super) fn client_of(&self, session: SessionId) -> Option<SessionClient> {
        let newest = self.newest(session)?;
        Some(SessionClient {
            session,
            peer: newest.peer(),
            identities: self.names.text(newest.identity).map(str::to_owned),
        })
    }

    /// Returns `None` if enough other sessions are closer to this limit.
    fn add_margin(
        &mut self,
        (kind, session): (MarginKind, SessionId),
        left: u64,
        at: MonoTime,
    ) -> Option<&mut Margin> {
        let margin = Margin { left, path: None, client: self.client_of(session)?, at, closed: None };
        let sessions = self.margins.sessions.entry(kind).or_default();
        sessions.insert(session, margin);
        if sessions.len() > KEPT {
            let farthest = *sessions.iter().max_by_key(|(_, margin)| margin.left)?.0;
            sessions.remove(&farthest);
        }
        sessions.get_mut(&session)
    }
}
