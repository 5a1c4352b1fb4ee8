//! Ostler's own client: one connection to one server.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use ostler_client::connection::{Client, ConnectOptions, Error as OwnError};
use ostler_types::{CreateMode, ErrorCode, EventType, SessionId, Stat, Zxid, open_acl};
use ostler_wire::multi::{OpResult, WriteOp};
use ostler_wire::{Request, Response, SetWatches};
use tokio::sync::mpsc::UnboundedReceiver;

use super::{ConnectError, Error, Event, Options, Result, Secret, SessionCredentials, WatchKind};

pub struct Connection {
    client: Client,
    arriving: RefCell<UnboundedReceiver<ostler_client::connection::Event>>,
    /// Received events, possibly including some that followed the last reply.
    events: RefCell<VecDeque<ostler_client::connection::Event>>,
    /// Position of the last reply in the stream of replies and events, if the order matters.
    last_reply: Cell<Option<u64>>,
}

impl Connection {
    /// Connects to the first address.
    pub async fn connect(options: &Options<'_>) -> std::result::Result<Connection, ConnectError> {
        let timeout = options.session_timeout;
        let resume = options.resume.map(|resume| match &resume.secret {
            Secret::Own(session) => session.clone(),
            Secret::Stock(_) => unreachable!("a session stays with its kind of client"),
        });
        let wanted = ConnectOptions {
            session_timeout: timeout,
            connect_timeout: timeout / 4,
            resume,
            last_zxid_seen: Some(options.last_zxid),
            ..ConnectOptions::default()
        };
        let address = options.addresses.first().expect("a server");
        let (client, arriving) = match Client::connect(address, &wanted).await {
            Ok(connected) => connected,
            Err(ostler_client::connection::ConnectError::SessionExpired) => {
                return Err(ConnectError::Expired);
            }
            Err(_) => return Err(ConnectError::Unavailable),
        };
        if options.linearizable && client.add_auth("ostler", b"reads=linearizable").await.is_err() {
            return Err(ConnectError::Unavailable);
        }
        let connection = Connection {
            client,
            arriving: RefCell::new(arriving),
            events: RefCell::default(),
            last_reply: Cell::new(None),
        };
        if !options.standing.is_empty() {
            connection.arm(options).await;
        }
        Ok(connection)
    }

    /// Registers the session's watches again, as stock clients do. On failure the connection is lost, which the next
    /// request detects. Earlier events are kept, so none is delivered twice.
    async fn arm(&self, options: &Options<'_>) {
        let paths = |kind: WatchKind| {
            let of_kind = options.standing.iter().filter(|watch| watch.kind == kind);
            of_kind.map(|watch| watch.path.as_str().into()).collect()
        };
        let watches = SetWatches {
            relative_zxid: options.last_zxid,
            data: paths(WatchKind::Data),
            exist: paths(WatchKind::Exist),
            child: paths(WatchKind::Child),
        };
        if self.client.set_watches(watches).await.is_err() {
            self.client.disconnect().await;
        }
    }

    pub fn session(&self) -> SessionId {
        self.client.session().id
    }

    pub fn resume(&self) -> SessionCredentials {
        let session = self.client.session().clone();
        SessionCredentials { id: session.id, timeout: session.timeout, secret: Secret::Own(session) }
    }

    pub fn last_zxid(&self) -> Zxid {
        self.client.last_zxid_seen()
    }

    fn take_arriving(&self) {
        while let Ok(event) = self.arriving.borrow_mut().try_recv() {
            self.events.borrow_mut().push_back(event);
        }
    }

    pub fn events(&self, all: bool) -> Vec<Event> {
        self.take_arriving();
        let mut events = self.events.borrow_mut();
        let limit = if all { None } else { self.last_reply.get() };
        let before =
            |event: &ostler_client::connection::Event| limit.is_none_or(|limit| event.arrival < limit);
        let count = events.iter().take_while(|event| before(event)).count();
        let convert_error = events.drain(..count);
        convert_error
            .map(|event| Event {
                zxid: (event.zxid.0 > 0).then_some(event.zxid),
                path: event.path,
                kind: event.kind,
            })
            .collect()
    }

    /// Returns the position of a NodeCreated event for `path`. A NoNode reply carries no position, but must precede
    /// that event. Other earlier events are assumed to precede the reply.
    fn created(&self, path: &str) -> Option<u64> {
        self.take_arriving();
        let events = self.events.borrow();
        let created = events.iter().find(|event| event.path == path && event.kind == EventType::NodeCreated);
        created.map(|event| event.arrival)
    }

    pub async fn disconnect(&self) {
        self.client.disconnect().await;
    }

    pub async fn close(&self) -> Result<()> {
        self.client.close().await.map_err(convert_error)
    }

    /// Sends a request whose reply must be ordered relative to events.
    async fn read(&self, request: Request<'_>) -> Result<Response> {
        self.last_reply.set(None);
        let reply = self.client.call(&request).await.map_err(convert_error)?;
        self.last_reply.set(Some(reply.arrival));
        Ok(reply.response)
    }

    pub async fn sync(&self) -> Result<()> {
        self.client.sync("/").await.map_err(convert_error)
    }

    pub async fn create(&self, path: &str, data: &[u8], mode: CreateMode) -> Result<String> {
        self.client.create(path, data, &open_acl(), mode).await.map_err(convert_error)
    }

    pub async fn delete(&self, path: &str) -> Result<()> {
        self.client.delete(path, -1).await.map_err(convert_error)
    }

    pub async fn exists(&self, path: &str, watch: bool) -> Result<Option<Stat>> {
        let answer = match self.client.call(&Request::Exists { path: path.into(), watch }).await {
            Err(OwnError::Server(ErrorCode::NoNode)) => {
                self.last_reply.set(if watch { self.created(path) } else { None });
                return Ok(None);
            }
            answer => answer.map_err(convert_error)?,
        };
        self.last_reply.set(Some(answer.arrival));
        match answer.response {
            Response::Stat { stat } => Ok(Some(stat)),
            other => Err(invalid_reply(&other)),
        }
    }

    pub async fn get_data(&self, path: &str) -> Result<(Vec<u8>, Stat)> {
        let (data, stat) = self.client.get_data(path, false).await.map_err(convert_error)?;
        Ok((data.unwrap_or_default(), stat))
    }

    pub async fn set_data(&self, path: &str, data: &[u8], version: i32) -> Result<Stat> {
        self.client.set_data(path, data, version).await.map_err(convert_error)
    }

    pub async fn get_children(&self, path: &str, watch: bool) -> Result<(Vec<String>, Stat)> {
        match self.read(Request::GetChildren2 { path: path.into(), watch }).await? {
            Response::ChildrenAndStat { children, stat } => Ok((children, stat)),
            other => Err(invalid_reply(&other)),
        }
    }

    pub async fn set_data_if(&self, condition: &str, path: &str, data: &[u8]) -> Result<i32> {
        let check = WriteOp::Check { path: condition.into(), version: 0 };
        let set = WriteOp::SetData { path: path.into(), data: Some(data), version: -1 };
        let results = self.client.multi(vec![check, set]).await.map_err(convert_error)?;
        match &results[..] {
            [_, OpResult::SetData { stat }] => Ok(stat.version),
            other => Err(Error::InvalidReply(format!("a multi was answered with {other:?}"))),
        }
    }
}

fn invalid_reply(response: &Response) -> Error {
    Error::InvalidReply(format!("a read was answered with {response:?}"))
}

/// Converts a client error to a request outcome.
fn convert_error(error: OwnError) -> Error {
    match error {
        OwnError::NotSent(_) => Error::NotSent,
        OwnError::OutcomeUnknown(_) => Error::Unknown,
        error => match error.code() {
            Some(code) => Error::Refused(code),
            None => Error::InvalidReply(error.to_string()),
        },
    }
}
