//! The load of an ensemble by tenant, top-level znode and client address (docs/reference/http-api.md, "Load").

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

/// The source of some load. The fields by which a list is not grouped are absent.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Origin {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// The top-level znode.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
}

/// Averages over the last seconds, and the current numbers of connections.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct Rates {
    /// Estimated time that the servers spend on the requests.
    pub cost_ms_per_s: f64,
    pub reads_per_s: f64,
    pub writes_per_s: f64,
    pub read_bytes_per_s: f64,
    pub write_bytes_per_s: f64,
    /// Waiting time for the fair share, summed over the connections.
    pub share_wait_ms_per_s: f64,
    /// The same for the tenant's write rate.
    pub limit_wait_ms_per_s: f64,
    pub refused_per_s: f64,
    pub connections: u32,
    /// Number of connections that wait for at least half of the time.
    pub slowed: u32,
}

impl Rates {
    /// Rounds the averages to three decimal places.
    pub fn rounded(self) -> Rates {
        self.combined(Rates::default(), |value, _| (value * 1e3).round() / 1e3)
    }

    fn combined(self, other: Rates, combine: fn(f64, f64) -> f64) -> Rates {
        Rates {
            cost_ms_per_s: combine(self.cost_ms_per_s, other.cost_ms_per_s),
            reads_per_s: combine(self.reads_per_s, other.reads_per_s),
            writes_per_s: combine(self.writes_per_s, other.writes_per_s),
            read_bytes_per_s: combine(self.read_bytes_per_s, other.read_bytes_per_s),
            write_bytes_per_s: combine(self.write_bytes_per_s, other.write_bytes_per_s),
            share_wait_ms_per_s: combine(self.share_wait_ms_per_s, other.share_wait_ms_per_s),
            limit_wait_ms_per_s: combine(self.limit_wait_ms_per_s, other.limit_wait_ms_per_s),
            refused_per_s: combine(self.refused_per_s, other.refused_per_s),
            connections: self.connections.saturating_add(other.connections),
            slowed: self.slowed.saturating_add(other.slowed),
        }
    }
}

impl AddAssign for Rates {
    fn add_assign(&mut self, more: Rates) {
        *self = self.combined(more, |one, other| one + other);
    }
}

/// A tenant's use of one resource.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub struct Usage {
    pub used: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
}

/// A tenant's weight, and its use and limits in the whole ensemble.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub struct Limits {
    pub weight: u32,
    pub sessions: Usage,
    pub watches: Usage,
    pub writes_per_s: Usage,
    pub znodes: Usage,
    pub bytes: Usage,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Row {
    #[serde(flatten)]
    pub origin: Origin,
    #[serde(flatten)]
    pub rates: Rates,
    /// Set only in the list of tenants.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limits: Option<Limits>,
}

/// The same load, grouped in four ways. Each list has its costliest row first.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Breakdown {
    /// Includes the load that is in no row.
    pub total: Rates,
    pub tenants: Vec<Row>,
    pub namespaces: Vec<Row>,
    pub addresses: Vec<Row>,
    /// By tenant, top-level znode and address together.
    pub clients: Vec<Row>,
}

impl Breakdown {
    /// Groups the load of clients. Lists are cut to `limit` rows after grouping, so many light clients can make a heavy row.
    pub fn of(clients: &[Row], limit: usize) -> Breakdown {
        let by = |key: fn(&Origin) -> Origin| {
            ranked(clients.iter().map(|row| (key(&row.origin), row.rates)), limit)
        };
        Breakdown {
            total: sum(clients.iter().map(|row| row.rates)),
            tenants: by(|it| Origin { tenant: it.tenant.clone(), ..Origin::default() }),
            namespaces: by(|it| Origin { namespace: it.namespace.clone(), ..Origin::default() }),
            addresses: by(|it| Origin { address: it.address, ..Origin::default() }),
            clients: by(Origin::clone),
        }
    }

    /// Adds up the load of several servers.
    pub fn merged(servers: &[Breakdown], limit: usize) -> Breakdown {
        let all = |list: fn(&Breakdown) -> &[Row]| {
            ranked(servers.iter().flat_map(list).map(|row| (row.origin.clone(), row.rates)), limit)
        };
        Breakdown {
            total: sum(servers.iter().map(|server| server.total)),
            tenants: all(|it| &it.tenants),
            namespaces: all(|it| &it.namespaces),
            addresses: all(|it| &it.addresses),
            clients: all(|it| &it.clients),
        }
    }
}

fn sum(all: impl Iterator<Item = Rates>) -> Rates {
    let mut sum = Rates::default();
    all.for_each(|rates| sum += rates);
    sum.rounded()
}

/// Adds up equal origins. Up to half of the rows go to those that are slowed or refused, which may cost very little.
fn ranked(all: impl Iterator<Item = (Origin, Rates)>, limit: usize) -> Vec<Row> {
    let mut sums: BTreeMap<Origin, Rates> = BTreeMap::new();
    all.for_each(|(origin, rates)| *sums.entry(origin).or_default() += rates);
    sums.remove(&Origin::default());
    let row = |(origin, rates): (Origin, Rates)| Row { origin, rates: rates.rounded(), limits: None };
    let mut rows: Vec<Row> = sums.into_iter().map(row).collect();
    let by_cost = |Row { rates: one, .. }: &Row, Row { rates: other, .. }: &Row| {
        other.cost_ms_per_s.total_cmp(&one.cost_ms_per_s).then(other.connections.cmp(&one.connections))
    };
    rows.sort_by(by_cost);
    if rows.len() > limit {
        rows[limit.div_ceil(2)..].sort_by_key(|row| row.rates.slowed == 0 && row.rates.refused_per_s <= 0.0);
        rows.truncate(limit);
        rows.sort_by(by_cost);
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(namespace: &str, host: u8, cost_ms_per_s: f64, slowed: u32) -> Row {
        let origin = Origin {
            tenant: None,
            namespace: Some(namespace.to_owned()),
            address: Some([10, 0, 0, host].into()),
        };
        Row {
            origin,
            rates: Rates { cost_ms_per_s, connections: 1, slowed, ..Rates::default() },
            limits: None,
        }
    }

    #[test]
    fn short_lists_keep_the_heaviest_groups_and_the_slowed() {
        let mut clients: Vec<Row> = (10..110).map(|host| client("/many", host, 1.0, 0)).collect();
        clients.extend([
            client("/one", 1, 30.0, 0),
            client("/two", 2, 20.0, 0),
            client("/slowed", 3, 0.5, 1),
        ]);
        clients.push(Row { origin: Origin::default(), ..client("", 0, 500.0, 0) });
        let server = Breakdown::of(&clients, 3);
        let received = serde_json::from_str(&serde_json::to_string(&server).unwrap()).unwrap();
        let all = Breakdown::merged(&[server, received], 3);
        let costs = |rows: &[Row]| rows.iter().map(|row| row.rates.cost_ms_per_s).collect::<Vec<_>>();
        assert_eq!(costs(&all.namespaces), [200.0, 60.0, 1.0]);
        assert_eq!(costs(&all.addresses), [60.0, 40.0, 1.0]);
        assert_eq!((all.total.cost_ms_per_s, all.total.connections, all.tenants.len()), (1_301.0, 208, 0));
    }
}
