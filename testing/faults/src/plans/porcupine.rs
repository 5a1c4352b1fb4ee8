//! Checks a history with Porcupine, through the Go program in `testing/faults/porcupine`.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use crate::server::file;
use crate::trees::{Tree, children};
use crate::workload::register::Request;
use crate::{Failure, Result};

/// Writes the history and the final registers below `root` to `dir`, and returns the violations.
pub fn check(
    program: &Path,
    history: &[Request],
    tree: &Tree,
    root: &str,
    dir: &Path,
) -> Result<Vec<String>> {
    let last: serde_json::Map<_, _> = children(tree, root)
        .map(|(key, data, stat)| {
            (key.to_owned(), serde_json::json!([data.parse().unwrap_or(u64::MAX), stat.version]))
        })
        .collect();
    let path = dir.join("history.json");
    file(&path, fs::write(&path, serde_json::json!({ "requests": history, "final": last }).to_string()))?;
    let output = file(program, Command::new(program).stdin(file(&path, File::open(&path))?).output())?;
    match serde_json::from_slice::<Vec<u64>>(&output.stdout) {
        Ok(keys) => {
            Ok(keys.iter().map(|key| format!("Porcupine: register {key} is not linearizable")).collect())
        }
        Err(_) => Err(Failure::Run(format!(
            "Porcupine gave no verdict: {}",
            String::from_utf8_lossy(&output.stderr)
        ))),
    }
}
