//! Reports the catch-up progress of joining servers during a reconfiguration.

use std::pin::pin;
use std::time::Duration;

use ostler_client::ServerAddress;
use ostler_types::member::ServerSpec;
use tokio::time::{Instant, sleep};

use super::args::Change;
use crate::access::Access;
use crate::four_letter::{self, FourLetterError};
use crate::status::stats::ServerStats;

/// Interval between progress reports.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// Timeout for querying a joining server.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Awaits `work` while printing the progress of the joining servers to standard error. `named` is the server that
/// received the request.
pub(super) async fn while_waiting<T>(
    access: &Access,
    named: &ServerAddress,
    change: &Change,
    work: impl Future<Output = T>,
) -> T {
    let joining = joining(access, change, named);
    let mut work = pin!(work);
    let started = Instant::now();
    loop {
        tokio::select! {
            biased;
            done = &mut work => return done,
            () = report(access, &joining, started) => {}
        }
    }
}

/// Waits for one interval, then prints a progress line.
async fn report(access: &Access, joining: &[(String, String)], started: Instant) {
    sleep(REPORT_INTERVAL).await;
    let mut line = format!("waiting for {} s", started.elapsed().as_secs());
    for (id, address) in joining {
        line += &format!("; server {id} ({address}): {}", state(access, address).await);
    }
    eprintln!("{line}");
}

/// Returns the id and client address of each server that the change adds or keeps.
fn joining(access: &Access, change: &Change, named: &ServerAddress) -> Vec<(String, String)> {
    let lines = change.joining.iter().chain(&change.members).flat_map(|text| text.split(','));
    let server = |line: &str| {
        let (name, value) = line.split_once('=')?;
        let address = access.place(&ServerSpec::parse(value)?, named)?;
        Some((name.strip_prefix("server.")?.to_owned(), address.to_string()))
    };
    lines.filter_map(server).collect()
}

/// The state that a server reports.
async fn state(access: &Access, address: &str) -> String {
    match four_letter::ask(access, address, b"srvr", QUERY_TIMEOUT).await {
        Err(FourLetterError::TimedOut) => "timed out".to_owned(),
        Err(FourLetterError::Io(error)) => format!("unreachable ({error})"),
        Ok(answer) => describe(&answer),
    }
}

fn describe(answer: &str) -> String {
    match ServerStats::read(answer) {
        Some(ServerStats { mode, zxid, znodes, .. }) => format!("{mode}, zxid {zxid}, {znodes} znodes"),
        None => "running, not serving yet".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joining_servers_and_their_states() {
        let change = Change {
            joining: Some("server.4=d:1:2:participant;0.0.0.0:3,server.5=[::1]:1:2:observer;h:3".to_owned()),
            leaving: Some("1".to_owned()),
            members: None,
        };
        let pair = |id: &str, address: &str| (id.to_owned(), address.to_owned());
        let named = "a:3".parse().unwrap();
        assert_eq!(joining(&Access::default(), &change, &named), [pair("4", "d:3"), pair("5", "h:3")]);
        let answer = "Zookeeper version: 3\nZxid: 0x10\nMode: follower\nNode count: 5\n";
        assert_eq!(describe(answer), "follower, zxid 0x10, 5 znodes");
        assert_eq!(describe("This ZooKeeper instance is not"), "running, not serving yet");
    }
}
