//! Compares the statements in the servers' `srvr` responses with the faults that were injected.

use std::time::Duration;

use super::condition::Fault;
use super::outcome::{Operation, Sample};

/// Time for which a statement may outlast its fault: an idle stage keeps its value for 5 s.
const LAG: Duration = Duration::from_secs(8);
/// Clients feel a fault if their consecutive writes take this long each, for [`FELT_FOR`] in all.
const FELT: Duration = Duration::from_millis(400);
const FELT_FOR: Duration = Duration::from_secs(4);
const NAMED_WITHIN: Duration = Duration::from_secs(10);
/// Stands for the statement of `ostler status` about a server that does not answer.
pub const UNREACHABLE: &str = "it is unreachable";

/// An occurrence of a condition. Servers are identified by their ids.
#[derive(Clone, Debug)]
pub struct Occurrence {
    pub fault: Fault,
    pub servers: Vec<usize>,
    pub from: Duration,
    pub until: Duration,
}

#[derive(Clone, Debug)]
pub struct Statement {
    pub at: Duration,
    pub server: usize,
    pub text: String,
}

pub struct Truth<'a> {
    pub occurrences: &'a [Occurrence],
    pub has_load: bool,
}

impl Truth<'_> {
    /// Returns the false statements, and the periods of slow writes for which no server named a cause in time.
    pub fn check(&self, statements: &[Statement], samples: &[Sample]) -> Vec<String> {
        let mut findings = Vec::new();
        for statement in statements.iter().filter(|statement| self.is_true(statement) == Some(false)) {
            let finding = format!("server {} stated falsely: {}", statement.server, claim(&statement.text));
            if !findings.contains(&finding) {
                findings.push(finding);
            }
        }
        let is_named = |from: &Duration| {
            let mut timely = statements.iter().filter(|it| (*from..*from + NAMED_WITHIN).contains(&it.at));
            timely.any(|statement| self.is_true(statement) == Some(true))
        };
        let unnamed = felt(samples).into_iter().find(|from| !is_named(from));
        findings.extend(
            unnamed.map(|from| format!("no server named the cause of the slow writes from {from:.1?} on")),
        );
        findings
    }

    /// Returns `None` for a statement that names no cause.
    fn is_true(&self, Statement { at, server, text }: &Statement) -> Option<bool> {
        use Fault::*;
        let text = claim(text);
        let has = |server: usize, is_meant: fn(Fault) -> bool| {
            let mut recent = self.occurrences.iter().filter(|it| (it.from..it.until + LAG).contains(at));
            recent.any(|it| it.servers.contains(&server) && is_meant(it.fault))
        };
        let named = || text.split([' ', ',']).filter_map(|word| word.parse::<usize>().ok());
        let all_have = |is_meant| named().all(|server| has(server, is_meant));
        let any_has =
            |is_meant| self.occurrences.iter().flat_map(|it| &it.servers).any(|&id| has(id, is_meant));
        let is_absent: fn(Fault) -> bool = |fault| fault.is_network() || matches!(fault, Pause | Down | Dns);
        let is_starved: fn(Fault) -> bool = |fault| matches!(fault, Cpu(_) | Pause);
        Some(match text {
            UNREACHABLE => {
                has(*server, |fault| matches!(fault, Pause | Down | Unplug | Blackout)).then_some(true)?
            }
            _ if text.starts_with("writes are refused") => any_has(|fault| fault == FullDisk),
            _ if text.contains("the disk") => {
                all_have(|fault| matches!(fault, SlowDisk(_) | DecayingDisk(_) | StalledDisk | FullDisk))
            }
            _ if text.contains("the network between") => any_has(Fault::is_network),
            _ if text.contains("short of CPU time") => all_have(is_starved),
            _ if text.contains("not responding") || text.contains("cannot reach") => {
                has(*server, is_absent) || all_have(is_absent)
            }
            _ if text.contains("busy applying")
                || text.contains("I/O threads")
                || text.contains("core thread") =>
            {
                self.has_load || all_have(is_starved)
            }
            _ if text.contains("before they enter the log") => self.has_load.then_some(true)?,
            // Its remedy names large writes and limited bandwidth.
            _ if text.contains("replication takes longer") => {
                (self.has_load && any_has(|fault| matches!(fault, Link(_)))).then_some(true)?
            }
            _ => return None,
        })
    }
}

/// Removes the figures and the remedy.
pub fn claim(text: &str) -> &str {
    text.split([';', '(']).next().unwrap_or_default().trim_end()
}

/// Returns the start of each period in which a client's writes were slow.
fn felt(samples: &[Sample]) -> Vec<Duration> {
    let mut writes: Vec<&Sample> = samples.iter().filter(|it| it.operation == Operation::Write).collect();
    writes.sort_by_key(|write| (write.client, write.invoked));
    let is_slow = |write: &Sample| write.returned - write.invoked >= FELT;
    let runs = writes.chunk_by(|one, next| one.client == next.client && is_slow(one) && is_slow(next));
    runs.filter(|run| run[run.len() - 1].returned - run[0].invoked >= FELT_FOR)
        .map(|run| run[0].invoked)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn false_and_missing_statements_are_found() {
        let seconds = Duration::from_secs;
        let stall = Occurrence {
            fault: Fault::StalledDisk,
            servers: vec![1, 2],
            from: seconds(3),
            until: seconds(9),
        };
        let truth = Truth { occurrences: &[stall], has_load: false };
        let write = Sample {
            operation: Operation::Write,
            client: 0,
            invoked: seconds(3),
            returned: seconds(9),
            succeeded: true,
        };
        let findings = |at, text: &str| {
            truth.check(&[Statement { at: seconds(at), server: 3, text: text.into() }], &[write]).len()
        };
        let right =
            "requests are slow: the disks of servers 1 and 2 are slow (a log write takes 3 s); check 3";
        assert_eq!(findings(6, right), 0);
        assert_eq!(findings(14, right), 1, "too late");
        assert_eq!(findings(6, "a certificate of this server has expired"), 1, "no cause");
        for wrong in [
            "the disk of server 3 is slow",
            "requests are slow: the network between server 3 and server 1 is slow",
        ] {
            assert_eq!(findings(6, wrong), 2, "{wrong}");
        }
    }
}
