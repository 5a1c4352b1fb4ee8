//! Shell state shared by all commands: the client session, the output and the history.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use ostler_client::connection::net::timeout;
use ostler_client::{Client, ConnectError, ConnectString, State, Status};
use tokio::sync::watch;
use tokio::time::sleep;

use super::args::ShellArgs;
use super::events::Events;
use super::failure::{Failure, Result};
use super::output::Output;
use super::subtree::{absolute, relative};
use crate::access::local::LocalServer;
use crate::access::{Access, CLOSE_TIMEOUT, MAX_FRAME_BYTES, TargetError};
use crate::attempt_timeout;
use crate::session::RECORDS;

/// Time without a connection after which the shell prints the reason.
const WAIT_NOTICE_DELAY: Duration = Duration::from_secs(2);

pub(super) struct Session {
    pub(super) out: Output,
    pub(super) events: Events,
    /// Connection string, including any chroot.
    pub(super) servers: String,
    /// Lines entered so far, including the running command.
    pub(super) history: Vec<String>,
    /// Set when the shell should exit after this command.
    pub(super) should_exit: bool,
    /// Prints notifications in interactive mode. When set, an expired session is also replaced automatically.
    pub(super) announce: Option<Arc<dyn Fn(String) + Send + Sync>>,
    /// Absent before the first `connect` and after `close`.
    client: Option<Client>,
    /// Digest credentials of the current session. Those from `addauth` are dropped with it, because the next session
    /// may connect to untrusted servers.
    digests: Vec<String>,
    session_timeout: Duration,
    time_limit: Duration,
    read_only: bool,
    access: Access,
    /// The server whose local socket is used. Other servers are reached with `access`.
    local: Option<LocalServer>,
}

impl Session {
    pub(super) async fn new(args: &ShellArgs) -> Result<Session> {
        let target = args.target()?;
        let local = target.local_for_shell().await.map_err(TargetError::from)?;
        Ok(Session {
            out: Output::new(args.json),
            events: Events::default(),
            servers: local.as_ref().map_or_else(|| target.connect_string(), LocalServer::address),
            history: Vec::new(),
            should_exit: false,
            announce: None,
            client: None,
            digests: target.access.identities.clone(),
            session_timeout: args.session_timeout(),
            time_limit: args.wait,
            read_only: args.read_only,
            access: target.access,
            local,
        })
    }

    fn access_to(&self, servers: &str) -> Access {
        let is_meant = |local: &&LocalServer| servers.split('/').next() == Some(&local.address());
        self.local.as_ref().filter(is_meant).map_or_else(|| self.access.clone(), LocalServer::access)
    }

    /// Returns the current client. Its session is closed when all clones are dropped.
    pub(super) fn client(&self) -> Result<Client> {
        self.client.clone().ok_or(Failure::NotConnected)
    }

    /// Closes the current session, if any, and opens a new one on [`servers`](Self::servers).
    pub(super) async fn connect(&mut self) -> Result<()> {
        self.close().await;
        let client = self.open(&self.servers).await?;
        self.client = Some(client);
        Ok(())
    }

    /// Warns if these digest credentials would reach the current servers in clear.
    pub(super) async fn warn_of_plaintext(&self, identity: &str) -> Result<()> {
        let mut access = self.access_to(&self.servers);
        access.identities.push(identity.to_owned());
        access.warn_of_plaintext(&self.servers.parse::<ConnectString>()?.servers).await;
        Ok(())
    }

    /// Records digest credentials that were added to the current session.
    pub(super) fn add_digest(&mut self, identity: &str) {
        self.digests.push(identity.to_owned());
    }

    /// Returns the settings for commands that open their own connections to the same servers.
    pub(super) fn access(&self) -> Access {
        let mut access = self.access_to(&self.servers);
        access.identities.clone_from(&self.digests);
        access
    }

    /// Opens a session on `servers` with the credentials from `--auth-file`.
    pub(super) async fn open(&self, servers: &str) -> Result<Client> {
        let access = self.access_to(servers);
        access.warn_of_plaintext(&servers.parse::<ConnectString>()?.servers).await;
        let mut options = access
            .options()
            .max_request_bytes(MAX_FRAME_BYTES)
            .max_reply_bytes(MAX_FRAME_BYTES)
            .session_timeout(self.session_timeout)
            .attempt_timeout(attempt_timeout(self.time_limit))
            .read_only(self.read_only);
        if let Some(announce) = self.announce.clone() {
            options = options.successor(true).on_succession(move |succession| {
                let lost = match succession.lost_ephemerals.join(", ") {
                    none if none.is_empty() => none,
                    lost => format!("; ephemeral znodes lost: {lost}"),
                };
                announce(format!("session expired, opening a new one{lost}\n"));
            });
        }
        let client = options.start(servers)?;
        let connected = timeout(self.time_limit, Session::connected(&access, &client, servers)).await;
        let status = client.status().borrow().clone();
        let is_refused = status.state == State::AuthFailed;
        if let Some(reason) = status.problem.clone().filter(|_| is_refused) {
            return Err(Failure::Login(reason));
        }
        let error = match (connected, status.ended) {
            (Ok(()), None) => return Ok(client),
            (_, Some(end)) => ConnectError::SessionEnded(end),
            (Err(_), None) => ConnectError::TimedOut { waited: self.time_limit, last: status.problem },
        };
        Err(Failure::Connect { servers: servers.to_owned(), error })
    }

    async fn connected(access: &Access, client: &Client, servers: &str) {
        let addresses = servers.parse().map_or_else(|_| Vec::new(), |list: ConnectString| list.servers);
        tokio::select! {
            () = access.connected(client, &addresses) => {}
            never = report_wait(client.status(), servers.to_owned()) => match never {},
        }
    }

    /// Returns a future that prints the reason if a command is blocked on the connection.
    pub(super) fn report_if_disconnected(&self) -> impl Future<Output = Infallible> + use<> {
        let status = self.client.as_ref().map(Client::status);
        let servers = self.servers.clone();
        async move {
            match status {
                Some(status) => report_wait(status, servers).await,
                None => std::future::pending().await,
            }
        }
    }

    /// Closes the session, so that its ephemeral znodes are deleted immediately.
    pub(super) async fn close(&mut self) {
        self.events.clear();
        self.digests.clone_from(&self.access.identities);
        if let Some(client) = self.client.take() {
            // If closing fails, the session expires.
            let _ = timeout(CLOSE_TIMEOUT, client.close()).await;
        }
    }

    /// Returns the chroot of the connection string, if it has one.
    pub(super) fn chroot(&self) -> Option<String> {
        let chroot = self.servers.parse::<ConnectString>().ok()?.chroot;
        (chroot != Default::default()).then(|| chroot.to_string())
    }

    /// Converts a server-side path into a chroot-relative path.
    pub(super) fn path_here<'p>(&self, path: &'p str) -> &'p str {
        relative(path, &self.chroot().unwrap_or_default())
    }

    /// Converts a chroot-relative path into a server-side path.
    pub(super) fn path_there(&self, path: &str) -> String {
        absolute(path, &self.chroot().unwrap_or_default())
    }

    /// Rejects bulk deletion of session records, because deleting a record kills its session.
    pub(super) fn refuse_records(&self, path: &str) -> Result<()> {
        let path_there = self.path_there(path);
        let below = path_there.strip_prefix(RECORDS);
        match below.is_some_and(|below| below.is_empty() || below.starts_with('/')) {
            true => Err(Failure::Message(format!(
                "{path} holds session records, and deleting a record kills its session: use `delete` on a single \
                 record, or `ostler session kill`"
            ))),
            false => Ok(()),
        }
    }

    /// zkCli's prompt.
    pub(super) fn prompt(&self) -> String {
        let state = match self.client.as_ref().map(|client| client.status().borrow().state) {
            Some(State::Connected) => "CONNECTED",
            Some(State::ConnectedReadOnly) => "CONNECTEDREADONLY",
            Some(State::Connecting | State::Disconnected) => "CONNECTING",
            Some(State::AuthFailed) => "AUTH_FAILED",
            Some(State::Expired | State::Closed) | None => "CLOSED",
        };
        format!("[zk: {}({state}) {}] ", self.servers, self.history.len())
    }
}

/// Prints the reason once if the client stays disconnected.
async fn report_wait(status: watch::Receiver<Status>, servers: String) -> Infallible {
    loop {
        sleep(WAIT_NOTICE_DELAY).await;
        let status = status.borrow().clone();
        if !status.state.is_connected() && !status.is_final {
            let problem = status.problem.map_or_else(String::new, |problem| format!(": {problem}"));
            eprintln!("waiting for {servers}{problem}");
            std::future::pending().await
        }
    }
}
