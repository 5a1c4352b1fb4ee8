//! An operator's request to close a connection, which passes from one frontend through the replica to another.

use ostler_recorder::{ClientKind, parse_session};
use ostler_types::SessionId;

/// A request to close the connection of `session`, if its client is of this kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Disconnect {
    pub(crate) session: SessionId,
    pub(crate) client: ClientKind,
}

impl Disconnect {
    /// Parses a name below `/zookeeper/ostler/connections`. Proxied connections have none.
    pub(crate) fn parse(name: &str) -> Option<Disconnect> {
        let (client, session) = match name.split_once('/')? {
            ("direct", session) => (ClientKind::Direct, session),
            ("keeper", session) => (ClientKind::Keeper, session),
            _ => return None,
        };
        Some(Disconnect { session: parse_session(session)?, client })
    }
}
