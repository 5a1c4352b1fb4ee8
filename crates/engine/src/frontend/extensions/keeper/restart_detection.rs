//! Detection of restarted ClickHouse servers (decision 13).
//!
//! A ClickHouse server starts each session with a write to its own znode, whose path serves as its name. If the server
//! has just restarted, its previous sessions are closed at once. No other client is identified by name.

use ostler_types::CreateMode;
use ostler_wire::{Create, Request};

use super::KeeperClient;
use crate::codec::command::ProgramAnnouncement;

/// Maximum length of a stored name, in bytes.
const MAX_NAME_BYTES: usize = 1024;
/// The parent of these znodes' parents, as ClickHouse's setting `sessions_path` has it.
const SESSIONS: &str = "sessions";
/// The UUID of all programs that have none of their own, such as clickhouse-local.
const NO_UUID: &str = "00000000-0000-0000-0000-000000000000";

/// Whether this is the name of a ClickHouse server: `.../sessions/ENSEMBLE/UUID`.
fn is_name(path: &str) -> bool {
    let mut parts = path.rsplitn(4, '/');
    let (uuid, _ensemble, sessions) = (parts.next(), parts.next(), parts.next());
    path.len() <= MAX_NAME_BYTES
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

/// Whether this is the write with which a ClickHouse server starts a session.
fn carries_name(request: &Request<'_>) -> bool {
    match request {
        Request::SetData { path, data: Some([]), version: -1 } => is_name(path),
        Request::Create(Create { path, data: Some([]), flags, .. }) => {
            CreateMode::from_flags(*flags) == Some(CreateMode::Persistent) && is_name(path)
        }
        _ => false,
    }
}

impl KeeperClient {
    /// Returns the client's introduction if this write carries its name.
    ///
    /// ClickHouse sets the data of its znode, and creates the znode if it is missing. Later writes are treated as
    /// ordinary writes, because a restart makes every server scan all sessions.
    pub(in crate::frontend) fn introduction(&mut self, request: &Request<'_>) -> Option<ProgramAnnouncement> {
        let introduction = self.introduction?;
        let position = u8::from(!matches!(request, Request::SetData { .. }));
        if self.names_sent != position || !carries_name(request) {
            return None;
        }
        self.names_sent += 1;
        Some(introduction)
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
        assert!(!is_name(&path(&format!("/{}/sessions/zookeeper/UUID", "x".repeat(MAX_NAME_BYTES)))));
    }

    #[test]
    fn the_first_write_of_a_session_carries_the_name() {
        let path = "/clickhouse/sessions/zookeeper/0d4e8ab2-19a3-4c0d-8f6b-0123456789ab";
        let set = |data, version| Request::SetData { path: path.into(), data, version };
        let create = |path: &'static str, flags| {
            let form = ostler_wire::CreateForm::Create;
            Request::Create(Create { form, path: path.into(), data: Some(b""), acl: None, flags })
        };
        assert!(carries_name(&set(Some(b""), -1)) && carries_name(&create(path, 0)));
        for other in [
            create(path, 1),
            create("/clickhouse", 0),
            set(Some(b"x"), -1),
            set(Some(b""), 3),
            set(None, -1),
            Request::Delete { path: path.into(), version: -1 },
        ] {
            assert!(!carries_name(&other), "{other:?}");
        }
    }
}
