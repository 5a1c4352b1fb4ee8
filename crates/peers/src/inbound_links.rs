//! Registry of the inbound links. Detects duplicate server ids.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::rc::{Rc, Weak};

use ostler_types::ServerId;
use tokio::task::AbortHandle;

use crate::hello::{Hello, Myself, Refusal, RefusalCode};
use crate::link_reader::Inbox;
use crate::offers::Route;

/// The inbound links, at most one per server id.
#[derive(Default)]
pub struct InboundLinks {
    by_server: HashMap<ServerId, InboundLink>,
    /// By node id, incarnation, and whether the connections are authenticated.
    inboxes: HashMap<(u64, u64, bool), Weak<Inbox>>,
    counter: u64,
}

struct InboundLink {
    node_id: u64,
    incarnation: u64,
    address: SocketAddr,
    route: Route,
    is_proven: bool,
    /// Aborts the task that reads the link.
    task: AbortHandle,
    /// Distinguishes this connection from the next one of the same server.
    number: u64,
}

impl InboundLinks {
    /// The server id and node id of each link.
    pub fn nodes(&self) -> impl Iterator<Item = (ServerId, u64)> {
        self.by_server.iter().map(|(&server_id, incoming)| (server_id, incoming.node_id))
    }

    /// Whether the server has a link on a connection that it has dialed.
    pub(crate) fn has_dialed(&self, server_id: ServerId) -> bool {
        self.by_server.get(&server_id).is_some_and(|link| link.route == Route::Dialed)
    }

    /// The number of the link from this process, if it has one that is authenticated as `is_proven` says.
    pub(crate) fn number_of(&self, from: &Myself, is_proven: bool) -> Option<u64> {
        let link = self.by_server.get(&from.server_id)?;
        let is_same =
            (link.node_id, link.incarnation, link.is_proven) == (from.node_id, from.incarnation, is_proven);
        is_same.then_some(link.number)
    }

    /// Checks a new connection against the existing links.
    pub(crate) fn admit(&self, hello: &Hello) -> Result<(), Refusal> {
        let from = &hello.from;
        let Some(first) = self.by_server.get(&from.server_id) else { return Ok(()) };
        let refuse = |code, reason| Err(Refusal { code, reason });
        if first.node_id != from.node_id {
            return refuse(
                RefusalCode::OtherDisk,
                format!(
                    "server {} is already connected from {} with another disk (node {:016x}, not {:016x}); remedy: \
                     give each server its own myid, or stop the other one if this one replaces it",
                    from.server_id, first.address, first.node_id, from.node_id
                ),
            );
        }
        Ok(())
    }

    /// Registers a link and closes the server's previous one. Returns the link's number.
    pub(crate) fn register(
        &mut self,
        hello: &Hello,
        (address, route): (SocketAddr, Route),
        is_proven: bool,
        task: AbortHandle,
    ) -> u64 {
        self.counter += 1;
        let (number, from) = (self.counter, &hello.from);
        let Myself { node_id, incarnation, .. } = *from;
        let incoming = InboundLink { node_id, incarnation, address, route, is_proven, task, number };
        if let Some(before) = self.by_server.insert(from.server_id, incoming) {
            before.task.abort();
        }
        number
    }

    /// Returns the inbox of the process's previous connection if it still exists, or else a new one.
    pub(crate) fn inbox(&mut self, from: &Myself, is_proven: bool, capacity: usize) -> Rc<Inbox> {
        self.inboxes.retain(|_, inbox| inbox.strong_count() > 0);
        let known = self.inboxes.entry((from.node_id, from.incarnation, is_proven)).or_default();
        let inbox = known.upgrade().unwrap_or_else(|| Rc::new(Inbox::new(capacity)));
        *known = Rc::downgrade(&inbox);
        inbox
    }

    pub(crate) fn unregister(&mut self, server_id: ServerId, number: u64) {
        if self.by_server.get(&server_id).is_some_and(|incoming| incoming.number == number) {
            self.by_server.remove(&server_id);
        }
    }

    /// Closes the link of the server of `peer` if it comes from another process.
    pub(crate) fn close_other_process(&mut self, peer: &Myself) {
        let is_other = |link: &InboundLink| {
            (link.node_id, link.incarnation) != (peer.node_id, peer.incarnation) || peer.cluster_id.is_none()
        };
        if self.by_server.get(&peer.server_id).is_some_and(is_other) {
            self.keep(|server| server != peer.server_id);
        }
    }

    /// Closes all unauthenticated links.
    pub(crate) fn close_unproven(&mut self) {
        for (_, incoming) in self.by_server.extract_if(|_, incoming| !incoming.is_proven) {
            incoming.task.abort();
        }
    }

    /// Closes the links of all servers that are not `wanted`.
    pub fn keep(&mut self, wanted: impl Fn(ServerId) -> bool) {
        for (_, incoming) in self.by_server.extract_if(|&server, _| !wanted(server)) {
            incoming.task.abort();
        }
    }

    /// Closes all inbound links.
    pub(crate) fn close_all(&mut self) {
        for (_, incoming) in self.by_server.drain() {
            incoming.task.abort();
        }
    }
}
