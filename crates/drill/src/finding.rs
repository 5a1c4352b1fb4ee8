//! The mistakes that a drill reports, each with its evidence and remedy.

use std::process::ExitStatus;
use std::time::Duration;

use ostler_diagnosis::{Several, counted};
use ostler_types::text::OneLine;
use serde::Serialize;

use crate::args::Failure;
use crate::effect::{Watch, WatchKind};
use crate::observer::Duplicate;

/// Number of paths that a text names.
const NAMED_PATHS: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum FindingKind {
    LostEphemerals,
    LostWatches,
    DuplicateZnode,
    LeakedSessions,
    NoBackoff,
    NoReconnect,
    Exited,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Finding {
    pub(crate) kind: FindingKind,
    /// `None` if the application misbehaves without any failure.
    pub(crate) failure: Option<Failure>,
    pub(crate) text: String,
    pub(crate) remedy: &'static str,
    pub(crate) paths: Vec<String>,
    /// The last lines of the application's output, if it has exited.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) output: Vec<String>,
}

impl Finding {
    fn new(kind: FindingKind, text: String, remedy: &'static str, paths: Vec<String>) -> Finding {
        Finding { kind, failure: None, text, remedy, paths, output: Vec::new() }
    }

    pub(crate) fn lost_ephemerals(failure: Failure, paths: Vec<String>, waited: Duration) -> Finding {
        let subject = counted(paths.len(), "ephemeral znode");
        let text = format!("{subject} did not come back within {}: {}.", seconds(waited), named(&paths));
        let remedy = match failure {
            Failure::Outage => {
                "After an outage, the old session and its ephemeral znodes can outlive the start of a new session. If a create \
                 fails with NODEEXISTS, check the znode's owner; if it is not the current session, delete the znode or wait for \
                 its deletion, and create it again."
            }
            Failure::ExpiryLostReply => {
                "Retry the registration after a connection loss. A retried create that fails with NODEEXISTS has succeeded if \
                 the current session owns the znode."
            }
            _ => {
                "Create the ephemeral znodes again for every new session, with any missing parents: an empty container is \
                 deleted too."
            }
        };
        Finding::new(FindingKind::LostEphemerals, text, remedy, paths)
    }

    pub(crate) fn lost_watches(failure: Failure, watches: Vec<Watch>, waited: Duration) -> Finding {
        let describe = |Watch { path, kind }: &Watch| {
            let kind = match kind {
                WatchKind::Data => "data",
                WatchKind::Children => "children",
                WatchKind::Persistent => "persistent",
                WatchKind::Recursive => "recursive",
            };
            format!("{path} ({kind})")
        };
        let subject =
            if watches.len() == 1 { "1 watch".to_owned() } else { format!("{} watches", watches.len()) };
        let described: Vec<String> = watches.iter().map(describe).collect();
        let text = format!("{subject} did not come back within {}: {}.", seconds(waited), named(&described));
        let remedy = match failure {
            Failure::Expiry | Failure::Outage => {
                "Watches end with their session. For every new session, read the znodes again and set the watches."
            }
            _ => {
                "Set the watches again after every reconnect, and retry a read that fails with a connection loss. Some clients, \
                 such as kazoo, do not restore watches by themselves; use DataWatch or ChildrenWatch there."
            }
        };
        Finding::new(
            FindingKind::LostWatches,
            text,
            remedy,
            watches.into_iter().map(|watch| watch.path).collect(),
        )
    }

    pub(crate) fn duplicate(Duplicate { original, copy, is_ephemeral }: Duplicate) -> Finding {
        let consequence = match is_ephemeral {
            true => " The first one stays until the session ends, and blocks a lock or an election.",
            false => "",
        };
        let text = format!(
            "A duplicate sequential znode: the reply to the create of {original} was lost, and the application created {copy} \
             as well.{consequence}"
        );
        let remedy = "A create may have succeeded despite a connection loss. Put a unique id into the name, and look for it among \
                      the children before retrying. Curator does this with withProtection().";
        Finding::new(FindingKind::DuplicateZnode, text, remedy, vec![original, copy])
    }

    /// `counts` are the numbers of sessions at the start and after each of two failures.
    pub(crate) fn leak_on_failure([first, second, third]: [usize; 3]) -> Finding {
        let text = format!(
            "Sessions leak: the application had {first}, then {second} after this failure, and {third} after it was repeated."
        );
        let remedy = "A client reconnects by itself. Replace it only after its session has expired, and close it first.";
        Finding::new(FindingKind::LeakedSessions, text, remedy, Vec::new())
    }

    pub(crate) fn steady_leak(sessions: usize, waited: Duration) -> Finding {
        let text = format!(
            "Sessions leak: after {}, the application has {sessions} and keeps opening more.",
            seconds(waited)
        );
        let remedy = "Share one client, or close each client after use. If the application was still starting, raise \
                      --start-timeout.";
        Finding::new(FindingKind::LeakedSessions, text, remedy, Vec::new())
    }

    pub(crate) fn no_backoff(rate: f64, limit: f64) -> Finding {
        let text = format!(
            "Reconnects without back-off: during the outage, each session tried the same server {rate:.0} times a second. The \
             limit is {limit:.0}."
        );
        let remedy = "Wait between attempts, for a growing and partly random time, so that the clients do not overload servers \
                      that are starting.";
        Finding::new(FindingKind::NoBackoff, text, remedy, Vec::new())
    }

    pub(crate) fn no_reconnect(waited: Duration) -> Finding {
        let text =
            format!("The application keeps running, but did not connect again within {}.", seconds(waited));
        let remedy = "In most libraries, a client is unusable once its session has expired. Create a new client, or exit.";
        Finding::new(FindingKind::NoReconnect, text, remedy, Vec::new())
    }

    pub(crate) fn exited(failure: Failure, status: ExitStatus, output: Vec<String>) -> Finding {
        let (text, remedy) = match failure.may_end_sessions() {
            true => (
                format!(
                    "The application exited ({status}) after the {}.",
                    if failure == Failure::Outage { "start of the outage" } else { "expiry" }
                ),
                "That is correct if a supervisor restarts it. In that case, run the drill with --restart.",
            ),
            false => (
                format!("The application exited ({status}), although its session was still alive."),
                "A connection loss is routine: wait for the client to reconnect, and retry the request. If the application \
                 simply came to its end, keep it running for the drill.",
            ),
        };
        Finding { output, ..Finding::new(FindingKind::Exited, text, remedy, Vec::new()) }
    }
}

pub(crate) fn seconds(duration: Duration) -> String {
    ostler_diagnosis::seconds(duration.as_millis().try_into().unwrap_or(i64::MAX))
}

/// Names the first few of `paths`. Servers do not validate the path of a persistent watch, so it may contain any character.
pub(crate) fn named(paths: &[String]) -> String {
    OneLine(Several(&paths[..paths.len().min(NAMED_PATHS)], paths.len())).to_string()
}
