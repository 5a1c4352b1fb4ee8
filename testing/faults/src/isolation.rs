//! Private network and mount namespaces for a run. Only this process and the servers use them, so the kernel removes
//! them when the last process exits, for any reason.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

use crate::{Failure, Result};

/// Arguments for `unshare`: for root, and for other users where user namespaces are allowed.
const UNSHARE_ARGUMENTS: [&[&str]; 2] = [&["--mount", "--net"], &["--map-root-user", "--mount", "--net"]];
/// A command that must work inside the namespaces.
const PROBE: &str = "mount -t tmpfs none /run && mkdir /run/netns && ip netns add probe";

/// Re-executes this program in its own namespaces. Returns only on failure.
pub fn enter() -> Failure {
    let mut reasons = Vec::new();
    for way in UNSHARE_ARGUMENTS {
        match Command::new("unshare").args(way).args(["sh", "-c", PROBE]).output() {
            Ok(output) if output.status.success() => {
                let program = match std::env::current_exe() {
                    Ok(program) => program,
                    Err(error) => return Failure::Run(format!("failed to locate this program: {error}")),
                };
                let mut command = Command::new("unshare");
                command.args(way).arg(program).args(std::env::args_os().skip(1)).arg("--inside");
                return Failure::Run(format!("cannot run unshare: {}", command.exec()));
            }
            Ok(output) => reasons.push(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
            Err(error) => reasons.push(format!("unshare: {error}")),
        }
    }
    Failure::NoNamespaces(reasons.join("; "))
}

/// Creates the directory for the servers' named namespaces. Call inside the new namespaces.
pub fn prepare() -> Result<()> {
    run("mount", &["-t", "tmpfs", "none", "/run"])?;
    std::fs::create_dir_all("/run/netns").map_err(|error| Failure::Run(format!("/run/netns: {error}")))
}

/// Runs a program and requires it to succeed.
pub fn run(program: &str, arguments: &[&str]) -> Result<()> {
    let output = Command::new(program).args(arguments).output();
    let output: io::Result<_> = output;
    match output {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(Failure::Run(format!(
            "{program} {}: {}",
            arguments.join(" "),
            String::from_utf8_lossy(&output.stderr).trim()
        ))),
        Err(error) => Err(Failure::Run(format!("{program}: {error}"))),
    }
}
