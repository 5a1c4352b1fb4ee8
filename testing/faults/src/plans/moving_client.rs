//! A lock's owner that leaves a request behind on one host, and resumes its session from another.
//!
//! The first host has its own proxy, if the system has one. It is cut off from the servers, and the owner sends a delete of its lock.
//! That connection stays open, as it would behind a load balancer. The owner resumes its session, finds that it still has the lock,
//! and keeps it. When the first host returns, the delete must not be applied, and the new connection must keep the session.

use std::rc::Rc;
use std::time::Duration;

use ostler_client::connection::{Client, ConnectError, ConnectOptions, Error};
use ostler_types::{CreateMode, ErrorCode, open_acl};
use tokio::task::{spawn_blocking, spawn_local};
use tokio::time::sleep;

use super::outcome::Phases;
use super::plan::Plan;
use super::route::{Endpoints, Route};
use super::session::Context;
use crate::{Failure, Result, network};

/// The host that is cut off.
pub const FIRST_HOST: u8 = 253;
const LOCK: &str = "/kept-lock";
/// The first host is cut off for this long, and at least until the owner has found its lock.
const CUT: Duration = Duration::from_secs(3);
/// The owner waits this long for the reply to its delete.
const PATIENCE: Duration = Duration::from_secs(1);
/// The pause between the owner's requests.
const REST: Duration = Duration::from_millis(100);

pub struct MovingClient {
    context: Rc<Context>,
    servers: u8,
    /// Whether nothing else in the plan can cost a client its connection.
    is_undisturbed: bool,
    old: Client,
    _old_route: Route,
    route: Route,
    resumed: Option<Client>,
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
            is_undisturbed: plan.conditions.is_empty() && plan.loads.is_empty(),
            old,
            _old_route: old_route,
            route: Route::open(&context.endpoints).await?,
            resumed: None,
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
        self.cut_off(true).await?;
        let (old, cut_until) = (self.old.clone(), timeline.elapsed() + CUT);
        let delete = spawn_local({
            let timeline = timeline.clone();
            async move {
                let reply = old.delete(LOCK, -1).await;
                timeline.record(format!("the moving client's old delete ends with {reply:?}"));
            }
        });
        sleep(PATIENCE).await;
        if self.holds_lock_until(|| timeline.elapsed() >= cut_until).await {
            self.cut_off(false).await?;
            let limit = timeline.elapsed() + self.context.timeout;
            let is_over =
                || timeline.elapsed() >= phases.end && (delete.is_finished() || timeline.elapsed() >= limit);
            self.holds_lock_until(is_over).await;
        }
        Ok(self.violations)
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
            match check_lock(&client).await {
                Ok(()) if is_last => return true,
                Ok(()) => {}
                Err(Error::Server(ErrorCode::NoNode)) => {
                    self.violate("a delete from before a session was resumed has freed its lock".into());
                    return false;
                }
                Err(Error::Server(code)) if code != ErrorCode::SessionMoved => {}
                Err(error) => {
                    self.resumed = None;
                    self.context.note_disconnect();
                    if self.is_undisturbed {
                        self.violate(format!("the connection that resumed a session was displaced: {error}"));
                    }
                }
            }
            sleep(REST).await;
        }
        false
    }

    /// Returns the new connection, after resuming the session if necessary, or `None` if the session has expired.
    async fn client(&mut self) -> Option<Client> {
        while self.resumed.is_none() {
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
