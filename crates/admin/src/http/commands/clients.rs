//! Commands about clients: their connections, sessions and watches.

use std::collections::BTreeMap;
use std::io;

use ostler_platform::address::canonical;
use ostler_types::SessionId;
use serde::Serialize;

use super::reply::write_map;
use super::streamed::Parts;
use crate::handle::ServerHandle;
use crate::reports::{
    ConnectionReport, Detail, DumpReport, NO_OPERATION, SessionDeadline, Sessions, WatchTotals,
};
use crate::watch_scan::{self, Workers};

/// Summary of one connection.
#[derive(Serialize)]
struct Connection {
    remote_socket_address: String,
    interest_ops: u8,
    outstanding_requests: u64,
    packets_received: u64,
    packets_sent: u64,
    #[serde(flatten)]
    session: Option<Session>,
}

/// The additional fields of the full response.
#[derive(Default, Serialize)]
struct Session {
    session_id: i64,
    last_operation: &'static str,
    established: u64,
    session_timeout: u32,
    last_cxid: i64,
    last_zxid: i64,
    last_response_time: u64,
    last_latency: u32,
    min_latency: u32,
    avg_latency: u64,
    max_latency: u32,
}

/// The plaintext and TLS connections.
#[derive(Serialize)]
pub(super) struct Connections {
    connections: Vec<Connection>,
    secure_connections: Vec<Connection>,
}

impl Connections {
    pub(super) fn of(server: &ServerHandle, detail: Detail) -> Connections {
        let (mut connections, mut secure_connections) = (Vec::new(), Vec::new());
        for report in server.connections() {
            let list = if report.info.is_encrypted { &mut secure_connections } else { &mut connections };
            list.push(Connection::new(&report, detail));
        }
        Connections { connections, secure_connections }
    }
}

impl Connection {
    fn new(report: &ConnectionReport, detail: Detail) -> Connection {
        let peer = canonical(report.info.peer);
        Connection {
            remote_socket_address: peer.to_string(),
            interest_ops: report.interest(),
            outstanding_requests: report.info.outstanding as u64,
            packets_received: report.info.received,
            packets_sent: report.info.sent,
            session: (detail == Detail::Full).then(|| Session::new(report)),
        }
    }
}

impl Session {
    /// The fields have placeholder values until the connection has a session.
    fn new(report: &ConnectionReport) -> Session {
        if !report.has_session() {
            return Session {
                last_operation: NO_OPERATION,
                last_cxid: -1,
                last_zxid: -1,
                ..Session::default()
            };
        }
        let info = &report.info;
        Session {
            session_id: info.session.0,
            last_operation: report.last_operation(),
            established: report.established_unix_ms,
            session_timeout: info.timeout_ms,
            last_cxid: info.last_xid.map_or(-1, |xid| xid.0.into()),
            last_zxid: report.last_zxid().0,
            last_response_time: report.last_response_ms,
            last_latency: info.last_latency_ms,
            min_latency: info.min_latency_ms,
            avg_latency: report.average_latency_ms(),
            max_latency: info.max_latency_ms,
        }
    }
}

#[derive(Serialize)]
pub(super) struct Dump {
    /// Keyed by Unix time in milliseconds. Empty except on the leader.
    expiry_time_to_session_ids: BTreeMap<u64, Vec<i64>>,
    session_id_to_ephemeral_paths: BTreeMap<i64, Vec<String>>,
}

pub(super) fn dump(report: DumpReport) -> Dump {
    let mut expiry_time_to_session_ids: BTreeMap<u64, Vec<i64>> = BTreeMap::new();
    if let Sessions::Deadlines(sessions) = report.sessions {
        for SessionDeadline { expires_unix_ms, session } in sessions {
            expiry_time_to_session_ids.entry(expires_unix_ms).or_default().push(session.0);
        }
    }
    let ephemerals = report.ephemerals.into_iter().map(|(session, mut paths)| {
        paths.sort_unstable();
        (session.0, paths)
    });
    Dump { expiry_time_to_session_ids, session_id_to_ephemeral_paths: ephemerals.collect() }
}

/// Writes the paths by session.
pub(super) fn watches(server: &ServerHandle, name: &str, out: &mut Parts) -> io::Result<()> {
    let sessions = watch_scan::by_session(Workers::of(server));
    let entries = sessions.map(|group| group.map(|(session, paths)| (session.0, paths)));
    write_map(out, name, "session_id_to_watched_paths", entries)
}

/// Writes the sessions by path.
pub(super) fn watches_by_path(server: &ServerHandle, name: &str, out: &mut Parts) -> io::Result<()> {
    let ids = |sessions: Vec<SessionId>| -> Vec<i64> { sessions.iter().map(|session| session.0).collect() };
    let paths = watch_scan::sessions_by_path(Workers::of(server));
    let entries = paths.map(|group| group.map(|(path, sessions)| (path, ids(sessions))));
    write_map(out, name, "path_to_session_ids", entries)
}

#[derive(Serialize)]
pub(super) struct WatchSummary {
    num_connections: u64,
    num_paths: u64,
    num_total_watches: u64,
}

pub(super) fn watch_summary(server: &ServerHandle) -> WatchSummary {
    let WatchTotals { connections, paths, watches } = watch_scan::totals(&Workers::of(server));
    WatchSummary { num_connections: connections, num_paths: paths, num_total_watches: watches }
}
