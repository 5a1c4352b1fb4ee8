//! Runs Ostler's server inside the agent. It starts on a thread, because it may wait for the other servers.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ostler_config::ServerConfig;
use ostler_datadir::{deferred_snapshot, lost_data};
use ostler_server::{Reserved, Server};
use ostler_tree::State;

use super::initial_state::InitialState;
use crate::check;
use crate::context::Context;
use crate::error::Result;

/// Minimum interval between attempts to start.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const TRIAL_NOTE: &str = "the move from ZooKeeper is on trial: session passwords are predictable and reconfig is \
    disabled; end it with `ostler move finish` or `ostler move back`";
const DONE_NOTE: &str = "the move from ZooKeeper is done: remove ZooKeeper, and restart the servers one at a time \
    without --beside-zookeeper";

pub struct Service {
    context: Arc<Context>,
    shared: Arc<Shared>,
    thread: JoinHandle<()>,
    started: Instant,
}

#[derive(Default)]
struct Shared {
    server: OnceLock<Result<Server>>,
    is_stopping: AtomicBool,
}

impl Service {
    /// Starts from the ports and the state of a cut, or else from the data directory.
    pub fn start(context: Arc<Context>, cut: Option<(Reserved, State)>, is_trial: bool) -> Result<Service> {
        let shared = Arc::new(Shared::default());
        let thread = std::thread::Builder::new().name("ostler-start".to_owned()).spawn({
            let (context, shared) = (context.clone(), shared.clone());
            move || {
                let Ok(server) = shared.server.get_or_init(|| start_server(&context, cut, is_trial)) else {
                    return;
                };
                set_state(&context, server, is_trial);
                context.status.lock().state = Some(server.state());
                if server.wait_until_serving(|| shared.is_stopping.load(Ordering::Relaxed)) {
                    tracing::info!(address = %server.address(), "serving after the cut");
                    context.status.lock().is_serving = true;
                }
            }
        })?;
        Ok(Service { context, shared, thread, started: Instant::now() })
    }

    /// Passes the migration's state to the server. Fails if the server did not start.
    pub fn update(&self, is_trial: bool) -> Result<()> {
        if let Some(server) = self.shared.server.get() {
            set_state(&self.context, server.as_ref().map_err(Clone::clone)?, is_trial);
        }
        Ok(())
    }

    pub fn is_starting(&self) -> bool {
        self.shared.server.get().is_none()
    }

    pub fn is_retry_due(&self) -> bool {
        matches!(self.shared.server.get(), Some(Err(_))) && self.started.elapsed() > RETRY_INTERVAL
    }

    /// Returns the server for stopping, if it has started. Waits while it [is starting](Self::is_starting).
    pub fn into_server(self) -> Option<Server> {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        self.thread.join().expect("a panic aborts the process");
        let mut status = self.context.status.lock();
        (status.state, status.is_serving) = (None, false);
        Arc::into_inner(self.shared).expect("the thread has exited").server.into_inner()?.ok()
    }
}

/// Returns the server's settings. During the trial, sessions and members must stay valid for ZooKeeper.
pub fn server_config(context: &Context, is_trial: bool) -> ServerConfig {
    let mut config = context.config.clone();
    config.sessions.is_migration_trial |= is_trial;
    config.reconfig_enabled &= !is_trial;
    config
}

fn set_state(context: &Context, server: &Server, is_trial: bool) {
    let note = if is_trial { TRIAL_NOTE } else { DONE_NOTE };
    server.set_move_state(is_trial || context.config.sessions.is_migration_trial, note);
}

fn start_server(context: &Context, cut: Option<(Reserved, State)>, is_trial: bool) -> Result<Server> {
    if let Some((reserved, state)) = cut {
        return Ok(reserved.start(InitialState::load(&context.layout)?.identity(context.id())?, state)?);
    }
    let (data, has_peers) = (&context.config.data, !context.others().is_empty());
    if check::own_data(data).is_none() && has_peers {
        lost_data::mark(&data.data_dir, false, "the data written since the move from ZooKeeper is missing")?;
    } else if !deferred_snapshot::is_complete(data) {
        match write_first_snapshot(context) {
            Err(error) if has_peers => {
                tracing::error!("{error}; the data will be fetched from the other servers")
            }
            written => written?,
        }
    }
    Ok(Server::start(server_config(context, is_trial))?)
}

fn write_first_snapshot(context: &Context) -> Result<()> {
    tracing::info!("the server stopped before its first snapshot; reading ZooKeeper's files again");
    let initial = InitialState::load(&context.layout)?;
    let mut state = initial.rebuild(&context.layout)?;
    Ok(deferred_snapshot::complete(&context.config.data, initial.identity(context.id())?, &mut state)?)
}
