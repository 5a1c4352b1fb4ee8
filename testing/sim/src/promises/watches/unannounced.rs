//! A frontend is woken for each change that one of its clients watches (decision 18).
//!
//! A missed wake-up only delays the event until the frontend runs for another reason, which the other checks cannot observe.

use std::collections::BTreeSet;
use std::sync::Arc;

use ostler_tree::Change;

use crate::network::Route;
use crate::promises::{CheckResult, violation};
use crate::world::World;

/// Number of changes that are remembered.
const KEPT: usize = 4_096;

/// The zxids and paths of the last changes that a frontend found in its inbox without having been woken.
#[derive(Debug, Default)]
pub(crate) struct Unannounced(BTreeSet<(i64, Arc<str>)>);

impl Unannounced {
    pub(crate) fn record(&mut self, changes: &[Arc<Change>]) {
        self.0.extend(changes.iter().map(|change| (change.zxid.0, change.path.clone())));
        while self.0.len() > KEPT {
            self.0.pop_first();
        }
    }
}

impl World {
    /// Checks an event that the reference has predicted for this client.
    pub(crate) fn check_announced(&self, client: usize, zxid: i64, path: &str) -> CheckResult {
        // A proxy also gets the changes from before its connection.
        let socket = self.clients[client].socket().map(|socket| &self.sockets[socket]);
        if let Some(socket) = socket.filter(|socket| socket.route == Route::Direct)
            && self.is_current_process(socket.server, socket.incarnation)
            && let Some(process) = &self.servers[socket.server].process
            && process.workers[socket.frontend].unannounced.0.contains(&(zxid, path.into()))
        {
            return violation!(
                Watches,
                "s{} did not wake the frontend of client {client} for the event of {zxid:#x} on {path}",
                socket.server + 1
            );
        }
        Ok(())
    }
}
