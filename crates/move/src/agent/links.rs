//! Connections between the agents. They use the peer transport, with its secret and TLS, on a port of their own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Duration;

use ostler_config::{EnsembleConfig, ListenAddress};
use ostler_engine::identity::Location;
use ostler_peers::{
    Asked, Delivery, Hello, KnownServers, Myself, PeerAddress, PeerEvent, PeerStatus, PeerTarget, Peers,
    Refusal, Versions,
};
use ostler_platform::clock;
use ostler_platform::listen::{self, PortUse};
use ostler_runtime::bootstrap::ensemble::peer_settings;
use ostler_types::{ServerId, Zxid};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::Event;
use crate::check::{self, HostReport, Severity};
use crate::context::Context;
use crate::error::{Error, Result, bail};
use crate::machine::{Goal, HostId, Record, State};
use crate::zookeeper::copy::Copy;
use crate::zookeeper::export;

/// Distinguishes agents from servers in the handshake.
const CLUSTER_ID: u64 = u64::from_be_bytes(*b"ost-move");
/// The version of the messages between agents.
const VERSION: Versions = Versions { oldest: 1, newest: 1 };
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Limit on the records that a host lacks before a cut. The other half of a response is for writes until the kill.
const MAX_LAG_BYTES: usize = ostler_peers::MAX_ANSWER_BYTES / 2;
/// Limit on their transfer. Clients wait for it in a cut, whose phases time out after 5 s.
const LAG_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize)]
pub enum Question {
    Report(Option<Goal>),
    /// Asks for the records of ZooKeeper's log after a zxid.
    Tail {
        after: i64,
    },
    /// Asks for the size of that tail, if it is complete. 0.3.0 gives an empty response.
    Lag {
        after: i64,
    },
    Export {
        offset: u64,
    },
}

pub struct Links {
    context: Arc<Context>,
    /// `None` for a single server.
    peers: Option<Peers>,
    /// Locked while sending, so that a heartbeat cannot follow a newer record.
    announced: Mutex<Option<Record>>,
}

/// The addresses of the other agents.
struct Directory {
    id: ServerId,
    others: BTreeMap<ServerId, Vec<PeerAddress>>,
}

impl Links {
    pub(super) fn start(context: &Arc<Context>, events: Sender<Event>) -> Result<Arc<Links>> {
        let ensemble = context.config.ensemble.as_ref().filter(|ensemble| ensemble.servers.len() > 1);
        let peers = ensemble.map(|ensemble| start_peers(context, ensemble, events)).transpose()?;
        let links = Arc::new(Links { context: context.clone(), peers, announced: Mutex::new(None) });
        if let Some(peers) = &links.peers {
            let weak = Arc::downgrade(&links);
            // An error becomes an empty response, which fails or delays the step of the requesting host.
            let answer = move |question: &[u8]| weak.upgrade()?.answer(question).ok();
            peers.answer_with(Arc::new(move |question| answer(&question).unwrap_or_default()));
        }
        let shared = links.clone();
        // A thread of its own, because an export blocks the event loop.
        std::thread::Builder::new().name("ostler-announce".to_owned()).spawn(move || {
            while shared.peers.is_some() {
                shared.broadcast(shared.announced.lock().as_ref());
                std::thread::sleep(HEARTBEAT_INTERVAL);
            }
        })?;
        Ok(links)
    }

    /// Sends the record if it has changed, and repeats it from now on.
    pub fn announce(&self, record: Option<&Record>) {
        let mut announced = self.announced.lock();
        if announced.as_ref() != record {
            *announced = record.cloned();
            self.broadcast(record);
        }
    }

    pub fn ask(&self, host: HostId, question: &Question) -> Result<Vec<u8>> {
        Ok(self.send(host, question, REQUEST_TIMEOUT).wait()?)
    }

    /// Collects the reports of all hosts, the local one first.
    pub fn reports(&self, goal: Option<Goal>) -> Vec<HostReport> {
        let send = |host| (host, self.send(host, &Question::Report(goal), REQUEST_TIMEOUT));
        let asked: Vec<_> = self.context.others().into_iter().map(send).collect();
        let receive = |asked: Asked| Ok::<_, Error>(serde_json::from_slice(&asked.wait()?)?);
        let others = asked.into_iter().map(|(host, asked)| {
            receive(asked).unwrap_or_else(|error| HostReport::unreachable(host, &error))
        });
        [self.report(goal)].into_iter().chain(others).collect()
    }

    /// Does what a cut does to complete the copy: syncs the local log, and fetches the records that it lacks.
    pub fn catch_up(&self) -> Result<()> {
        let follower = self.context.follower()?;
        follower.inspect(Copy::sync_log)??;
        for host in self.peers.iter().flat_map(Peers::connected).map(ServerId::get) {
            let after = follower.inspect(Copy::zxid)?.0;
            let ask = |question| self.send(host, &question, LAG_TIMEOUT).wait();
            let lag = ask(Question::Lag { after }).unwrap_or_default();
            let cause = match serde_json::from_slice::<Option<usize>>(&lag) {
                // A host without a copy or without contact fails the cut by itself.
                Err(_) | Ok(Some(0)) => continue,
                Ok(Some(..=MAX_LAG_BYTES)) if ask(Question::Tail { after }).is_ok() => continue,
                Ok(Some(..=MAX_LAG_BYTES)) => "takes too long to fetch".to_owned(),
                Ok(_) => format!("exceeds {} MiB", MAX_LAG_BYTES >> 20),
            };
            bail!(
                "ZooKeeper's log is behind that of server {host}, and the difference {cause}; wait until it has caught \
                 up, or until clients write less"
            );
        }
        Ok(())
    }

    fn report(&self, goal: Option<Goal>) -> HostReport {
        let mut report = check::report(&self.context, goal);
        if goal == Some(Goal::Cut) && report.state() == Some(State::Following) && report.tree.is_some() {
            report.require(Severity::Transient, self.catch_up());
        }
        report
    }

    fn answer(&self, question: &[u8]) -> Result<Vec<u8>> {
        let context = &self.context;
        match serde_json::from_slice(question)? {
            Question::Report(goal) => Ok(encode(&self.report(goal))),
            Question::Tail { after } => {
                let following =
                    context.follower().and_then(|own| own.inspect(|copy| copy.recent.after(Zxid(after))));
                Ok(following.unwrap_or_else(|_| context.status.lock().tail.after(Zxid(after))))
            }
            Question::Lag { after } => {
                context.follower()?.inspect(|copy| encode(&copy.recent.bytes_after(Zxid(after))))
            }
            Question::Export { offset } => export::chunk(&context.layout, offset),
        }
    }

    fn send(&self, host: HostId, question: &Question, within: Duration) -> Asked {
        let (peers, host) =
            self.peers.as_ref().zip(ServerId::new(host)).expect("the host is a configured peer");
        peers.ask(host, &encode(question), within)
    }

    fn broadcast(&self, record: Option<&Record>) {
        let Some((peers, record)) = self.peers.as_ref().zip(record) else { return };
        for server in peers.connected() {
            // The next heartbeat replaces a lost frame.
            let _ = peers.send(node_id(server), vec![encode(record).into()], Delivery::MayDrop);
        }
    }
}

fn start_peers(context: &Arc<Context>, ensemble: &EnsembleConfig, events: Sender<Event>) -> Result<Peers> {
    let (config, offset) = (&context.config, context.config.data.move_port_offset);
    let settings = peer_settings(config, &context.layout.directory(), &Arc::default())?;
    let mut listeners = Vec::new();
    for address in ensemble.quorum_listen() {
        let address = ListenAddress { port: shift(address.port, offset)?, ..address };
        listeners.extend(listen::bind(
            PortUse::Move,
            &address,
            ostler_peers::BACKLOG,
            config.listen.bind_attempts,
        )?);
    }
    let myself = Myself {
        cluster_id: Some(CLUSTER_ID),
        node_id: node_id(ensemble.server_id),
        server_id: ensemble.server_id,
        incarnation: ostler_platform::random::random_id(),
        last_index: 0,
        last_term: 0,
        features: VERSION,
        members: String::new(),
    };
    let directory = Directory::new(ensemble, offset)?;
    let targets = directory
        .others
        .clone()
        .into_iter()
        .map(|(server_id, addresses)| PeerTarget::new(server_id, addresses));
    let peers =
        Peers::start(settings, listeners, myself, Arc::new(directory), move |event| receive(event, &events))?;
    peers.set_targets(targets.collect());
    Ok(peers)
}

fn receive(event: PeerEvent, events: &Sender<Event>) {
    let PeerEvent::Frames { server_id, frames, .. } = event else { return };
    // Each record supersedes the earlier ones.
    match frames.last().map(|frame| serde_json::from_slice(frame)) {
        // The receiver is gone only while the process exits.
        Some(Ok(record)) => drop(events.send(Event::Heard(server_id.get(), record, clock::now()))),
        // The message is incomplete.
        None => {}
        _ => tracing::warn!(server = server_id.get(), "invalid message; run the same release on all hosts"),
    }
}

fn encode(message: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(message).expect("a message is plain data")
}

/// The transport needs a node id other than 0, and no server has the id -1.
fn node_id(server: ServerId) -> u64 {
    server.get().cast_unsigned() + 1
}

fn shift(port: u16, offset: i32) -> Result<u16> {
    u16::try_from(i32::from(port) + offset).ok().filter(|&port| port != 0).ok_or_else(|| {
        Error(format!(
            "quorum port {port} plus {offset} is not a port; change ostler.move.portOffset on all servers"
        ))
    })
}

impl Directory {
    fn new(ensemble: &EnsembleConfig, offset: i32) -> Result<Directory> {
        let mut others = BTreeMap::<_, Vec<_>>::new();
        for (&server, spec) in ensemble.servers.iter().filter(|(server, _)| **server != ensemble.server_id) {
            for address in &spec.addresses {
                let port = shift(address.quorum_port, offset)?;
                others.entry(server).or_default().push(PeerAddress { host: address.host.clone(), port });
            }
        }
        Ok(Directory { id: ensemble.server_id, others })
    }
}

impl KnownServers for Directory {
    fn standing(&self, hello: &Hello) -> std::result::Result<PeerStatus, Refusal> {
        Ok(if self.others.contains_key(&hello.from.server_id) {
            PeerStatus::Member
        } else {
            PeerStatus::Unknown
        })
    }

    /// Agents have no votes, and one behind NAT can only dial out.
    fn admits(&self, _: ServerId, _: Location) -> bool {
        true
    }

    fn homes(&self, server: ServerId) -> Vec<PeerAddress> {
        self.others.get(&server).cloned().unwrap_or_default()
    }

    fn is_home(&self, server: ServerId, address: &PeerAddress) -> bool {
        self.homes(server).contains(address)
    }

    fn to_agree_with(&self) -> Option<Vec<u64>> {
        let is_first = self.others.keys().all(|&other| other > self.id);
        is_first.then(|| self.others.keys().copied().map(node_id).collect())
    }
}
