//! Adapter for the crate `zookeeper-client`, which reconnects to any server and re-registers watches itself.

use std::cell::RefCell;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use ostler_types::{CreateMode, ErrorCode, EventType, SessionId, Stat, Zxid};
use zookeeper_client as zk;

use super::{ConnectError, Error, Event, Options, Result, Secret, SessionCredentials};

/// A watch that the client holds.
type Watcher = Pin<Box<dyn Future<Output = zk::WatchedEvent>>>;

pub struct Connection {
    /// `None` after disconnecting: the crate closes a session or connection when its last handle is dropped.
    client: RefCell<Option<zk::Client>>,
    session: zk::SessionInfo,
    timeout: Duration,
    state: zk::StateWatcher,
    detached: bool,
    cluster: String,
    watchers: RefCell<Vec<Watcher>>,
    /// The watch set by the last request. Its event follows the reply to that request.
    newest: RefCell<Option<Watcher>>,
}

impl Connection {
    /// Tries all servers for about one session timeout.
    pub async fn connect(options: &Options<'_>) -> std::result::Result<Connection, ConnectError> {
        let addresses: Vec<String> = options.addresses.iter().map(ToString::to_string).collect();
        let cluster = addresses.join(",");
        let mut connector = zk::Client::connector().with_session_timeout(options.session_timeout);
        if options.linearizable {
            connector = connector.with_auth("ostler", b"reads=linearizable");
        }
        if options.detached {
            connector = connector.with_detached();
        }
        if let Some(resume) = options.resume {
            connector = connector.with_session(info(resume));
        }
        let client = connector.connect(&cluster).await.map_err(|error| match error {
            // SessionExpired is meaningful only when resuming a session.
            zk::Error::SessionExpired if options.resume.is_some() => ConnectError::Expired,
            _ => ConnectError::Unavailable,
        })?;
        if options.resume.is_some() && client.sync("/").await.is_err() {
            // This connection must see the state seen on earlier ones. The crate does not send its last zxid to the
            // server; its documentation recommends a sync instead.
            return Err(ConnectError::Unavailable);
        }
        Ok(Connection {
            session: client.session().clone(),
            timeout: client.session_timeout(),
            state: client.state_watcher(),
            client: RefCell::new(Some(client)),
            detached: options.detached,
            cluster,
            watchers: RefCell::default(),
            newest: RefCell::default(),
        })
    }

    /// Returns a client handle. Requests are sent in call order.
    fn client(&self) -> Result<zk::Client> {
        self.client.borrow().clone().ok_or(Error::NotSent)
    }

    pub fn session(&self) -> SessionId {
        SessionId(self.session.id().0)
    }

    pub fn resume(&self) -> SessionCredentials {
        let secret = Secret::Stock(self.session.clone());
        SessionCredentials { id: self.session(), timeout: self.timeout, secret }
    }

    /// Whether the crate considers the session terminated. It also does so after SessionMoved, or after 7/5 of the
    /// timeout without a reply, so only a server can confirm an expiry.
    pub fn is_unusable(&self) -> bool {
        self.state.peek_state().is_terminated()
    }

    pub fn events(&self, all: bool) -> Vec<Event> {
        let newest = self.newest.take();
        let (earlier, later) = if all { (newest, None) } else { (None, newest) };
        self.watchers.borrow_mut().extend(earlier);
        let mut events = Vec::new();
        let mut context = Context::from_waker(Waker::noop());
        self.watchers.borrow_mut().retain_mut(|watcher| match watcher.as_mut().poll(&mut context) {
            Poll::Pending => true,
            Poll::Ready(event) => {
                let kind = match event.event_type {
                    zk::EventType::NodeCreated => EventType::NodeCreated,
                    zk::EventType::NodeDeleted => EventType::NodeDeleted,
                    zk::EventType::NodeDataChanged => EventType::NodeDataChanged,
                    zk::EventType::NodeChildrenChanged => EventType::NodeChildrenChanged,
                    // The session has ended, and the watch with it.
                    zk::EventType::Session => return false,
                };
                let zxid = (event.zxid > 0).then_some(Zxid(event.zxid));
                events.push(Event { path: event.path, kind, zxid });
                false
            }
        });
        self.watchers.borrow_mut().extend(later);
        events
    }

    async fn ended(&self) -> zk::SessionState {
        ended(self.state.clone()).await
    }

    pub async fn disconnect(&self) {
        self.watchers.borrow_mut().clear();
        self.newest.take();
        let gone = self.client.borrow_mut().take();
        if gone.is_some() && self.detached {
            drop(gone);
            self.ended().await;
        }
    }

    /// Closes the session. The crate reports no result, but reaches its closed state only on success.
    pub async fn close(&self) -> Result<()> {
        self.watchers.borrow_mut().clear();
        self.newest.take();
        let gone = self.client.borrow_mut().take().ok_or(Error::NotSent)?;
        drop(gone);
        let mut end = self.ended().await;
        if self.detached && end == zk::SessionState::Closed {
            // The crate cannot close a detached session, so a second client resumes the session and closes it.
            let connector = zk::Client::connector().with_session_timeout(self.timeout);
            let again = connector.with_session(self.session.clone()).connect(&self.cluster).await;
            let client = again.map_err(convert_error)?;
            let state = client.state_watcher();
            drop(client);
            end = ended(state).await;
        }
        match end {
            zk::SessionState::Closed => Ok(()),
            _ => Err(Error::Unknown),
        }
    }

    fn hold(&self, watcher: zk::OneshotWatcher) {
        *self.newest.borrow_mut() = Some(Box::pin(watcher.changed()));
    }

    pub async fn sync(&self) -> Result<()> {
        self.client()?.sync("/").await.map_err(convert_error)
    }

    pub async fn create(&self, path: &str, data: &[u8], mode: CreateMode) -> Result<String> {
        let (mode, sequential) = match mode {
            CreateMode::Persistent => (zk::CreateMode::Persistent, false),
            CreateMode::Ephemeral => (zk::CreateMode::Ephemeral, false),
            CreateMode::PersistentSequential => (zk::CreateMode::PersistentSequential, true),
            CreateMode::EphemeralSequential => (zk::CreateMode::EphemeralSequential, true),
            other => unreachable!("no workload creates {other:?}"),
        };
        let options = mode.with_acls(zk::Acls::anyone_all());
        let (_, sequence) = self.client()?.create(path, data, &options).await.map_err(convert_error)?;
        Ok(if sequential { format!("{path}{sequence}") } else { path.to_owned() })
    }

    pub async fn delete(&self, path: &str) -> Result<()> {
        self.client()?.delete(path, None).await.map_err(convert_error)
    }

    pub async fn exists(&self, path: &str, watch: bool) -> Result<Option<Stat>> {
        let client = self.client()?;
        if !watch {
            return Ok(client.check_stat(path).await.map_err(convert_error)?.map(stat));
        }
        let (found, watcher) = client.check_and_watch_stat(path).await.map_err(convert_error)?;
        self.hold(watcher);
        Ok(found.map(stat))
    }

    pub async fn get_data(&self, path: &str) -> Result<(Vec<u8>, Stat)> {
        let (data, found) = self.client()?.get_data(path).await.map_err(convert_error)?;
        Ok((data, stat(found)))
    }

    pub async fn set_data(&self, path: &str, data: &[u8], version: i32) -> Result<Stat> {
        let version = (version >= 0).then_some(version);
        self.client()?.set_data(path, data, version).await.map(stat).map_err(convert_error)
    }

    pub async fn get_children(&self, path: &str, watch: bool) -> Result<(Vec<String>, Stat)> {
        let client = self.client()?;
        if !watch {
            let (children, found) = client.get_children(path).await.map_err(convert_error)?;
            return Ok((children, stat(found)));
        }
        let (children, found, watcher) = client.get_and_watch_children(path).await.map_err(convert_error)?;
        self.hold(watcher);
        Ok((children, stat(found)))
    }

    pub async fn set_data_if(&self, condition: &str, path: &str, data: &[u8]) -> Result<i32> {
        let client = self.client()?;
        let mut writer = client.new_multi_writer();
        writer.add_check_version(condition, 0).map_err(convert_error)?;
        writer.add_set_data(path, data, None).map_err(convert_error)?;
        let results = writer.commit().await.map_err(|error| match error {
            zk::MultiWriteError::RequestFailed { source } => convert_error(source),
            zk::MultiWriteError::OperationFailed { source, .. } => convert_error(source),
        })?;
        match &results[..] {
            [_, zk::MultiWriteResult::SetData { stat }] => Ok(stat.version),
            other => Err(Error::InvalidReply(format!("a multi was answered with {other:?}"))),
        }
    }
}

/// Waits until dropping the last handle has taken effect, or the client has given up.
async fn ended(mut state: zk::StateWatcher) -> zk::SessionState {
    let mut now = state.state();
    while !now.is_terminated() {
        now = state.changed().await;
    }
    now
}

fn info(resume: &SessionCredentials) -> zk::SessionInfo {
    match &resume.secret {
        Secret::Stock(session) => session.clone(),
        Secret::Own(_) => unreachable!("a session stays with its kind of client"),
    }
}

fn stat(stat: zk::Stat) -> Stat {
    Stat {
        czxid: Zxid(stat.czxid),
        mzxid: Zxid(stat.mzxid),
        ctime: stat.ctime,
        mtime: stat.mtime,
        version: stat.version,
        cversion: stat.cversion,
        aversion: stat.aversion,
        ephemeral_owner: SessionId(stat.ephemeral_owner),
        data_length: stat.data_length,
        num_children: stat.num_children,
        pzxid: Zxid(stat.pzxid),
    }
}

/// Converts a client error to a request outcome. The crate does not distinguish an unsent request from a lost reply, or
/// show which request SessionExpired belongs to, so these outcomes are unknown.
pub fn convert_error(error: zk::Error) -> Error {
    use zk::Error as Zk;
    let code = match error {
        Zk::NoNode => ErrorCode::NoNode,
        Zk::NodeExists => ErrorCode::NodeExists,
        Zk::BadVersion => ErrorCode::BadVersion,
        Zk::NotEmpty => ErrorCode::NotEmpty,
        Zk::NoAuth => ErrorCode::NoAuth,
        Zk::NoChildrenForEphemerals => ErrorCode::NoChildrenForEphemerals,
        Zk::InvalidAcl => ErrorCode::InvalidAcl,
        Zk::NotReadOnly => ErrorCode::NotReadOnly,
        Zk::QuotaExceeded => ErrorCode::QuotaExceeded,
        Zk::Throttled => ErrorCode::ThrottledOp,
        Zk::MarshallingError => ErrorCode::MarshallingError,
        Zk::Unimplemented => ErrorCode::Unimplemented,
        Zk::RuntimeInconsistent => ErrorCode::RuntimeInconsistency,
        Zk::UnexpectedErrorCode(code) => match ErrorCode::from_code(code) {
            Some(code) => code,
            None => return Error::InvalidReply(format!("error code {code}")),
        },
        Zk::ConnectionLoss
        | Zk::SessionExpired
        | Zk::SessionMoved
        | Zk::ClientClosed
        | Zk::Timeout
        | Zk::NoHosts
        // A socket error or a timeout.
        | Zk::Custom(_) => return Error::Unknown,
        other => return Error::InvalidReply(other.to_string()),
    };
    Error::Refused(code)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_server_errors_count_as_refused() {
        assert_eq!(convert_error(zk::Error::NoNode), Error::Refused(ErrorCode::NoNode));
        assert_eq!(
            convert_error(zk::Error::UnexpectedErrorCode(-127)),
            Error::Refused(ErrorCode::ThrottledOp)
        );
        for unknown in [zk::Error::ConnectionLoss, zk::Error::SessionExpired, zk::Error::SessionMoved] {
            assert_eq!(convert_error(unknown), Error::Unknown);
        }
        assert!(matches!(convert_error(zk::Error::UnexpectedErrorCode(-9_999)), Error::InvalidReply(_)));
        assert!(matches!(convert_error(zk::Error::UnexpectedError("?".into())), Error::InvalidReply(_)));
    }
}
