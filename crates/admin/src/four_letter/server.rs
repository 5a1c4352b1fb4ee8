//! `srvr`, `stat`, `isro` and `hash`: server-wide status.

use std::fmt::Write;

use ostler_diagnosis::health::note;
use ostler_diagnosis::survival::MemberReport;
use ostler_runtime::stats::Mode;
use ostler_tree::TreeDigest;

use super::connections::write_connection;
use super::number::java_double;
use crate::reports::{ConnectionReport, Detail, ServerReport, VERSION};

/// Formats the response to `srvr`.
pub fn srvr(server: &ServerReport) -> String {
    let mut out = String::new();
    write_head(&mut out, server);
    write_statistics(&mut out, server);
    // Ostler's extra lines are in `srvr` because every configuration allows that word.
    out.extend(server.member.as_ref().map(MemberReport::to_string));
    out + &note::to_lines(&server.notes)
}

/// Formats the response to `stat`: `srvr` with a line for each connection.
pub(crate) fn stat(server: &ServerReport, connections: &[ConnectionReport]) -> String {
    let mut out = String::new();
    write_head(&mut out, server);
    out.push_str("Clients:\n");
    for connection in connections {
        write_connection(&mut out, connection, Detail::Brief);
    }
    out.push('\n');
    write_statistics(&mut out, server);
    out + &note::to_lines(&server.notes)
}

/// Returns the response to `isro`, without a trailing newline. `mode` is `None` while the server is not serving.
pub fn isro(mode: Option<Mode>) -> &'static str {
    match mode {
        None => "null",
        Some(Mode::ReadOnly) => "ro",
        Some(Mode::Standalone | Mode::Leader | Mode::Follower | Mode::Observer) => "rw",
    }
}

/// Formats the response to `hash`. ZooKeeper prints a digest as a signed number.
pub fn hash(history: &[TreeDigest]) -> String {
    history.iter().fold(String::new(), |mut out, entry| {
        let _ = writeln!(out, "{:x}: {}", entry.zxid.0, entry.digest as i64);
        out
    })
}

fn write_head(out: &mut String, server: &ServerReport) {
    let _ = writeln!(out, "Zookeeper version: {VERSION}");
    if server.mode == Mode::ReadOnly {
        out.push_str("READ-ONLY mode; serving only read-only clients\n");
    }
}

fn write_statistics(out: &mut String, server: &ServerReport) {
    let ServerReport { mode, latency_ms, received, sent, connections, outstanding, zxid, nodes, .. } = server;
    let average = java_double(latency_ms.average());
    let _ = writeln!(out, "Latency min/avg/max: {}/{average}/{}", latency_ms.min, latency_ms.max);
    let _ = writeln!(out, "Received: {received}");
    let _ = writeln!(out, "Sent: {sent}");
    let _ = writeln!(out, "Connections: {connections}");
    let _ = writeln!(out, "Outstanding: {outstanding}");
    let _ = writeln!(out, "Zxid: {zxid}");
    let _ = writeln!(out, "Mode: {mode}");
    let _ = writeln!(out, "Node count: {nodes}");
    if *mode == Mode::Leader {
        let sizes = server.proposal_sizes.map(|sizes| [sizes.last, sizes.min, sizes.max]);
        let [last, min, max] = sizes.map_or([-1; 3], |sizes| sizes.map(|size| size as i64));
        let _ = writeln!(out, "Proposal sizes last/min/max: {last}/{min}/{max}");
    }
}

#[cfg(test)]
pub(super) mod tests {
    use ostler_runtime::limits::memory::LimitSource;

    use ostler_engine::ProposalSizes;
    use ostler_runtime::limits::memory::MemoryUsage;
    use ostler_storage::WriteFailureKind;
    use ostler_types::Zxid;

    use super::*;
    use crate::four_letter::connections::tests::{fresh, working};
    use crate::metrics::Trouble;
    use crate::reports::Summary;

    pub(in crate::four_letter) fn report() -> ServerReport {
        ServerReport {
            mode: Mode::Standalone,
            latency_ms: Summary { count: 97, sum: 60, min: 0, max: 10 },
            received: 315,
            sent: 317,
            connections: 3,
            outstanding: 0,
            zxid: Zxid(0x132),
            nodes: 9,
            proposal_sizes: None,
            member: None,
            notes: Vec::new(),
        }
    }

    const STATISTICS: &str = "Latency min/avg/max: 0/0.6186/10\nReceived: 315\nSent: 317\nConnections: 3\n\
                           Outstanding: 0\nZxid: 0x132\nMode: standalone\nNode count: 9\n";

    #[test]
    fn srvr_is_zookeepers() {
        assert_eq!(srvr(&report()), format!("Zookeeper version: {VERSION}\n{STATISTICS}"));
        assert!(VERSION.starts_with("3.9.6-ostler-"));
    }

    #[test]
    fn a_leader_reports_proposal_sizes() {
        let leader = ServerReport { mode: Mode::Leader, ..report() };
        assert!(srvr(&leader).ends_with("Node count: 9\nProposal sizes last/min/max: -1/-1/-1\n"));
        let sizes = Some(ProposalSizes { last: 48, min: 32, max: 64 });
        let text = stat(&ServerReport { proposal_sizes: sizes, ..leader }, &[]);
        assert!(text.ends_with("Node count: 9\nProposal sizes last/min/max: 48/32/64\n"));
    }

    #[test]
    fn problems_are_appended_as_the_last_lines() {
        let trouble = |trouble: Trouble| Some(trouble.to_string());
        let notes = vec![Trouble::Log(WriteFailureKind::Full).note()];
        let expected = "Note kinds: writes_refused/critical\nTrouble: writes are refused - the disk of dataLogDir is full; free some space\n";
        assert!(srvr(&ServerReport { notes, ..report() }).ends_with(&format!("{STATISTICS}{expected}")));
        let room = MemoryUsage { limit: 64 << 20, used: 57 << 20, sockets: 0, whose: LimitSource::Container };
        let memory = trouble(Trouble::Memory(room)).unwrap();
        let expected = "creates are refused: 57 of 64 MiB of memory are in use; delete znodes, or raise the limit of the container";
        assert_eq!(memory, expected);
        let snapshots = trouble(Trouble::Snapshots(WriteFailureKind::Forbidden)).unwrap();
        assert!(
            snapshots.starts_with("snapshots are failing: permission denied for dataDir; "),
            "{snapshots}"
        );
    }

    #[test]
    fn read_only_mode_is_reported_twice() {
        let text = srvr(&ServerReport { mode: Mode::ReadOnly, ..report() });
        assert_eq!(text.lines().nth(1), Some("READ-ONLY mode; serving only read-only clients"));
        assert!(text.contains("\nMode: read-only\n"));
        let modes = [None, Some(Mode::ReadOnly), Some(Mode::Standalone), Some(Mode::Leader)];
        assert_eq!(modes.map(isro), ["null", "ro", "rw", "rw"]);
    }

    #[test]
    fn stat_lists_clients_before_the_statistics() {
        assert_eq!(
            stat(&report(), &[fresh(), working()]),
            format!(
                "Zookeeper version: {VERSION}\nClients:\n /127.0.0.1:43200[0](queued=0,recved=1,sent=0)\n \
                 /127.0.0.1:43164[1](queued=0,recved=309,sent=311)\n\n{STATISTICS}"
            )
        );
    }

    #[test]
    fn hash_is_hexadecimal_then_decimal() {
        let history = [(0x80, 10_503_641_860), (0x100, u64::MAX)];
        let history = history.map(|(zxid, digest)| TreeDigest { zxid: Zxid(zxid), version: 2, digest });
        assert_eq!(hash(&history), "80: 10503641860\n100: -1\n");
        assert_eq!(hash(&[]), "");
    }
}
