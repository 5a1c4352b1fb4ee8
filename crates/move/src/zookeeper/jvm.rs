//! Finds ZooKeeper's JVM in `/proc`. The guard stores the result, because the agent may be in another container.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, getpgid};
use serde::{Deserialize, Serialize};

use crate::error::Result;
use crate::layout::{Layout, Lock, remove_file};

const FILE: &str = "jvm.json";
/// Environment variables from which a JVM takes options.
const OPTION_VARIABLES: [&str; 3] = ["JAVA_TOOL_OPTIONS=", "JDK_JAVA_OPTIONS=", "_JAVA_OPTIONS="];

#[derive(Serialize, Deserialize)]
pub struct Jvm {
    /// The system properties that were set with `-D`.
    pub properties: BTreeMap<String, String>,
}

impl Jvm {
    pub fn in_group(group: Pid) -> Option<Jvm> {
        search(|pid, _| getpgid(Some(pid)) == Ok(group))
    }

    /// Returns the guard's JVM, or else a visible one that was started with `config_file`.
    pub fn find(layout: &Layout, config_file: &Path) -> Option<Jvm> {
        let stored = layout.read(FILE).ok().flatten().filter(|_| layout.is_held(Lock::Guard) == Ok(true));
        stored.and_then(|bytes| serde_json::from_slice(&bytes).ok()).or_else(|| {
            let wanted = config_file.canonicalize().ok()?;
            search(|pid, last| entry(pid, "cwd").join(last).canonicalize().is_ok_and(|file| file == wanted))
        })
    }

    pub fn store(&self, layout: &Layout) -> Result<()> {
        layout.write(FILE, &serde_json::to_vec(self)?)
    }

    pub fn forget(layout: &Layout) -> Result<()> {
        remove_file(&layout.directory().join(FILE))
    }
}

/// Finds a ZooKeeper server by its process id and its last argument. Skips one whose options are not all visible.
fn search(is_wanted: impl Fn(Pid, &str) -> bool) -> Option<Jvm> {
    fs::read_dir("/proc").ok()?.flatten().find_map(|process| {
        let pid = Pid::from_raw(process.file_name().to_str()?.parse().ok()?)?;
        let arguments = strings(pid, "cmdline");
        // Start scripts also have the main class among their arguments.
        let is_server = arguments.first()?.ends_with("java")
            && arguments.iter().any(|word| word.starts_with("org.apache.zookeeper.server."));
        let has_file =
            arguments.iter().any(|word| word.starts_with('@') || word.starts_with("-XX:VMOptionsFile="));
        (is_server && !has_file && is_wanted(pid, arguments.last()?)).then(|| describe(pid, &arguments))
    })
}

fn describe(pid: Pid, arguments: &[String]) -> Jvm {
    let environment = strings(pid, "environ");
    let options = environment
        .iter()
        .filter_map(|pair| OPTION_VARIABLES.iter().find_map(|name| pair.strip_prefix(name)));
    let words = options.flat_map(str::split_whitespace).chain(arguments.iter().map(String::as_str));
    let properties = words.filter_map(|word| word.strip_prefix("-D")?.split_once('='));
    Jvm { properties: properties.map(|(name, value)| (name.to_owned(), value.to_owned())).collect() }
}

fn strings(pid: Pid, name: &str) -> Vec<String> {
    let bytes = fs::read(entry(pid, name)).unwrap_or_default();
    String::from_utf8_lossy(&bytes).split_terminator('\0').map(str::to_owned).collect()
}

fn entry(pid: Pid, name: &str) -> PathBuf {
    format!("/proc/{}/{name}", pid.as_raw_nonzero()).into()
}
