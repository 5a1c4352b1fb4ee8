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

/// Formats the response to `wcha`: for each path, in the order given, the watching sessions and their watch modes.
pub fn wcha<S, M: Display>(paths: impl IntoIterator<Item = (impl Display, S)>) -> String
where
    S: IntoIterator<Item = (SessionId, M)>,
{
    let of_session = |(session, modes)| format!("{session}\t{modes}");
    groups(paths.into_iter().map(|(path, sessions)| (OneLine(path), sessions.into_iter().map(of_session))))
}

/// Formats the response to `wchc`: watched paths by session, in the order given.
pub fn wchc<P>(sessions: impl IntoIterator<Item = (SessionId, P)>) -> String
where
    P: IntoIterator<Item: Display>,
{
    groups(sessions.into_iter().map(|(session, paths)| (session, paths.into_iter().map(OneLine))))
}

/// Formats the response to `wchp`: watching sessions by path, in the order given.
pub fn wchp<S>(paths: impl IntoIterator<Item = (impl Display, S)>) -> String
where
    S: IntoIterator<Item = SessionId>,
{
    groups(paths.into_iter().map(|(path, sessions)| (OneLine(path), sessions)))
}

fn groups<K: Display, V: Display>(
    groups: impl IntoIterator<Item = (K, impl IntoIterator<Item = V>)>,
) -> String {
    let mut out = String::new();
    for (key, values) in groups {
        let _ = writeln!(out, "{key}");
        for value in values {
            let _ = writeln!(out, "\t{value}");
        }
    }
    out.push('\n');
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
        assert_eq!(wchc([(session, ["/a", "/nope"])]), "0x1000011441c0000\n\t/a\n\t/nope\n\n");
        assert_eq!(
            wchp([("/a", vec![session]), ("/nope", vec![session, SessionId(1)])]),
            "/a\n\t0x1000011441c0000\n/nope\n\t0x1000011441c0000\n\t0x1\n\n"
        );
        assert_eq!(wchc::<Vec<String>>([]), "\n");
        assert_eq!(
            wcha([("/a", [(session, "data,children")])]),
            "/a\n\t0x1000011441c0000\tdata,children\n\n"
        );
    }

    /// Paths of watches are not validated.
    #[test]
    fn a_path_cannot_forge_lines_or_control_a_terminal() {
        let (session, path, escaped) = (SessionId(1), "/\n\t\u{1b}", r"/\n\t\u{1b}");
        assert_eq!(wchc([(session, [path])]), format!("0x1\n\t{escaped}\n\n"));
        assert_eq!(wchp([(path, [session])]), format!("{escaped}\n\t0x1\n\n"));
        assert_eq!(wcha([(path, [(session, "data")])]), format!("{escaped}\n\t0x1\tdata\n\n"));
    }
}
