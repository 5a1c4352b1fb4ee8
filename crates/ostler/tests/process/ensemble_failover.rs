//! Servers killed, paused and restarted under load, checked by `ostler bench failover`. For longer runs see
//! docs/internals/testing.md.

use std::collections::BTreeMap;
use std::fs;

use crate::dev_process::Dev;
use crate::ensemble::FAST_ELECTIONS;
use crate::server::wait_for;

/// Documented in docs/reference/settings.md.
const VERSIONS: &str = "ostler.test.peerVersions";

/// Makes the servers, from their next start, act as a release that supports these peer protocol versions.
fn release(dev: &Dev, versions: &str) {
    (1..=3).for_each(|id| dev.set(id, VERSIONS, versions));
}

/// Returns the protocol version of the latest link between each pair of servers.
fn versions(dev: &Dev) -> BTreeMap<(u8, u8), u16> {
    let mut versions = BTreeMap::new();
    for id in 1..=3 {
        for line in fs::read_to_string(dev.file(id, "server.log")).unwrap().lines() {
            let Some((_, fields)) = line.split_once("peer connection established") else { continue };
            let field = |name: &str| {
                fields.split_whitespace().find_map(|field| field.strip_prefix(name)?.parse::<u16>().ok())
            };
            versions.insert((id, field("server=").unwrap() as u8), field("version=").unwrap());
        }
    }
    versions
}

/// Waits until all links use `version`.
#[track_caller]
fn wait_for_version(dev: &Dev, version: u16) {
    let pairs = [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)];
    let everywhere = BTreeMap::from(pairs.map(|pair| (pair, version)));
    wait_for(&format!("version {version} on all links"), || match versions(dev) {
        versions if versions == everywhere => Ok(()),
        versions => Err((versions, dev.output())),
    });
}

#[test]
fn clients_of_other_servers_do_not_notice_that_the_leader_is_killed() {
    Dev::three_servers(&["snapCount=500", "preAllocSize=64"]).assert_unnoticed("kill-leader", "3");
}

#[test]
fn clients_of_other_servers_do_not_notice_a_rolling_restart() {
    Dev::three_servers(&[]).assert_unnoticed("restart-each", "1");
}

#[test]
fn an_upgrade_server_by_server_goes_unnoticed() {
    let dev = Dev::three_servers(&[&format!("{VERSIONS}=12..12")]);
    wait_for_version(&dev, 12);
    // Upgrade to a release that supports both versions, then to one that supports only the new version.
    for versions in ["12..13", "13..13"] {
        release(&dev, versions);
        dev.assert_unnoticed("restart-each", "1");
        wait_for_version(&dev, 13);
    }
}

#[test]
fn a_leader_that_is_paused_for_longer_than_the_session_timeout_breaks_no_promise() {
    let dev = Dev::three_servers(&[FAST_ELECTIONS, "tickTime=500"]);
    dev.failover(&[
        "--action",
        "stop-leader",
        "--rounds",
        "1",
        "--stop",
        "5",
        "--session-timeout-ms",
        "4000",
    ]);
}

#[test]
fn all_servers_killed_at_once_recover_all_data() {
    let dev = Dev::three_servers(&[FAST_ELECTIONS, "snapCount=500", "preAllocSize=64"]);
    dev.failover(&["--action", "kill-all", "--rounds", "2"]);
}
