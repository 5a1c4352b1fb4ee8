//! The division of the servers into near and remote ones.

use ostler_types::time::Millis;
use ostler_wire::proxy::StatusDetails;

use super::round_trips::Estimate;
use super::{Health, Server, ServerKey, Servers};

/// A round trip is clearly longer than another if it exceeds twice that one by more than this. Zones of one region are about 1 to
/// 2 ms apart, and the clock counts whole milliseconds.
const MARGIN: Millis = Millis(3);

/// A server's place among the others, as this proxy sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum Nearness {
    #[default]
    Near,
    /// It is near, but currently answers later than a remote server. It keeps its sessions, and loses its preference.
    Busy,
    Remote,
}

pub(super) fn is_clearly_longer(time: Millis, other: Millis) -> bool {
    time > other * 2 + MARGIN
}

impl Server {
    /// Whether another server is clearly nearer, and both are inside the proxy's zone or both outside.
    pub fn is_remote(&self) -> bool {
        self.health == Health::Serving && self.nearness == Nearness::Remote
    }

    /// The network's part of the time that a poll takes.
    pub fn distance(&self) -> Option<Millis> {
        self.round_trips.shortest()
    }
}

impl Servers {
    /// Whether the first polls hint at remote servers, and a few more will decide.
    pub fn is_measuring(&self) -> bool {
        let distances = || self.serving().filter_map(Server::distance);
        self.serving().any(|server| server.round_trips.estimate().is_none())
            && distances()
                .max()
                .zip(distances().min())
                .is_some_and(|(far, near)| is_clearly_longer(far, near))
    }

    /// Ignores a slow link from a server to the leader unless a sound server is within a quarter of that delay. In a second
    /// site, a move would make reads slow and writes no faster.
    pub(super) fn weigh_link_delay(&self, key: ServerKey, mut details: StatusDetails) -> StatusDetails {
        let own = self.get(key).and_then(Server::distance).unwrap_or_default();
        let is_better = |other: &Server| {
            let is_sound =
                other.health == Health::Serving && other.details.is_some_and(|it| it.link_delay_ms == 0);
            is_sound
                && other
                    .distance()
                    .is_some_and(|distance| distance <= own + Millis::from(details.link_delay_ms) / 4)
        };
        details.is_degraded &= details.link_delay_ms == 0
            || self.iter().any(|(other_key, other)| other_key != key && is_better(other));
        details
    }

    /// The zone outranks the distance, so its servers are compared among themselves, and so are the others.
    pub(super) fn update_nearness(&mut self) {
        for is_in_zone in [true, false] {
            compare(self.servers.values_mut().filter(|server| server.is_in_zone == is_in_zone).collect());
        }
    }
}

/// Compares each server with the nearest one that sessions can use.
///
/// A server becomes remote if its best time is clearly longer than the other's typical one, which load on the proxy or on all
/// servers cannot cause. It becomes near again at three quarters of that limit or less, so that no distance is on the edge.
fn compare(mut servers: Vec<&mut Server>) {
    let are_all_degraded =
        servers.iter().all(|server| server.health != Health::Serving || server.is_degraded());
    let usable = |server: &Server| {
        let is_usable = server.health == Health::Serving && (are_all_degraded || !server.is_degraded());
        server.round_trips.estimate().filter(|_| is_usable)
    };
    let best = servers.iter().filter_map(|server| usable(server)).reduce(|one, other| Estimate {
        shortest: one.shortest.min(other.shortest),
        typical: one.typical.min(other.typical),
    });
    let Some(best) = best else { return };
    for server in &mut servers {
        let Some(own) = server.round_trips.estimate() else { continue };
        let is_remote = match server.nearness {
            Nearness::Remote => is_clearly_longer(own.shortest * 4 / 3, best.shortest),
            Nearness::Near | Nearness::Busy => {
                is_clearly_longer(own.shortest, best.typical.max(best.shortest))
            }
        };
        server.nearness = if is_remote { Nearness::Remote } else { Nearness::Near };
    }
    let remote = servers.iter().filter(|server| server.is_remote()).filter_map(|server| usable(server));
    let Some(alternative) = remote.map(|estimate| estimate.typical).min() else { return };
    for server in servers.into_iter().filter(|server| server.nearness == Nearness::Near) {
        if server.round_trips.estimate().is_some_and(|own| own.typical > alternative) {
            server.nearness = Nearness::Busy;
        }
    }
}
