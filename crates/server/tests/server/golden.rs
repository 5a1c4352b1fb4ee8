//! Replays every exchange recorded from Apache ZooKeeper (testing/testkit/golden) byte for byte: against a standalone
//! server, and against a follower and the leader of an ensemble.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Instant;

use ostler_server::Server;
use ostler_server::config::{self, Overrides};
use ostler_testkit::golden::{self, Scenario, Side};
use ostler_testkit::ports::Ports;
use ostler_testkit::settings::STEADY;
use ostler_testkit::wait::{WAIT_TIMEOUT, wait_for};
use ostler_testkit::words::four_letter_word;

/// Returns a scenario's settings as a zoo.cfg for an empty directory.
fn zoo_cfg(scenario: &Scenario, data_dir: &Path) -> String {
    let mut text = format!(
        "dataDir={}\nadmin.enableServer=false\nclientPort=0\nclientPortAddress=127.0.0.1\nmaxClientCnxns=0\npreAllocSize=64\ntickTime=2000\n",
        data_dir.display()
    );
    for setting in &scenario.settings {
        // ZooKeeper's JVM properties are ordinary settings here.
        let key = setting.key.strip_prefix("zookeeper.").unwrap_or(&setting.key);
        text += &format!("{key}={}\n", setting.value);
    }
    text
}

fn play(file: &Path) -> Result<usize, String> {
    let text = std::fs::read_to_string(file).map_err(|error| error.to_string())?;
    let scenario = Scenario::parse(&text).map_err(|error| format!("{error:?}"))?;
    let data_dir = tempfile::tempdir().map_err(|error| error.to_string())?;
    let loaded =
        config::parse("zoo.cfg", zoo_cfg(&scenario, data_dir.path()).as_bytes(), &Overrides::default())
            .map_err(|error| error.to_string())?;
    let server = Server::start(loaded.config).map_err(|error| error.to_string())?;
    let played = golden::replay_as(Side::Ostler, server.address(), &text);
    server.stop();
    played.map(|report| report.frames_compared).map_err(|failure| failure.to_string())
}

fn recorded() -> Vec<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testing/testkit/golden");
    let mut files: Vec<PathBuf> = std::fs::read_dir(directory)
        .expect("the golden exchanges are in the repository")
        .map(|entry| entry.expect("a readable directory").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "txt"))
        .collect();
    files.sort();
    assert!(files.len() > 40, "only {} golden exchanges found", files.len());
    files
}

#[test]
fn ostler_answers_as_recorded() {
    let files = recorded();
    let mut failures = Vec::new();
    let mut frames = 0;
    for file in &files {
        match play(file) {
            Ok(compared) => frames += compared,
            Err(failure) => failures.push(format!("{}: {failure}", file.display())),
        }
    }
    assert!(failures.is_empty(), "{} differ:\n{}", failures.len(), failures.join("\n"));
    assert!(frames > 500, "only {frames} frames compared");
}

/// Three in-process servers and their directories.
struct Ensemble {
    servers: Vec<Server>,
    _data: Vec<tempfile::TempDir>,
    _ports: Ports,
}

impl Ensemble {
    fn start(scenario: &Scenario) -> Result<Ensemble, String> {
        let data: Vec<_> = (0..3)
            .map(|_| tempfile::tempdir())
            .collect::<Result<_, _>>()
            .map_err(|error| error.to_string())?;
        let ports = Ports::reserve(6).map_err(|error| error.to_string())?;
        let members: String = (0..3)
            .map(|index| format!("server.{}=127.0.0.1:{}:{}\n", index + 1, ports[index], ports[3 + index]))
            .collect();
        let starts: Vec<_> = data
            .iter()
            .enumerate()
            .map(|(index, directory)| {
                std::fs::write(directory.path().join("myid"), format!("{}\n", index + 1))
                    .map_err(|error| error.to_string())?;
                let text = zoo_cfg(scenario, directory.path())
                    + "initLimit=10\nsyncLimit=5\n4lw.commands.whitelist=mntr\n"
                    + STEADY
                    + &members;
                let loaded = config::parse("zoo.cfg", text.as_bytes(), &Overrides::default())
                    .map_err(|error| error.to_string())?;
                // Each start returns once all servers have connected.
                Ok(std::thread::spawn(move || Server::start(loaded.config)))
            })
            .collect::<Result<_, String>>()?;
        let servers: Vec<Server> = starts
            .into_iter()
            .map(|start| start.join().expect("a start does not panic").map_err(|error| error.to_string()))
            .collect::<Result<_, _>>()?;
        for server in &servers {
            let started = Instant::now();
            if !server.wait_until_serving(|| started.elapsed() > WAIT_TIMEOUT) {
                return Err("the ensemble does not serve".into());
            }
        }
        Ok(Ensemble { servers, _data: data, _ports: ports })
    }

    /// The address of the leader, or of a follower.
    fn address(&self, role: &str) -> SocketAddr {
        let has_role = |address: &SocketAddr| {
            four_letter_word(*address, "srvr").unwrap().contains(&format!("Mode: {role}\n"))
        };
        wait_for(&format!("a {role}"), || self.servers.iter().map(Server::address).find(has_role))
    }

    fn stop(self) {
        self.servers.into_iter().for_each(Server::stop);
    }
}

/// Expected differences in an ensemble, in ZooKeeper as in Ostler: `/zookeeper/config` has a transaction, members and
/// version -1, and a reconfig depends on permissions.
const OF_ONE_SERVER: [&str; 3] = ["builtin-tree", "reconfig-standalone", "super"];

/// Plays each scenario to one server of an ensemble. The next scenario with the same settings reuses the ensemble, unless a session
/// remains, whose expiry would take a zxid.
fn an_ensemble_answers_as_recorded(role: &str) {
    let mut idle: BTreeMap<String, Ensemble> = BTreeMap::new();
    let (mut failures, mut frames, mut unlike) = (Vec::new(), 0, Vec::new());
    for file in recorded() {
        let name = file.file_stem().and_then(|name| name.to_str()).expect("a name").to_owned();
        let text = std::fs::read_to_string(&file).expect("a readable file");
        let scenario = Scenario::parse(&text).expect("a scenario");
        let key = if scenario.fresh_server { name.clone() } else { format!("{:?}", scenario.settings) };
        let ensemble = idle.remove(&key).unwrap_or_else(|| Ensemble::start(&scenario).expect("an ensemble"));
        let address = ensemble.address(role);
        let played = golden::replay_as(Side::Ostler, address, &text);
        match played {
            Ok(report) => frames += report.frames_compared,
            Err(_) if OF_ONE_SERVER.contains(&name.as_str()) => unlike.push(name),
            Err(failure) => failures.push(format!("{name}: {failure}")),
        }
        if four_letter_word(address, "mntr").unwrap().contains("zk_global_sessions\t0\n") {
            idle.insert(key, ensemble);
        } else {
            ensemble.stop();
        }
    }
    idle.into_values().for_each(Ensemble::stop);
    assert!(failures.is_empty(), "{} differ on a {role}:\n{}", failures.len(), failures.join("\n"));
    assert_eq!(unlike, OF_ONE_SERVER, "these differ in any ensemble");
    assert!(frames > 500, "only {frames} frames compared");
}

#[test]
fn a_follower_answers_as_recorded() {
    an_ensemble_answers_as_recorded("follower");
}

#[test]
fn a_leader_answers_as_recorded() {
    an_ensemble_answers_as_recorded("leader");
}
