//! The main loop of the peer thread: executes commands from the handle and manages the dialer tasks.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ostler_config::ListenAddress;
use ostler_storage::SnapshotStore;
use ostler_types::ServerId;
use tokio::sync::Notify;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::timeout;

use crate::dialer::Dialer;
use crate::hello::Myself;
use crate::listeners::Listeners;
use crate::membership::PeerTarget;
use crate::offering;
use crate::request::{self, Request};
use crate::shared::{Answering, Shared};
use crate::snapshot_transfer::{self, Fetch};

/// Timeout for flushing queued frames at shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// A command from the handle to the peer thread.
pub enum Command {
    Targets(Vec<PeerTarget>),
    Redial(ServerId),
    Myself(Myself),
    Members(String),
    Listen(Vec<ListenAddress>),
    Snapshots(SnapshotStore),
    Fetch(Box<Fetch>),
    Ask(Request),
    AnswerWith(Arc<Answering>),
    Stop,
}

/// Runs the command loop until it receives `Stop` or the handle is dropped.
pub async fn run(
    shared: Shared,
    listeners: Vec<std::net::TcpListener>,
    mut commands: UnboundedReceiver<Command>,
) {
    let shared = Rc::new(shared);
    let mut listening = Listeners::new(Rc::clone(&shared), listeners);
    let mut dialers = Dialers { shared: Rc::clone(&shared), running: HashMap::new() };
    let mut fetching: Option<JoinHandle<()>> = None;
    spawn_local(Rc::clone(&shared).agree());
    while let Some(command) = commands.recv().await {
        match command {
            Command::Targets(targets) => {
                // A removed server reconnects and then learns its new status.
                let wanted = |server| targets.iter().any(|target| target.server_id == server);
                shared.connected.borrow_mut().keep(wanted);
                shared.resolver.keep(|name| targets.iter().any(|target| target.has(name)));
                dialers.set(targets);
            }
            Command::Redial(server_id) => dialers.redial(server_id),
            Command::Myself(myself) => {
                let changed = myself.identity() != shared.identity();
                let joined = myself.cluster_id.filter(|_| shared.myself.borrow().cluster_id.is_none());
                *shared.myself.borrow_mut() = myself;
                if joined.is_some_and(|cluster_id| shared.trust.join(cluster_id)) {
                    shared.has_agreed();
                }
                if changed {
                    shared.connected.borrow_mut().close_all();
                    shared.located.borrow_mut().clear();
                    dialers.restart();
                }
            }
            Command::Members(members) => shared.myself.borrow_mut().members = members,
            Command::Listen(addresses) => listening.also(addresses),
            Command::Snapshots(store) => *shared.snapshots.borrow_mut() = Some(store),
            Command::Fetch(fetch) => {
                if let Some(before) = fetching.take() {
                    before.abort();
                }
                let dialing = dialers.running.get(&fetch.server_id);
                let target = dialing.map(|dialing| dialing.target.borrow().clone());
                fetching = Some(spawn_local(snapshot_transfer::fetch(Rc::clone(&shared), target, *fetch)));
            }
            Command::Ask(question) => drop(spawn_local(request::ask(Rc::clone(&shared), question))),
            Command::AnswerWith(answering) => *shared.answering.borrow_mut() = Some(answering),
            Command::Stop => {
                listening.stop();
                shared.links.close();
                if timeout(FLUSH_TIMEOUT, shared.all_links_ended()).await.is_err() {
                    tracing::debug!("timed out flushing frames to other servers at shutdown");
                }
                break;
            }
        }
    }
    // The remaining tasks are dropped with the runtime.
}

/// One task per server to dial.
struct Dialers {
    shared: Rc<Shared>,
    running: HashMap<ServerId, Dialing>,
}

struct Dialing {
    /// Read by the dialer at each attempt.
    target: Rc<RefCell<PeerTarget>>,
    task: JoinHandle<()>,
}

impl Dialers {
    fn set(&mut self, targets: Vec<PeerTarget>) {
        let me = self.shared.myself.borrow().server_id;
        let mut before = std::mem::take(&mut self.running);
        self.shared
            .targets
            .replace(targets.iter().map(|target| (target.server_id, target.clone())).collect());
        for target in targets.into_iter().filter(|target| target.server_id != me) {
            match before.remove(&target.server_id) {
                Some(dialing) if *dialing.target.borrow() == target || self.is_linked_at(&target) => {
                    dialing.target.replace(target.clone());
                    self.running.insert(target.server_id, dialing);
                }
                dialing => {
                    dialing.inspect(|dialing| self.stop(target.server_id, dialing));
                    self.dial(target);
                }
            }
        }
        before.iter().for_each(|(&server_id, dialing)| self.stop(server_id, dialing));
    }

    /// Whether the link to a server has dialed one of these addresses.
    fn is_linked_at(&self, target: &PeerTarget) -> bool {
        let located = self.shared.located.borrow();
        let address = located.get(&target.server_id).and_then(|found| found.address.as_ref());
        address.is_some_and(|it| target.has(it))
            && self.shared.links.linked.lock().contains_key(&target.server_id)
    }

    /// Ends the links with a server in both directions.
    fn stop(&self, server_id: ServerId, dialing: &Dialing) {
        dialing.task.abort();
        self.shared.forget_location(server_id);
        self.shared.dialer_wakers.borrow_mut().remove(&server_id);
        self.shared.offers.forget(server_id);
        self.shared.links.set_one_way(server_id, false);
    }

    fn redial(&mut self, server_id: ServerId) {
        if let Some(dialing) = self.running.remove(&server_id) {
            self.stop(server_id, &dialing);
            self.dial(dialing.target.borrow().clone());
        }
    }

    fn restart(&mut self) {
        for (_, Dialing { target, task }) in std::mem::take(&mut self.running) {
            task.abort();
            let target = target.borrow().clone();
            self.dial(target);
        }
    }

    fn dial(&mut self, target: PeerTarget) {
        let wake_dialer = Rc::new(Notify::new());
        self.shared.dialer_wakers.borrow_mut().insert(target.server_id, Rc::clone(&wake_dialer));
        let server_id = target.server_id;
        let target = Rc::new(RefCell::new(target));
        let dialer = Dialer::new(Rc::clone(&self.shared), server_id, Rc::clone(&target), wake_dialer);
        let task = spawn_local(offering::run_beside(dialer, Rc::clone(&self.shared), Rc::clone(&target)));
        self.running.insert(server_id, Dialing { target, task });
    }
}
