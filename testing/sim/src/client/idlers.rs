//! Clients that only hold a session, as most real ones do most of the time.
//!
//! An idle client only sends pings, and has seen no zxid when its session is new. Idle clients cost few events, so a
//! fault can hit many sessions, each in a different phase.

use ostler_wire::Request;

use super::{Client, Link, Purpose};
use crate::world::World;
use crate::{Micros, Random};

/// Session timeouts of idle clients: short enough for a brief fault to outlast them.
pub(super) const TIMEOUTS_MS: [u32; 3] = [2_000, 3_000, 4_000];
/// Upper bounds for the time that a restless client keeps a connection.
const STAYS_US: [Micros; 3] = [20_000, 500_000, 5_000_000];

#[derive(Debug, Default)]
pub(super) struct Idler {
    /// Whether the client drops working connections.
    is_restless: bool,
    /// Whether the client may let its session expire before it reconnects.
    pub(super) is_slow: bool,
    /// Time at which the client drops its current connection.
    leaves_at: Option<Micros>,
}

impl Client {
    pub(crate) fn idler(number: usize, random: &mut Random) -> Client {
        let idler =
            Some(Idler { is_restless: random.chance(30), is_slow: random.chance(50), leaves_at: None });
        Client { idler, timeout_ms: random.pick(&TIMEOUTS_MS), keeper: None, ..Client::new(number, random) }
    }
}

impl World {
    /// Runs one iteration of a connected idle client. A restless one moves its session, closes it, or sends a sync and
    /// may not wait for the response.
    pub(super) fn idle(&mut self, client: usize) {
        let Client { idler: Some(idler), link: Link::Up { socket }, .. } = &mut self.clients[client] else {
            return;
        };
        let (socket, longest) = (*socket, self.random.pick(&STAYS_US));
        let leaves_at = *idler.leaves_at.get_or_insert(self.now + self.random.below(longest));
        if !idler.is_restless || self.is_calm {
            self.clients[client].next_request = Micros::MAX;
        } else if self.now < leaves_at {
            self.clients[client].next_request = leaves_at;
        } else {
            idler.leaves_at = None;
            let may_ask = !self.clients[client].is_read_only && !self.clients[client].awaits_answer();
            match self.random.below(4) {
                0 if may_ask => self.close_session(client),
                1 | 2 if may_ask => {
                    self.request(client, Purpose::Sync, &Request::Sync { path: Some("/".into()) })
                }
                _ => self.hang_up(client, socket),
            }
        }
    }
}
