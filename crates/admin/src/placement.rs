//! Moves the leader and drains servers. A request is passed on to the server that must execute it.

use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use ostler_datadir::recovery::data_paths;
use ostler_engine::{Move, MoveRefusal, Obstacle};
use ostler_runtime::messages::CoreEvent;
use ostler_types::ServerId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::handle::ServerHandle;
use crate::peer_query::{PeerQuery, PlacementRequest};

/// The server that executes a request waits this long for its core, and again for its disk.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(2);
const PEER_TIMEOUT: Duration = Duration::from_secs(5);

/// A request that has taken effect.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Accepted {
    /// The new leader, or the drained server.
    pub(crate) server: i64,
    pub(crate) warnings: Vec<String>,
}

#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Refusal {
    pub(crate) message: String,
    pub(crate) remedy: String,
}

pub(crate) type Outcome = Result<Accepted, Refusal>;

pub(crate) fn refusal(message: impl Into<String>, remedy: impl Into<String>) -> Refusal {
    Refusal { message: message.into(), remedy: remedy.into() }
}

impl ServerHandle {
    /// Returns the id of the leader.
    pub(crate) fn leader(&self) -> Option<ServerId> {
        let status = self.metrics.status();
        if status.is_leader { Some(self.recorder.server()) } else { self.state.server_of(status.leader?) }
    }

    /// Starts a transfer of leadership.
    pub(crate) fn move_leader(&self, to: Option<i64>) -> Outcome {
        let leader =
            self.leader().ok_or_else(|| refusal("There is no leader.", "`ostler members` shows why."))?;
        self.request(leader, PlacementRequest::MoveLeader(to))
    }

    pub(crate) fn set_drained(&self, server: i64, is_drained: bool) -> Outcome {
        let is_member =
            |id: &ServerId| *id == self.recorder.server() || self.state.membership().slot_of(*id).is_some();
        let id = ServerId::new(server).filter(is_member).ok_or_else(|| no_such_member(server))?;
        self.request(id, PlacementRequest::SetDrained(is_drained))
    }

    fn request(&self, server: ServerId, request: PlacementRequest) -> Outcome {
        let Some(peers) = self.peers().filter(|_| server != self.recorder.server()) else {
            return self.execute(request);
        };
        let query = serde_json::to_vec(&PeerQuery::Placement(request)).expect("queries always serialize");
        let reply = peers.ask(server, &query, PEER_TIMEOUT).wait().map_err(|error| {
            let message = format!("Server {server} did not confirm the request: {error}.");
            refusal(message, "Check that it is running. `ostler leader` shows the current state.")
        })?;
        serde_json::from_slice(&reply)
            .map_err(|_| refusal(format!("Server {server} runs an older release."), "Upgrade it first."))?
    }

    /// Executes a request on this server.
    pub(crate) fn execute(&self, request: PlacementRequest) -> Outcome {
        match request {
            PlacementRequest::MoveLeader(to) => {
                let to = to.map(|id| ServerId::new(id).ok_or_else(|| no_such_member(id))).transpose()?;
                let Move { server, penalty } =
                    self.ask_core(|reply| CoreEvent::MoveLeader(to, reply))?.map_err(explain)?;
                let warning = penalty.map(|penalty| {
                    format!("server {server} will pass leadership on unless ostler.avoidBadLeader=false, because {penalty}")
                });
                Ok(Accepted { server: server.get(), warnings: warning.into_iter().collect() })
            }
            PlacementRequest::SetDrained(is_drained) => self.drain(is_drained),
        }
    }

    fn drain(&self, is_drained: bool) -> Outcome {
        // The file must end up with the state that the core was given last.
        static SAVING: Mutex<()> = Mutex::new(());
        let server = self.server_id();
        if !self.ask_core(|reply| CoreEvent::SetDrained(is_drained, reply))? {
            let message = format!("Server {server} is the last healthy server that accepts clients.");
            return Err(refusal(message, "Start, repair or undrain another server first."));
        }
        tracing::info!("this server {} drained", if is_drained { "is" } else { "is no longer" });
        // A failing disk is a common reason to drain a server.
        let (paths, metrics, (done, saved)) =
            (data_paths(&self.config.data), self.metrics.clone(), sync_channel(1));
        let saving = std::thread::Builder::new().spawn(move || {
            let (_only_one, view) = (SAVING.lock(), metrics.service());
            let is_drained = view.member(view.own).map_or(is_drained, |own| own.report.is_drained);
            let _ = done.send(paths.set_drained(is_drained).map_err(|error| error.to_string()));
        });
        let failure = match saving {
            Ok(_) => saved
                .recv_timeout(LOCAL_TIMEOUT)
                .unwrap_or_else(|_| Err("the disk is not responding".into()))
                .err(),
            Err(error) => Some(error.to_string()),
        };
        let warning = failure.map(|why| {
            format!("a restart of server {server} may undo this, because it was not saved: {why}")
        });
        Ok(Accepted { server, warnings: warning.into_iter().collect() })
    }

    fn ask_core<T>(&self, event: impl FnOnce(SyncSender<T>) -> CoreEvent) -> Result<T, Refusal> {
        let (sender, reply) = sync_channel(1);
        // Sending fails only during shutdown, and then drops `sender`.
        let _ = self.core.send(event(sender));
        reply.recv_timeout(LOCAL_TIMEOUT).map_err(|_| {
            let message = format!(
                "Server {} is stopping or blocked, and may execute the request later.",
                self.server_id()
            );
            refusal(message, "`ostler leader` shows the current state.")
        })
    }
}

fn no_such_member(server: i64) -> Refusal {
    refusal(format!("Server {server} is not a member."), "`ostler leader` lists the members.")
}

fn explain(refused: MoveRefusal) -> Refusal {
    let obstacles = match refused {
        MoveRefusal::NotLeader | MoveRefusal::InProgress => {
            return refusal("The leader is changing.", "Try again.");
        }
        MoveRefusal::NoSuchMember(server) => return no_such_member(server.get()),
        MoveRefusal::Obstacles(obstacles) => obstacles,
    };
    let remedy = match obstacles.first() {
        None => return refusal("There is no other server.", "Add servers to the ensemble first."),
        Some((_, Obstacle::NoVote)) => "Only a voting server can lead.",
        Some((_, Obstacle::Drained)) => "Run `ostler undrain` first.",
        Some((_, Obstacle::ZeroPriority)) => "Raise the setting, and restart that server.",
        Some((_, Obstacle::CutOff(_))) => "Check the network between them.",
        Some((_, Obstacle::Lagging)) => "Try again when it has caught up.",
        Some((_, Obstacle::Unreachable | Obstacle::NotServing | Obstacle::SlowDisk)) => {
            "`ostler members` shows the state of the servers."
        }
    };
    let causes: Vec<String> =
        obstacles.iter().map(|(server, obstacle)| format!("server {server} {obstacle}")).collect();
    refusal(format!("The leader was not moved: {}.", causes.join("; ")), remedy)
}
