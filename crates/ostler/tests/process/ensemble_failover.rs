//! Servers killed, paused and restarted under load, checked by `ostler bench failover`. For longer runs see
//! docs/internals/testing.md.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::server::{command, run, text, wait_for};

/// A running `ostler dev --json`, which restarts servers that exit. Its output goes to a file, and its servers exit
/// with it.
pub struct Dev {
    child: Child,
    news: PathBuf,
    servers: PathBuf,
}

impl Dev {
    pub fn start(dir: &Path, settings: &[&str]) -> Dev {
        let news = dir.join("news");
        let servers = dir.join("ensemble");
        let mut dev = command();
        dev.args(["dev", "--json", "--servers", "3", "--dir"]).arg(&servers);
        for setting in settings {
            dev.args(["--set", setting]);
        }
        let child = dev.stdout(File::create(&news).unwrap()).stderr(Stdio::null()).spawn().unwrap();
        wait_for("the ensemble", || std::fs::read_to_string(&news).unwrap().contains('\n'));
        Dev { child, news, servers }
    }

    pub fn file(&self, id: u8, name: &str) -> PathBuf {
        self.servers.join(format!("server-{id}/{name}"))
    }

    /// Adds a setting that takes effect at the server's next start.
    pub fn set(&self, id: u8, name: &str, value: &str) {
        let file = self.file(id, "zoo.cfg");
        let read = || fs::read_to_string(&file).unwrap();
        // Until then, the server may overwrite the file with the content it read earlier.
        wait_for("the members in a file of their own", || read().contains("dynamicConfigFile="));
        let (text, key) = (read(), format!("{name}="));
        let lines: Vec<&str> = text.lines().filter(|line| !line.starts_with(&key)).collect();
        fs::write(&file, format!("{}\n{key}{value}\n", lines.join("\n"))).unwrap();
    }

    /// Makes the servers, from their next start, act as a release that supports these peer protocol versions.
    fn release(&self, versions: &str) {
        (1..=3).for_each(|id| self.set(id, VERSIONS, versions));
    }

    /// Returns the protocol version of the latest link between each pair of servers.
    fn versions(&self) -> BTreeMap<(u8, u8), u16> {
        let mut versions = BTreeMap::new();
        for id in 1..=3 {
            for line in fs::read_to_string(self.file(id, "server.log")).unwrap().lines() {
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
    fn wait_for_version(&self, version: u16) {
        let pairs = [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)];
        let everywhere = BTreeMap::from(pairs.map(|pair| (pair, version)));
        wait_for(&format!("version {version} on all links"), || match self.versions() {
            versions if versions == everywhere => Ok(()),
            versions => Err((versions, fs::read_to_string(&self.news))),
        });
    }

    /// Runs the benchmark, asserts that no guarantee was violated, and returns its totals.
    #[track_caller]
    pub fn failover(&self, arguments: &[&str]) -> Value {
        let news = self.news.to_str().unwrap();
        let fixed = ["bench", "failover", "--json", "--interval-ms", "10", "--dev-json", news];
        let output = run(&[&fixed, arguments].concat());
        let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        assert_eq!(output.status.code(), Some(0), "{}{report:#}", text(&output.stderr));
        let total = &report["total"];
        for promise in ["sessions_lost", "missing", "repeated", "out_of_order", "ephemerals_lost"] {
            assert_eq!(total[promise], 0, "{promise}: {total:#}");
        }
        assert_eq!(total["servers_that_differ"], 0, "{total:#}");
        assert!(total["acknowledged"].as_u64().unwrap() > 0);
        total.clone()
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        // Fails if the process has already exited.
        let _ = kill_process(Pid::from_child(&self.child), Signal::TERM);
        let _ = self.child.wait();
    }
}

/// Documented in docs/reference/settings.md.
const VERSIONS: &str = "ostler.test.peerVersions";

/// Long enough that a busy machine holds an election before connections must close.
pub const SLOW_TICK: &str = "ostler.tickMs=100";

#[track_caller]
pub fn assert_clients_unaffected(total: &Value) {
    assert_eq!((&total["failed_operations"], &total["disconnects"]), (&0.into(), &0.into()), "{total:#}");
}

#[test]
fn clients_of_other_servers_do_not_notice_that_the_leader_is_killed() {
    let dir = tempfile::tempdir().unwrap();
    let dev = Dev::start(dir.path(), &[SLOW_TICK, "snapCount=500", "preAllocSize=64"]);
    assert_clients_unaffected(&dev.failover(&[
        "--action",
        "kill-leader",
        "--rounds",
        "3",
        "--session-timeout-ms",
        "30000",
    ]));
}

#[test]
fn clients_of_other_servers_do_not_notice_a_rolling_restart() {
    let dir = tempfile::tempdir().unwrap();
    let dev = Dev::start(dir.path(), &[SLOW_TICK]);
    assert_clients_unaffected(&dev.failover(&[
        "--action",
        "restart-each",
        "--rounds",
        "1",
        "--session-timeout-ms",
        "30000",
    ]));
}

#[test]
fn an_upgrade_server_by_server_goes_unnoticed() {
    let dir = tempfile::tempdir().unwrap();
    let dev = Dev::start(dir.path(), &[SLOW_TICK, &format!("{VERSIONS}=1..1")]);
    dev.wait_for_version(1);
    let restart_each = ["--action", "restart-each", "--rounds", "1", "--session-timeout-ms", "30000"];
    // Upgrade to a release that supports both versions, then to one that supports only the new version.
    for versions in ["1..2", "2..2"] {
        dev.release(versions);
        assert_clients_unaffected(&dev.failover(&restart_each));
        dev.wait_for_version(2);
    }
}

#[test]
fn servers_of_the_first_release_are_upgraded_and_then_authenticate() {
    let dir = tempfile::tempdir().unwrap();
    let dev = Dev::start(dir.path(), &[SLOW_TICK, &format!("{VERSIONS}=1..3")]);
    dev.wait_for_version(3);
    let secrets = || (1..=3).filter(|&id| dev.file(id, "data/ostler/quorum-secret").exists()).count();
    assert_eq!(secrets(), 0);
    dev.release("1..4");
    assert_clients_unaffected(&dev.failover(&[
        "--action",
        "restart-each",
        "--rounds",
        "1",
        "--session-timeout-ms",
        "30000",
    ]));
    wait_for("the secret of all", || secrets() == 3);
    dev.wait_for_version(4);
    // Links that predate the secret are re-established, also without affecting clients.
    assert_clients_unaffected(&dev.failover(&[
        "--action",
        "restart-each",
        "--rounds",
        "1",
        "--session-timeout-ms",
        "30000",
    ]));
}

#[test]
fn a_leader_that_is_paused_for_longer_than_the_session_timeout_breaks_no_promise() {
    let dir = tempfile::tempdir().unwrap();
    let dev = Dev::start(dir.path(), &["tickTime=500"]);
    let arguments =
        ["--action", "stop-leader", "--rounds", "1", "--stop", "5", "--session-timeout-ms", "4000"];
    dev.failover(&arguments);
}

#[test]
fn all_servers_killed_at_once_recover_all_data() {
    let dir = tempfile::tempdir().unwrap();
    let dev = Dev::start(dir.path(), &["snapCount=500", "preAllocSize=64"]);
    dev.failover(&["--action", "kill-all", "--rounds", "2"]);
}
