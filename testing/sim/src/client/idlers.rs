//! Clients that only hold a session, as most real ones do most of the time.
//!
//! Each is silent between its pings, and has seen no zxid when its session is new. They cost few events, so a fault meets many
//! sessions, each at another point of its life.

use ostler_wire::Request;

use super::{Client, Link, What};
use crate::world::World;
use crate::{Micros, Random};

/// The timeouts that they ask for: short ones, which a brief fault can outlast.
pub(super) const TIMEOUTS_MS: [u32; 3] = [2_000, 3_000, 4_000];
/// How long a restless one keeps a connection at most.
const STAYS_US: [Micros; 3] = [20_000, 500_000, 5_000_000];

#[derive(Debug)]
pub(super) struct Idler {
    /// Whether it leaves connections that work.
    is_restless: bool,
    /// Whether it may let its session expire before it looks for another server.
    pub(super) is_slow: bool,
    /// When it leaves the one that it has.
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
    /// The turn of an idler that has a connection. A restless one moves its session, ends it, or asks for a sync that it may not wait for.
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
                    self.request(client, What::Sync, &Request::Sync { path: Some("/".into()) })
                }
                _ => self.hang_up(client, socket),
            }
        }
    }
}
