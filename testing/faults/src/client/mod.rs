//! A common interface to Ostler's client and a third-party client. Both report outcomes in the same types, so the
//! checkers are independent of the client.

mod own;
pub mod stock;

use std::net::SocketAddr;
use std::time::Duration;

use ostler_types::{CreateMode, ErrorCode, EventType, SessionId, Stat, Zxid};

/// A client implementation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Kind {
    /// Ostler's client, which shares its codec with the servers
    Own,
    /// The crate `zookeeper-client`, which reconnects and registers watches again by itself
    Stock,
}

/// The reason a request has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// The server rejected the request.
    Refused(ErrorCode),
    /// The request was never sent.
    NotSent,
    /// The request may have been applied, or may still be.
    Unknown,
    /// The server's reply is invalid for this request.
    InvalidReply(String),
}

/// The reason a session could not be opened or resumed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConnectError {
    /// A server reported that the session to resume has expired.
    Expired,
    /// No server gave a definite reply. The caller should retry.
    Unavailable,
}

/// Credentials for resuming a session on another connection.
#[derive(Clone, Debug)]
pub struct SessionCredentials {
    pub id: SessionId,
    /// Session timeout negotiated with the server.
    pub timeout: Duration,
    secret: Secret,
}

#[derive(Clone, Debug)]
enum Secret {
    Own(ostler_client::connection::Session),
    Stock(zookeeper_client::SessionInfo),
}

/// Connection options.
pub struct Options<'a> {
    pub kind: Kind,
    /// Server addresses, tried in order.
    pub addresses: &'a [SocketAddr],
    pub session_timeout: Duration,
    /// Whether to request linearizable reads.
    pub linearizable: bool,
    pub resume: Option<&'a SessionCredentials>,
    /// Last zxid seen by the session to resume.
    pub last_zxid: Zxid,
    /// Whether the session stays open when the connection is dropped.
    pub detached: bool,
    /// The session's watches, to be registered again.
    pub standing: &'a [Watch],
}

/// The type of a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
pub enum WatchKind {
    /// Set by exists on an existing znode.
    Data,
    /// Set by exists on a missing znode.
    Exist,
    /// Set by getChildren.
    Child,
}

/// A registered watch that has not fired yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watch {
    pub path: String,
    pub kind: WatchKind,
}

impl Watch {
    /// Whether `event` triggers this watch.
    pub fn is_triggered_by(&self, event: &Event) -> bool {
        let is_of_children = event.kind == EventType::NodeChildrenChanged;
        self.path == event.path && (self.kind == WatchKind::Child) == is_of_children
    }
}

/// A watch event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub path: String,
    pub kind: EventType,
    /// The triggering transaction. `None` if the change was detected when the watch was registered again.
    pub zxid: Option<Zxid>,
}

/// A session of either client implementation.
pub enum Client {
    Own(own::Connection),
    Stock(stock::Connection),
}

/// Dispatches a request to the underlying client.
macro_rules! ask {
    ($client:expr, $operation:ident($($argument:expr),*)) => {
        match $client {
            Client::Own(client) => client.$operation($($argument),*).await,
            Client::Stock(client) => client.$operation($($argument),*).await,
        }
    };
}

type Result<T> = std::result::Result<T, Error>;

impl Client {
    /// Resumes or opens a session on the first available server, with a timeout. Registers the watches again unless the
    /// client does so itself.
    pub async fn connect(options: &Options<'_>) -> std::result::Result<Client, ConnectError> {
        match options.kind {
            Kind::Own => own::Connection::connect(options).await.map(Client::Own),
            Kind::Stock => stock::Connection::connect(options).await.map(Client::Stock),
        }
    }

    pub fn session(&self) -> SessionId {
        match self {
            Client::Own(client) => client.session(),
            Client::Stock(client) => client.session(),
        }
    }

    /// Returns the id and password needed to resume the session.
    pub fn resume(&self) -> SessionCredentials {
        match self {
            Client::Own(client) => client.resume(),
            Client::Stock(client) => client.resume(),
        }
    }

    /// Returns the highest zxid seen in a reply, if the client exposes it.
    pub fn last_zxid(&self) -> Zxid {
        match self {
            Client::Own(client) => client.last_zxid(),
            Client::Stock(_) => Zxid::ZERO,
        }
    }

    /// Whether the client is unusable after an unanswered request and must be replaced.
    pub fn is_unusable(&self) -> bool {
        match self {
            Client::Own(_) => true,
            Client::Stock(client) => client.is_unusable(),
        }
    }

    /// Whether the session's watches survive when a new `Client` resumes the session.
    pub fn passes_watches_on(&self) -> bool {
        matches!(self, Client::Own(_))
    }

    /// Returns the events that arrived before the last reply, or all events if `all` is set.
    pub fn events(&self, all: bool) -> Vec<Event> {
        match self {
            Client::Own(client) => client.events(all),
            Client::Stock(client) => client.events(all),
        }
    }

    /// Drops the connection and leaves the session open.
    pub async fn disconnect(&self) {
        match self {
            Client::Own(client) => client.disconnect().await,
            Client::Stock(client) => client.disconnect().await,
        }
    }

    /// Closes the session.
    pub async fn close(&self) -> Result<()> {
        ask!(self, close())
    }

    pub async fn sync(&self) -> Result<()> {
        ask!(self, sync())
    }

    /// Creates a znode and returns its path, including the suffix in sequential modes.
    pub async fn create(&self, path: &str, data: &[u8], mode: CreateMode) -> Result<String> {
        ask!(self, create(path, data, mode))
    }

    pub async fn delete(&self, path: &str) -> Result<()> {
        ask!(self, delete(path))
    }

    pub async fn exists(&self, path: &str, watch: bool) -> Result<Option<Stat>> {
        ask!(self, exists(path, watch))
    }

    pub async fn get_data(&self, path: &str) -> Result<(Vec<u8>, Stat)> {
        ask!(self, get_data(path))
    }

    /// Sets the data if the znode has `version`; -1 matches any version.
    pub async fn set_data(&self, path: &str, data: &[u8], version: i32) -> Result<Stat> {
        ask!(self, set_data(path, data, version))
    }

    pub async fn get_children(&self, path: &str, watch: bool) -> Result<(Vec<String>, Stat)> {
        ask!(self, get_children(path, watch))
    }

    /// Sets the data of `path` in a multi that checks that `condition` exists at version 0. Returns the new version.
    pub async fn set_data_if(&self, condition: &str, path: &str, data: &[u8]) -> Result<i32> {
        ask!(self, set_data_if(condition, path, data))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_meets_the_watch_of_its_kind() {
        let event = |kind| Event { path: "/a".into(), kind, zxid: None };
        let watch = |kind| Watch { path: "/a".into(), kind };
        for (watched, kind, met) in [
            (WatchKind::Data, EventType::NodeDataChanged, true),
            (WatchKind::Data, EventType::NodeDeleted, true),
            (WatchKind::Exist, EventType::NodeCreated, true),
            (WatchKind::Child, EventType::NodeChildrenChanged, true),
            (WatchKind::Child, EventType::NodeDataChanged, false),
            (WatchKind::Data, EventType::NodeChildrenChanged, false),
        ] {
            assert_eq!(watch(watched).is_triggered_by(&event(kind)), met, "{watched:?} {kind:?}");
        }
        assert!(
            !Watch { path: "/b".into(), kind: WatchKind::Data }
                .is_triggered_by(&event(EventType::NodeDeleted))
        );
    }
}
