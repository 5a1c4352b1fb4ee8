//! Groups lost sessions into events by time and cause, and finds the network that most of their clients share.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};

use crate::cause::Cause;

/// Maximum gap between two losses of the same event, in milliseconds.
pub(crate) const MAX_GAP_MS: i64 = 30_000;
/// Maximum duration of an event. Longer runs of losses are split.
pub(crate) const MAX_DURATION_MS: i64 = 600_000;
/// Minimum number of losses in an event.
pub(crate) const MIN_SESSIONS: usize = 5;
/// Percentage of the clients that a network must contain to be reported.
const NETWORK_PERCENT: u64 = 90;
/// Number of session ids listed as examples.
pub(crate) const EXAMPLES: usize = 5;
/// An event is over after this long without a loss.
const QUIET_MS: i64 = 60_000;
/// Prefix lengths to try, smallest network first.
const V4_BITS: [u32; NETWORK_SIZES] = [32, 24, 16, 8];
const V6_BITS: [u32; NETWORK_SIZES] = [128, 64, 48, 32];
pub(crate) const NETWORK_SIZES: usize = 4;

/// A session that ended without being closed by its client.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Loss {
    pub session: String,
    pub at_ms: i64,
    pub cause: Cause,
    /// The server that last owned the session.
    pub server: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
    pub ephemerals: u32,
    /// Whether the client has reconnected since.
    pub has_returned: bool,
}

/// A group of sessions lost at about the same time for the same cause.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct MassLoss {
    pub from_ms: i64,
    pub until_ms: i64,
    pub sessions: usize,
    pub cause: Cause,
    /// The network that contains nearly all of the clients, such as `10.1.7.0/24`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network: Option<String>,
    pub servers: Vec<i64>,
    pub ephemerals: u64,
    /// Number of clients that have reconnected since.
    pub returned: usize,
    /// Human-readable description, one sentence.
    pub summary: String,
    /// Whether a minute has passed since the last loss.
    pub is_over: bool,
    pub examples: Vec<String>,
}

/// Groups `losses` into events, newest first.
pub fn mass_losses(losses: &[Loss], now_ms: i64) -> Vec<MassLoss> {
    let mut by_cause: BTreeMap<Cause, Vec<&Loss>> = BTreeMap::new();
    losses.iter().for_each(|loss| by_cause.entry(loss.cause).or_default().push(loss));
    let mut found = Vec::new();
    for mut all in by_cause.into_values() {
        all.sort_by_key(|loss| loss.at_ms);
        let mut begin = 0;
        for end in 1..=all.len() {
            let continues = all.get(end).is_some_and(|next| {
                next.at_ms - all[end - 1].at_ms <= MAX_GAP_MS
                    && next.at_ms - all[begin].at_ms <= MAX_DURATION_MS
            });
            if !continues {
                if end - begin >= MIN_SESSIONS {
                    found.push(MassLoss::of(&all[begin..end], now_ms));
                }
                begin = end;
            }
        }
    }
    found.sort_by_key(|mass| std::cmp::Reverse((mass.until_ms, mass.sessions)));
    found
}

impl MassLoss {
    /// Builds an event from losses that have the same cause and are sorted by time.
    fn of(losses: &[&Loss], now_ms: i64) -> MassLoss {
        let (first, last) = (losses[0], losses[losses.len() - 1]);
        let mut servers: Vec<i64> = losses.iter().map(|loss| loss.server).collect();
        servers.sort_unstable();
        servers.dedup();
        let network = network(losses);
        let origin = network.as_ref().map(|network| format!(" from {network}")).unwrap_or_default();
        let summary =
            format!("{} sessions{origin} were lost: {}.", losses.len(), first.cause.clause(&servers));
        MassLoss {
            from_ms: first.at_ms,
            until_ms: last.at_ms,
            sessions: losses.len(),
            cause: first.cause,
            network,
            ephemerals: losses.iter().map(|loss| u64::from(loss.ephemerals)).sum(),
            returned: losses.iter().filter(|loss| loss.has_returned).count(),
            summary,
            is_over: now_ms - last.at_ms > QUIET_MS,
            examples: losses.iter().take(EXAMPLES).map(|loss| loss.session.clone()).collect(),
            servers,
        }
    }
}

/// Returns the smallest network that contains nearly all of the clients.
fn network(losses: &[&Loss]) -> Option<String> {
    let addresses: Vec<IpAddr> =
        losses.iter().filter_map(|loss| loss.address).map(|address| address.to_canonical()).collect();
    (0..NETWORK_SIZES).find_map(|size| {
        let mut counts: BTreeMap<(IpAddr, u32), usize> = BTreeMap::new();
        addresses.iter().for_each(|address| *counts.entry(network_prefix(*address, size)).or_default() += 1);
        let (&network, &most) = counts.iter().max_by_key(|(_, count)| **count)?;
        network_name(network, most, losses.len())
    })
}

/// Names a network if its `count` clients are nearly `all`.
pub(crate) fn network_name((address, bits): (IpAddr, u32), count: usize, all: usize) -> Option<String> {
    (count as u64 * 100 >= all as u64 * NETWORK_PERCENT).then(|| match bits {
        32 if address.is_ipv4() => address.to_string(),
        128 => address.to_string(),
        _ => format!("{address}/{bits}"),
    })
}

pub(crate) fn network_prefix(address: IpAddr, size: usize) -> (IpAddr, u32) {
    match address {
        IpAddr::V4(v4) => {
            let bits = V4_BITS[size];
            (Ipv4Addr::from_bits(v4.to_bits() & (u32::MAX << (32 - bits))).into(), bits)
        }
        IpAddr::V6(v6) => {
            let bits = V6_BITS[size];
            (Ipv6Addr::from_bits(v6.to_bits() & (u128::MAX << (128 - bits))).into(), bits)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn loss(number: i64, at_ms: i64, address: &str, cause: Cause) -> Loss {
        Loss {
            session: format!("{number:#x}"),
            at_ms,
            cause,
            server: 1 + number % 2,
            address: address.parse().ok(),
            ephemerals: 1,
            has_returned: number == 0,
        }
    }

    #[test]
    fn a_rack_outage_is_one_event() {
        let silent =
            |n: i64| loss(n, 1_000_000 + n * 10, &format!("10.1.7.{}", n % 250), Cause::ClientSilent);
        let mut losses: Vec<Loss> = (0..400).map(silent).collect();
        // Unrelated losses, at other times or with other causes.
        losses.push(loss(900, 1_001_000, "10.9.9.9", Cause::ClientSilent));
        losses.extend((0..4).map(|n| loss(n, 1_000_000 + n, "10.1.7.1", Cause::ClientGone)));
        losses.extend((0..20).map(|n| loss(n, 2_000_000 + n * 40_000, "10.1.7.1", Cause::ClientSilent)));
        losses.extend((0..5).map(|n| loss(2 * n, 9_000_000, "", Cause::ServerStopped)));
        losses.reverse();
        let found = mass_losses(&losses, 9_030_000);
        assert_eq!(found.len(), 2, "{found:?}");
        let rack = &found[1];
        assert_eq!((rack.sessions, rack.network.as_deref(), rack.returned), (401, Some("10.1.7.0/24"), 1));
        assert_eq!((rack.from_ms, rack.until_ms, rack.is_over), (1_000_000, 1_003_990, true));
        assert_eq!(
            rack.summary,
            "401 sessions from 10.1.7.0/24 were lost: heartbeats stopped (client pause or network fault)."
        );
        assert_eq!((found[0].network.as_deref(), found[0].is_over), (None, false));
        assert_eq!(
            found[0].summary,
            "5 sessions were lost: server 1 stopped, and their clients did not fail over in time."
        );
    }

    #[test]
    fn the_smallest_network_is_named() {
        let of = |addresses: &[&str]| {
            let losses: Vec<Loss> =
                addresses.iter().map(|address| loss(1, 0, address, Cause::Unknown)).collect();
            network(&losses.iter().collect::<Vec<_>>())
        };
        assert_eq!(of(&["10.0.0.1", "10.0.0.1"]).as_deref(), Some("10.0.0.1"));
        assert_eq!(of(&["10.0.0.1", "10.0.9.1"]).as_deref(), Some("10.0.0.0/16"));
        assert_eq!(of(&["10.0.0.1", "192.168.9.1"]), None);
        assert_eq!(of(&["2001:db8::1", "2001:db8::2"]).as_deref(), Some("2001:db8::/64"));
        assert_eq!(of(&["", ""]), None);
    }

    #[test]
    fn a_long_run_of_losses_is_split() {
        let losses: Vec<Loss> =
            (0..400).map(|n| loss(n, n * 10_000, "10.0.0.1", Cause::ClientGone)).collect();
        assert_eq!(mass_losses(&losses, 0).len(), 7);
    }
}
