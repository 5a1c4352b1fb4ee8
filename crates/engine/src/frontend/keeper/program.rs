//! ClickHouse servers that start again (decision 13).
//!
//! A ClickHouse server begins each session with a write to a znode of its own, whose path is its name. If it has just started,
//! its former sessions end at once. No other client is known by a name.

use ostler_tree::State;
use ostler_types::{CreateMode, Generation, SessionId};
use ostler_wire::{Create, Request};

use crate::command::Introduction;
use crate::frontend::Frontend;
use crate::frontend::connection::Connection;
use crate::replica::end_of_replaced;

/// Longest name that is remembered, bytes.
const MOST_BYTES: usize = 1024;
/// The parent of these znodes' parents, as ClickHouse's setting `sessions_path` has it.
const SESSIONS: &str = "sessions";
/// What programs use that have no UUID of their own, such as clickhouse-local. All of them have this one.
const NO_UUID: &str = "00000000-0000-0000-0000-000000000000";

/// Whether this is the name of a ClickHouse server: `.../sessions/ENSEMBLE/UUID`.
fn is_name(path: &str) -> bool {
    let mut parts = path.rsplitn(4, '/');
    let (uuid, _ensemble, sessions) = (parts.next(), parts.next(), parts.next());
    path.len() <= MOST_BYTES
        && sessions == Some(SESSIONS)
        && uuid.is_some_and(|uuid| is_uuid(uuid) && uuid != NO_UUID)
}

fn is_uuid(text: &str) -> bool {
    text.len() == NO_UUID.len()
        && text.bytes().zip(NO_UUID.bytes()).all(|(byte, form)| match form {
            b'-' => byte == b'-',
            _ => matches!(byte, b'0'..=b'9' | b'a'..=b'f'),
        })
}

/// Whether a ClickHouse server writes so when it begins a session.
fn tells_name(request: &Request<'_>) -> bool {
    match request {
        Request::SetData { path, data: Some([]), version: -1 } => is_name(path),
        Request::Create(Create { path, data: Some([]), flags, .. }) => {
            CreateMode::from_flags(*flags) == Some(CreateMode::Persistent) && is_name(path)
        }
        _ => false,
    }
}

impl Connection {
    /// Whether the client tells its name with this write, and what is known of it.
    ///
    /// ClickHouse sets the data of its znode, and creates the znode if it is missing. Later writes count as any others, because all
    /// servers look at all sessions when a program has started.
    pub(in crate::frontend) fn introduction(&mut self, request: &Request<'_>) -> Option<Introduction> {
        let introduction = self.introduction?;
        let place = u8::from(!matches!(request, Request::SetData { .. }));
        if self.names_told != place || !tells_name(request) {
            return None;
        }
        self.names_told += 1;
        Some(introduction)
    }
}

impl Frontend {
    /// The program that a session belongs to has started again. The session has no connection if it was the program's. If it has
    /// one, another program uses the same name, and keeps its session.
    pub(in crate::frontend) fn program_started(
        &mut self,
        session: SessionId,
        generation: Generation,
        state: &State,
    ) {
        if self.connections.of_session(session).is_none() {
            self.commands.push_command(&end_of_replaced(session, generation, state));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_clickhouse_servers_have_names() {
        let uuid = "0d4e8ab2-19a3-4c0d-8f6b-0123456789ab";
        let path = |text: &str| text.replace("UUID", uuid);
        for (text, expected) in [
            ("/clickhouse/sessions/zookeeper/UUID", true),
            ("/sessions/other_ensemble/UUID", true),
            ("/clickhouse/zookeeper/UUID", false),
            ("/clickhouse/sessions/UUID", false),
            ("/clickhouse/sessions/zookeeper/UUID/x", false),
            ("/clickhouse/sessions/zookeeper/xUUID", false),
            ("/clickhouse/sessions/zookeeper/0D4E8AB2-19A3-4C0D-8F6B-0123456789AB", false),
            ("/clickhouse/sessions/zookeeper/00000000-0000-0000-0000-000000000000", false),
            ("UUID", false),
        ] {
            assert_eq!(is_name(&path(text)), expected, "{text}");
        }
        assert!(!is_name(&path(&format!("/{}/sessions/zookeeper/UUID", "x".repeat(MOST_BYTES)))));
    }

    #[test]
    fn a_name_is_told_by_the_write_that_begins_a_session() {
        let path = "/clickhouse/sessions/zookeeper/0d4e8ab2-19a3-4c0d-8f6b-0123456789ab";
        let set = |data, version| Request::SetData { path: path.into(), data, version };
        let create = |path: &'static str, flags| {
            let form = ostler_wire::CreateForm::Create;
            Request::Create(Create { form, path: path.into(), data: Some(b""), acl: None, flags })
        };
        assert!(tells_name(&set(Some(b""), -1)) && tells_name(&create(path, 0)));
        for other in [
            create(path, 1),
            create("/clickhouse", 0),
            set(Some(b"x"), -1),
            set(Some(b""), 3),
            set(None, -1),
            Request::Delete { path: path.into(), version: -1 },
        ] {
            assert!(!tells_name(&other), "{other:?}");
        }
    }
}
