//! A stock client that counts its disconnects and replaces a lost session.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::JoinSet;
use zookeeper_client as zk;

use super::outcome::Incidents;
use super::route::{Endpoints, Route};
use crate::client::{Error, stock};
use crate::timeline::Timeline;

pub const PERSISTENT: zk::CreateOptions<'static> =
    zk::CreateMode::Persistent.with_acls(zk::Acls::anyone_all());
const RETRY: Duration = Duration::from_millis(100);

/// State shared by all sessions of a trial.
#[derive(Clone)]
pub struct Context {
    pub endpoints: Endpoints,
    pub timeout: Duration,
    pub timeline: Timeline,
    pub incidents: RefCell<Incidents>,
}

impl Context {
    pub fn note_disconnect(&self) {
        let mut incidents = self.incidents.borrow_mut();
        incidents.disconnects += 1;
        incidents.disconnected_at.push(self.timeline.elapsed());
    }
}

pub struct Session {
    context: Rc<Context>,
    route: Route,
    client: zk::Client,
    observers: JoinSet<()>,
}

impl Session {
    /// Opens a session on the endpoint at `index`. Retries indefinitely.
    pub async fn open(context: &Rc<Context>, index: usize) -> io::Result<Session> {
        let route = Route::open(&context.endpoints).await?;
        let client = loop {
            route.start_at(index);
            let client = connect(&route, context.timeout).await;
            if route.is_at(index) {
                break client;
            }
            tokio::time::sleep(RETRY).await;
        };
        let mut observers = JoinSet::new();
        observers.spawn_local(observe(context.clone(), client.session_id(), client.state_watcher()));
        Ok(Session { context: context.clone(), route, client, observers })
    }

    /// Returns the client, after opening a new session if the last one was lost.
    pub async fn client(&mut self) -> zk::Client {
        if self.client.state().is_terminated() {
            self.client = connect(&self.route, self.context.timeout).await;
            self.observers.spawn_local(observe(
                self.context.clone(),
                self.client.session_id(),
                self.client.state_watcher(),
            ));
        }
        self.client.clone()
    }

    /// Counts a failed request. Returns whether it may have been applied.
    pub fn note(&self, error: zk::Error) -> bool {
        let mut incidents = self.context.incidents.borrow_mut();
        let (name, is_unknown) = match stock::convert_error(error) {
            Error::Refused(code) => (format!("{code:?}"), false),
            Error::InvalidReply(text) => (text, true),
            Error::NotSent | Error::Unknown => {
                incidents.unanswered += 1;
                return true;
            }
        };
        *incidents.errors.entry(name).or_default() += 1;
        is_unknown
    }
}

async fn connect(route: &Route, timeout: Duration) -> zk::Client {
    loop {
        // The Java client leaves a silent server after 2/3 of the timeout. This crate allows at most 3/5.
        let connector =
            zk::Client::connector().with_session_timeout(timeout).with_connection_timeout(timeout * 3 / 5);
        match connector.with_detached().connect(&route.connect_string).await {
            Ok(client) => return client,
            Err(_) => tokio::time::sleep(RETRY).await,
        }
    }
}

async fn observe(context: Rc<Context>, id: zk::SessionId, mut watcher: zk::StateWatcher) {
    let mut was_connected = true;
    loop {
        let state = watcher.changed().await;
        context.timeline.record(format!("session {id}: {state:?}"));
        if was_connected {
            context.note_disconnect();
        }
        was_connected = state == zk::SessionState::SyncConnected;
        if state.is_terminated() {
            context.incidents.borrow_mut().lost_sessions += 1;
            return;
        }
    }
}
