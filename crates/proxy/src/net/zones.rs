//! The log and the metric of the servers' zones.

use std::collections::BTreeMap;

use super::event_loop::Context;
use crate::machine::ZoneSearch;

#[derive(Default)]
pub(super) struct ZoneReport {
    logged: Option<ZoneSearch>,
    /// The series of the metric.
    connections: BTreeMap<String, usize>,
}

impl ZoneReport {
    /// Logs whether the proxy's zone has servers, if that or the known zones have changed.
    pub(super) fn log(&mut self, cx: &Context) {
        let Some(search) = cx.servers.search_zone().filter(|search| self.logged.as_ref() != Some(search))
        else {
            return;
        };
        let zone = cx.settings.zone.as_deref();
        match &search {
            ZoneSearch::Found => tracing::info!(zone, "the servers of this zone are preferred"),
            ZoneSearch::Missing(known) => tracing::warn!(
                zone,
                known_zones = ?Vec::from_iter(known),
                "no server that has answered is in the proxy's zone, so the nearest ones are used; remedy: correct --zone, or \
                 check that the zone's servers are reachable, run Ostler 0.7 or later, and set ostler.availabilityZone"
            ),
        }
        self.logged = Some(search);
    }

    pub(super) fn count(&mut self, cx: &Context) {
        let (metric, mut connections) = (&cx.metrics.zone_connections, BTreeMap::new());
        for (zone, server) in cx.servers.zoned() {
            *connections.entry(zone.to_owned()).or_default() += server.clients;
        }
        for zone in self.connections.keys().filter(|&zone| !connections.contains_key(zone)) {
            metric.remove_label_values(&[zone]).expect("the last count has set the series");
        }
        for (zone, &count) in &connections {
            metric.with_label_values(&[zone]).set(count as i64);
        }
        self.connections = connections;
    }
}
