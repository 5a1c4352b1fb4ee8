//! A lock's owner that leaves a request behind on one host, and resumes its session from another.
//!
//! The first host has its own proxy, if the system has one. It is cut off from the servers, and the owner sends a delete of its lock.
//! That connection stays open, as it would behind a load balancer. The owner resumes its session, finds that it still has the lock,
//! and keeps it. When the first host returns, the delete must not be applied, and the new connection must keep the session.
//!
//! A plan may replace this sequence with [steps](super::step), which leave the faults to its conditions.

use std::rc::Rc;
use std::time::Duration;

use ostler_client::connection::{Client, ConnectError, ConnectOptions, Error};
use ostler_types::{CreateMode, ErrorCode, open_acl};
use tokio::task::{JoinHandle, spawn_blocking, spawn_local};
use tokio::time::{sleep, timeout};

use super::outcome::Phases;
use super::plan::Plan;
use super::route::{Endpoints, Route};
use super::session::Context;
use super::step::{Action, Role, Step};
use crate::{Failure, Result, network};

/// The host that is cut off.
pub const FIRST_HOST: u8 = 253;
const LOCK: &str = "/kept-lock";
/// The first host is cut off for this long, and at least until the owner has found its lock.
const CUT: Duration = Duration::from_secs(3);
/// The owner waits this long for the reply to its delete, and before it replaces a lost connection.
const PATIENCE: Duration = Duration::from_secs(1);
/// The pause between the owner's requests.
const REST: Duration = Duration::from_millis(100);

pub struct MovingClient {
    context: Rc<Context>,
    servers: u8,
    steps: Vec<Step>,
    /// Whether nothing else in the plan can cost a client its connection.
    is_undisturbed: bool,
    old: Client,
    _old_route: Route,
    route: Route,
    /// The only endpoint for resumes, if a step has chosen one. An attempt on the old leader would void the stale write there.
    endpoint: Option<usize>,
    resumed: Option<Client>,
    /// The connections of earlier resumes, which stay open.
    abandoned: Vec<Client>,
    deletes: Vec<JoinHandle<()>>,
    /// Whether a delete was sent before the last resume, and may have preceded it. The first read decides that.
    may_have_released: bool,
    violations: Vec<String>,
}

impl MovingClient {
    /// Takes the lock through the last of the first host's `endpoints`.
    pub async fn open(
        plan: &Plan,
        context: &Rc<Context>,
        endpoints: &Endpoints,
    ) -> std::result::Result<MovingClient, Box<dyn std::error::Error>> {
        let old_route = Route::open(endpoints).await?;
        old_route.start_at(endpoints.addresses.len() - 1);
        // With heartbeats, the client would also close the connection when it falls silent.
        let options = ConnectOptions {
            session_timeout: context.timeout,
            keep_alive: false,
            ..ConnectOptions::default()
        };
        let (old, _) = Client::connect(old_route.address, &options).await?;
        old.create(LOCK, &[], &open_acl(), CreateMode::Ephemeral).await?;
        Ok(MovingClient {
            context: context.clone(),
            servers: plan.servers,
            steps: plan.steps.clone(),
            is_undisturbed: plan.conditions.is_empty() && plan.loads.is_empty(),
            old,
            _old_route: old_route,
            route: Route::open(&context.endpoints).await?,
            endpoint: None,
            resumed: None,
            abandoned: Vec::new(),
            deletes: Vec::new(),
            may_have_released: false,
            violations: Vec::new(),
        })
    }

    /// Returns the violated guarantees.
    pub async fn run(mut self, phases: Phases) -> Result<Vec<String>> {
        let timeline = self.context.timeline.clone();
        while timeline.elapsed() < phases.death() {
            let reply = self.old.ping().await;
            reply.map_err(|error| {
                Failure::Run(format!("the moving client failed in the calm phase: {error}"))
            })?;
            sleep(REST).await;
        }
        let is_held = if self.steps.is_empty() {
            self.leave_first_host().await?
        } else {
            self.take_steps(phases).await
        };
        if is_held {
            let limit = timeline.elapsed() + self.context.timeout;
            let deletes = std::mem::take(&mut self.deletes);
            let is_settled = || deletes.iter().all(JoinHandle::is_finished) || timeline.elapsed() >= limit;
            self.holds_lock_until(|| timeline.elapsed() >= phases.end && is_settled()).await;
        }
        Ok(self.violations)
    }

    /// Returns false if the lock or the session is lost.
    async fn leave_first_host(&mut self) -> Result<bool> {
        let timeline = self.context.timeline.clone();
        self.cut_off(true).await?;
        let cut_until = timeline.elapsed() + CUT;
        self.send_delete(self.old.clone());
        sleep(PATIENCE).await;
        let is_held = self.holds_lock_until(|| timeline.elapsed() >= cut_until).await;
        self.cut_off(false).await?;
        Ok(is_held)
    }

    /// Returns false if the session is lost.
    async fn take_steps(&mut self, phases: Phases) -> bool {
        let (timeline, mut is_resuming) = (self.context.timeline.clone(), false);
        for Step { text, action, at } in std::mem::take(&mut self.steps) {
            let time_left = || (phases.begin + at).saturating_sub(timeline.elapsed());
            if is_resuming && let Ok(None) = timeout(time_left(), self.client()).await {
                return false;
            }
            sleep(time_left()).await;
            timeline.record(format!("the moving client takes the step {text}"));
            is_resuming = action != Action::Delete;
            match action {
                Action::Resume(role) => {
                    self.abandoned.extend(self.resumed.take());
                    self.endpoint = Some(usize::from(role == Role::Follower));
                }
                Action::Delete => {
                    self.abandoned.extend(self.resumed.take());
                    self.may_have_released = true;
                    self.send_delete(self.abandoned.last().unwrap_or(&self.old).clone());
                }
                Action::StaleDelete if self.client().await.is_none() => return false,
                Action::StaleDelete => self.send_delete(self.old.clone()),
            }
        }
        true
    }

    fn send_delete(&mut self, connection: Client) {
        let timeline = self.context.timeline.clone();
        self.deletes.push(spawn_local(async move {
            let reply = connection.delete(LOCK, -1).await;
            timeline.record(format!("the moving client's old delete ends with {reply:?}"));
        }));
    }

    async fn cut_off(&self, is_active: bool) -> Result<()> {
        let mut servers = 1..=self.servers;
        let change = move || servers.try_for_each(|id| network::black_out(FIRST_HOST, id, is_active));
        spawn_blocking(change).await.map_err(|error| Failure::Run(error.to_string()))??;
        let state = if is_active { "is cut off" } else { "returns" };
        self.context.timeline.record(format!("the moving client's first host {state}"));
        Ok(())
    }

    /// Returns true if the lock is held after `is_over`, and false as soon as the lock or the session is lost.
    async fn holds_lock_until(&mut self, is_over: impl Fn() -> bool) -> bool {
        while let Some(client) = self.client().await {
            let is_last = is_over();
            match self.check_or_retake_lock(&client).await {
                Ok(()) if is_last => return true,
                Ok(()) => {}
                Err(Error::Server(ErrorCode::NoNode)) => {
                    self.violate(
                        "a delete of an earlier connection has freed the lock of a resumed session".into(),
                    );
                    return false;
                }
                Err(Error::Server(code)) if code != ErrorCode::SessionMoved => {}
                Err(error) => {
                    self.resumed = None;
                    self.context.note_disconnect();
                    if self.is_undisturbed {
                        self.violate(format!("the connection that resumed a session was displaced: {error}"));
                    }
                    // An immediate resume would void a stale write that is about to be applied.
                    sleep(PATIENCE).await;
                }
            }
            sleep(REST).await;
        }
        false
    }

    async fn check_or_retake_lock(&mut self, client: &Client) -> std::result::Result<(), Error> {
        match check_lock(client).await {
            Err(Error::Server(ErrorCode::NoNode)) if self.may_have_released => {
                client.create(LOCK, &[], &open_acl(), CreateMode::Ephemeral).await?;
            }
            other => other?,
        }
        if std::mem::take(&mut self.may_have_released) {
            self.context.timeline.record("the moving client has verified its lock");
        }
        Ok(())
    }

    /// Returns the new connection, after resuming the session if necessary, or `None` if the session has expired.
    async fn client(&mut self) -> Option<Client> {
        while self.resumed.is_none() {
            if let Some(endpoint) = self.endpoint {
                self.route.start_at(endpoint);
            }
            let options = ConnectOptions {
                session_timeout: self.context.timeout,
                connect_timeout: self.context.timeout / 3,
                resume: Some(self.old.session().clone()),
                last_zxid_seen: Some(self.old.last_zxid_seen()),
                ..ConnectOptions::default()
            };
            match Client::connect(self.route.address, &options).await {
                Ok((client, _)) => {
                    self.context.timeline.record("the moving client has resumed its session");
                    self.resumed = Some(client);
                }
                Err(ConnectError::SessionExpired) => {
                    self.context.timeline.record("the moving client's session has expired");
                    self.context.incidents.borrow_mut().lost_sessions += 1;
                    return None;
                }
                Err(_) => sleep(REST).await,
            }
        }
        self.resumed.clone()
    }

    fn violate(&mut self, text: String) {
        self.context.timeline.record(&text);
        self.violations.push(text);
    }
}

/// Fails with `NoNode` if the lock is gone while its session lives.
async fn check_lock(client: &Client) -> std::result::Result<(), Error> {
    // Any write would tell the old proxy that another connection has used the session.
    client.sync(LOCK).await?;
    if client.exists(LOCK, false).await?.is_none() {
        // Unlike a read, this fails differently if the session has just expired.
        client.set_data(LOCK, &[], -1).await?;
    }
    Ok(())
}
