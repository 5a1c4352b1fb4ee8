//! `wchs`, `wchc`, `wchp` and the Ostler extension `wcha`: watches by session and by path.

use std::fmt::{Display, Write};

use ostler_types::SessionId;
use ostler_types::text::OneLine;

use crate::reports::WatchTotals;

/// Formats the response to `wchs`.
pub fn wchs(totals: WatchTotals) -> String {
    let WatchTotals { connections, paths, watches } = totals;
    format!("{connections} connections watching {paths} paths\nTotal watches:{watches}\n")
}

/// Formats one path of `wcha`, with the watching sessions and their watch modes.
pub fn wcha((path, sessions): (String, Vec<(SessionId, impl Display)>)) -> String {
    group(OneLine(path), sessions.iter().map(|(session, modes)| format!("{session}\t{modes}")))
}

/// Formats one session of `wchc`, with its watched paths.
pub fn wchc((session, paths): (SessionId, Vec<String>)) -> String {
    group(session, paths.iter().map(OneLine))
}

/// Formats one path of `wchp`, with the watching sessions.
pub fn wchp((path, sessions): (String, Vec<SessionId>)) -> String {
    group(OneLine(path), sessions)
}

fn group(key: impl Display, values: impl IntoIterator<Item: Display>) -> String {
    let mut out = format!("{key}\n");
    for value in values {
        let _ = writeln!(out, "\t{value}");
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watches_are_listed_as_zookeeper_does() {
        let session = SessionId(0x1000011441c0000);
        assert_eq!(
            wchs(WatchTotals { connections: 2, paths: 2, watches: 2 }),
            "2 connections watching 2 paths\nTotal watches:2\n"
        );
        assert_eq!(wchc((session, vec!["/a".into(), "/nope".into()])), "0x1000011441c0000\n\t/a\n\t/nope\n");
        assert_eq!(
            wchp(("/nope".into(), vec![session, SessionId(1)])),
            "/nope\n\t0x1000011441c0000\n\t0x1\n"
        );
        assert_eq!(
            wcha(("/a".into(), vec![(session, "data,children")])),
            "/a\n\t0x1000011441c0000\tdata,children\n"
        );
    }

    /// Paths of watches are not validated.
    #[test]
    fn a_path_cannot_forge_lines_or_control_a_terminal() {
        let (session, path, escaped) = (SessionId(1), "/\n\t\u{1b}", r"/\n\t\u{1b}");
        assert_eq!(wchc((session, vec![path.into()])), format!("0x1\n\t{escaped}\n"));
        assert_eq!(wchp((path.into(), vec![session])), format!("{escaped}\n\t0x1\n"));
        assert_eq!(wcha((path.into(), vec![(session, "data")])), format!("{escaped}\n\t0x1\tdata\n"));
    }
}
