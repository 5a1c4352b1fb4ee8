//! Removes and re-adds servers under load, using the operator's commands.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Instant;

use crate::ensemble::{Ensemble, RECOVERY_TIMEOUT};
use crate::server::POLL_INTERVAL;
use crate::{Failure, Result};

/// Credentials of the user who may change the membership, in the format of `--auth-file`.
const SUPER_USER: &str = "super:secret\n";
/// See [`SUPER_USER`].
pub const SETTINGS: &str = "reconfigEnabled=true\n\
                            DigestAuthenticationProvider.superDigest=super:lK75jTNcA+U9vtVEw5vB51mj/w4=\n";

/// Removes the server at index `at`. It keeps running but serves no clients.
pub fn remove(ensemble: &Ensemble, at: usize) -> Result<()> {
    let id = ensemble.servers[at].id;
    change(ensemble, at, &["--remove", &id.to_string()], false)
}

/// Adds the server again, with its existing data.
pub fn add(ensemble: &Ensemble, at: usize) -> Result<()> {
    let server = &ensemble.servers[at];
    change(ensemble, at, &["--add", &format!("{}={}", server.id, ensemble.place(at))], true)
}

/// Requests a change through another server and retries until it takes effect. Other faults are healed, but some
/// servers may not have recovered yet, and a lost connection leaves the outcome unknown.
///
/// # Errors
/// [`Failure::Broken`] if it cannot be made.
fn change(ensemble: &Ensemble, at: usize, arguments: &[&str], is_to_be: bool) -> Result<()> {
    let auth = ensemble.file_of("super-user");
    std::fs::write(&auth, SUPER_USER)
        .map_err(|error| Failure::Run(format!("{}: {error}", auth.display())))?;
    let id = ensemble.servers[at].id;
    let others: Vec<usize> = (0..ensemble.servers.len()).filter(|&other| other != at).collect();
    let started = Instant::now();
    for attempt in 0.. {
        let through = &ensemble.servers[others[attempt % others.len()]];
        let server = through.address.to_string();
        let mut command = through.command();
        command.args(["reconfig", "--json", "--server", &server, "--auth-file"]).arg(&auth).args(arguments);
        let answer = match run(&mut command)? {
            Ok(members) => members,
            Err(refused) => {
                let mut look = through.command();
                look.args(["config", "--json", "--server", &server]);
                match run(&mut look)? {
                    Ok(members) if members.contains(&id) == is_to_be => members,
                    _ if started.elapsed() > RECOVERY_TIMEOUT => {
                        return Err(Failure::Broken(format!(
                            "no fault is active, but after {RECOVERY_TIMEOUT:?} reconfig {} is refused: {refused}",
                            arguments.join(" ")
                        )));
                    }
                    _ => {
                        std::thread::sleep(POLL_INTERVAL);
                        continue;
                    }
                }
            }
        };
        if answer.contains(&id) != is_to_be {
            return Err(Failure::Broken(format!(
                "reconfig {} was acknowledged, and the members are {answer:?}",
                arguments.join(" ")
            )));
        }
        break;
    }
    Ok(())
}

/// Runs a command. Returns the members that it prints, or the end of its output if it fails.
fn run(command: &mut Command) -> Result<std::result::Result<BTreeSet<u8>, String>> {
    let output = command.output().map_err(|error| Failure::Run(format!("ostler: {error}")))?;
    if !output.status.success() {
        return Ok(Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
    }
    members(&output.stdout).map(Ok)
}

fn members(json: &[u8]) -> Result<BTreeSet<u8>> {
    let invalid_reply = || Failure::Broken(format!("no list of members: {}", String::from_utf8_lossy(json)));
    let answer: serde_json::Value = serde_json::from_slice(json).map_err(|_| invalid_reply())?;
    let servers = answer["servers"].as_array().ok_or_else(invalid_reply)?;
    let id = |server: &serde_json::Value| u8::try_from(server["id"].as_u64()?).ok();
    servers.iter().map(id).collect::<Option<_>>().ok_or_else(invalid_reply)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_parsed_from_the_command_output() {
        assert_eq!(members(br#"{"servers":[{"id":1},{"id":3}]}"#).unwrap(), BTreeSet::from([1, 3]));
        for invalid_reply in ["", "{}", r#"{"servers":[{"id":300}]}"#] {
            assert!(members(invalid_reply.as_bytes()).is_err(), "{invalid_reply}");
        }
    }
}
