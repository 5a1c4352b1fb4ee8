//! The mistakes that a drill reports, each with its evidence and remedy.

use std::process::ExitStatus;
use std::time::Duration;

use ostler_diagnosis::{Several, counted};
use ostler_types::text::OneLine;
use serde::Serialize;

use crate::args::Failure;
use crate::effect::{Watch, WatchKind};
use crate::names::parent;
use crate::observer::{DoubleCount, Duplicate, ReceivedError, SplitBrain};
use crate::trap::Write;

/// Number of paths that a text names.
const NAMED_PATHS: usize = 5;
/// Precedes every advice to start again. An application that only rejoins its election ends up with two leaders.
const STOP_FIRST: &str = "First stop the work that depends on a lock, leadership or registration, as soon as the connection is lost.";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum FindingKind {
    LostEphemerals,
    LostWatches,
    SplitBrain,
    StaleData,
    DuplicateZnode,
    DuplicateUpdate,
    OrphanedZnode,
    LeakedSessions,
    NoBackoff,
    NoReconnect,
    WritesStopped,
    Exited,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Finding {
    pub(crate) kind: FindingKind,
    /// `None` if the application misbehaves without any failure.
    pub(crate) failure: Option<Failure>,
    pub(crate) text: String,
    pub(crate) remedy: String,
    pub(crate) paths: Vec<String>,
    /// The errors that the application has received since the failure began, and that may explain the finding.
    pub(crate) errors: Vec<ReceivedError>,
    /// The last lines of the application's output, if it has exited.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) output: Vec<String>,
}

impl Finding {
    fn new(
        kind: FindingKind,
        failure: Option<Failure>,
        text: String,
        remedy: impl Into<String>,
        paths: Vec<String>,
    ) -> Finding {
        Finding { kind, failure, text, remedy: remedy.into(), paths, errors: Vec::new(), output: Vec::new() }
    }

    /// Adds the errors. If the application tried the right thing without permission, the usual remedy would mislead.
    pub(crate) fn with_errors(mut self, errors: Vec<ReceivedError>) -> Finding {
        let is_denied = |received: &ReceivedError| {
            received.error == "NOAUTH"
                && received
                    .path
                    .as_deref()
                    .is_some_and(|denied| self.paths.iter().any(|path| parent(path) == parent(denied)))
        };
        if matches!(
            self.kind,
            FindingKind::LostEphemerals | FindingKind::LostWatches | FindingKind::StaleData
        ) && errors.iter().any(is_denied)
        {
            self.remedy = format!(
                "{STOP_FIRST} Then give every new client its credentials (addAuth) before its first request: they belong to the \
                 client, and a new one has none."
            );
        }
        Finding { errors, ..self }
    }

    pub(crate) fn split_brain(failure: Failure, split: SplitBrain) -> Finding {
        let SplitBrain { lock, former, holder, write, count, duration } = split;
        let text = format!(
            "Two holders at once: {former} does not hold {lock}, but sent {} in {} that only the holder sent before, such as \
             {write}. Meanwhile {holder} held it and wrote too.",
            counted(count, "write"),
            seconds(duration)
        );
        let remedy = format!(
            "{STOP_FIRST} Wait for that work to end before you contend again, and resume it only with the lock. To have late \
             writes rejected, send each in a multi with a check of the lock's znode."
        );
        Finding::new(FindingKind::SplitBrain, Some(failure), text, remedy, vec![lock, write.path])
    }

    pub(crate) fn stale_data(failure: Failure, paths: Vec<String>, waited: Duration) -> Finding {
        let text = format!(
            "{} changed while the application was away. It watches again, but did not read the data within {}: {}.",
            counted(paths.len(), "znode"),
            limit(waited),
            named(&paths)
        );
        let remedy = "A new watch reports only later changes. For every new session, read the data again: set the watch with \
                      getData instead of exists, or read after addWatch.";
        Finding::new(FindingKind::StaleData, Some(failure), text, remedy, paths)
    }

    pub(crate) fn unrenewed_watches(paths: Vec<String>, waited: Duration) -> Finding {
        let text = format!(
            "After a change, the application read the data, but did not set the watch again within {}: {}.",
            limit(waited),
            named(&paths)
        );
        let remedy = "A watch fires only once. Set it again with every read.";
        Finding::new(FindingKind::LostWatches, None, text, remedy, paths)
    }

    pub(crate) fn lost_ephemerals(failure: Failure, paths: Vec<String>, waited: Duration) -> Finding {
        let subject = counted(paths.len(), "ephemeral znode");
        let text = format!("{subject} did not come back within {}: {}.", limit(waited), named(&paths));
        let remedy = match failure {
            Failure::Outage => {
                "After an outage, the old session and its ephemeral znodes can outlive the start of a new session. If a create \
                 fails with NODEEXISTS, check the znode's owner; if it is not the current session, delete the znode or wait for \
                 its deletion, and create it again."
            }
            Failure::ExpiryLostReply => {
                "Then retry the registration. A retried create that fails with NODEEXISTS has succeeded if \
                 the current session owns the znode."
            }
            _ => {
                "Then create the ephemeral znodes again for every new session, with any missing parents: an empty container is \
                 deleted too."
            }
        };
        Finding::new(
            FindingKind::LostEphemerals,
            Some(failure),
            text,
            format!("{STOP_FIRST} {remedy}"),
            paths,
        )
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
        let text = format!("{subject} did not come back within {}: {}.", limit(waited), named(&described));
        let remedy = match failure {
            Failure::Handover | Failure::Expiry | Failure::Outage | Failure::Silence => {
                "Watches end with their session. For every new session, read the znodes again and set the watches."
            }
            _ => {
                "Set the watches again after every reconnect, and retry a read that fails with a connection loss. Some clients, \
                 such as kazoo, do not restore watches by themselves; use DataWatch or ChildrenWatch there."
            }
        };
        Finding::new(
            FindingKind::LostWatches,
            Some(failure),
            text,
            remedy,
            watches.into_iter().map(|watch| watch.path).collect(),
        )
    }

    pub(crate) fn duplicate(failure: Failure, Duplicate { original, copy, mode }: Duplicate) -> Finding {
        if !mode.is_sequential() {
            let text = format!(
                "An orphaned ephemeral znode: the reply to the create of {original} was lost, and it was never deleted, unlike \
                 the later {copy}. It stays until the session ends."
            );
            let remedy = "A create may have succeeded despite a connection loss. Check whether the znode exists and belongs to the \
                          current session, and then use or delete it.";
            return Finding::new(FindingKind::OrphanedZnode, Some(failure), text, remedy, vec![original]);
        }
        let consequence = match mode.is_ephemeral() {
            true => " The first one stays until the session ends, and blocks a lock or an election.",
            false => "",
        };
        let text = format!(
            "A duplicate sequential znode: the reply to the create of {original} was lost, and the application created {copy} \
             as well.{consequence}"
        );
        let remedy = "A create may have succeeded despite a connection loss. Put a unique id into the name, and look for it among \
                      the children before retrying. Curator does this with withProtection().";
        Finding::new(FindingKind::DuplicateZnode, Some(failure), text, remedy, vec![original, copy])
    }

    pub(crate) fn duplicate_update(path: String, count: DoubleCount) -> Finding {
        let text = format!(
            "A counter counts twice: {} of {path} were applied but lost their replies. Each time, the application read the \
             value and added the same amount again within {}. Its other increments are at least {} apart.",
            counted(count.retries, "increment"),
            seconds(count.longest_delay),
            seconds(count.shortest_pause)
        );
        let remedy = "An update may have succeeded despite a connection loss, and a version does not protect a retry that reads \
                      again. Record a unique id with each increment, in the data or in the same multi, and look for it before \
                      retrying. If gaps do no harm, as in a generator of ids, use --ignore.";
        Finding::new(FindingKind::DuplicateUpdate, Some(Failure::LostReply), text, remedy, vec![path])
    }

    /// `counts` are the numbers of sessions at the start and after each of two failures.
    pub(crate) fn leak_on_failure(failure: Failure, [first, second, third]: [usize; 3]) -> Finding {
        let text = format!(
            "Sessions leak: the application had {first}, then {second} after this failure, and {third} after it was repeated."
        );
        let remedy = "A client reconnects by itself. Replace it only after its session has expired, and close it first.";
        Finding::new(FindingKind::LeakedSessions, Some(failure), text, remedy, Vec::new())
    }

    pub(crate) fn steady_leak(sessions: usize) -> Finding {
        let text = format!("Sessions leak: the application has {sessions}, and keeps opening more.");
        let remedy = "Share one client, or close each client after use. If the application was still starting, raise --settle \
                      and --start-timeout.";
        Finding::new(FindingKind::LeakedSessions, None, text, remedy, Vec::new())
    }

    pub(crate) fn no_backoff(rate: f64, max_rate: f64) -> Finding {
        let text = format!(
            "Reconnects without back-off: during the outage, each session tried the same server {rate:.0} times a second. The \
             limit is {max_rate:.0}."
        );
        let remedy = "Wait between attempts, for a growing and partly random time, so that the clients do not overload servers \
                      that are starting.";
        Finding::new(FindingKind::NoBackoff, Some(Failure::Outage), text, remedy, Vec::new())
    }

    pub(crate) fn no_reconnect(failure: Failure, waited: Duration) -> Finding {
        let text =
            format!("The application keeps running, but did not connect again within {}.", limit(waited));
        let remedy = match failure.may_end_sessions() {
            true => {
                "In most libraries, a client is unusable once its session has expired. Create a new client, or exit."
            }
            false => {
                "The session is still alive after a connection loss. Let the client reconnect, to any of the servers."
            }
        };
        Finding::new(
            FindingKind::NoReconnect,
            Some(failure),
            text,
            format!("{STOP_FIRST} {remedy}"),
            Vec::new(),
        )
    }

    pub(crate) fn writes_stopped(write: &Write, waited: Duration) -> Finding {
        let text = format!(
            "The application's regular writes stopped: after the reply to {write} was lost, no such write followed within {}.",
            limit(waited)
        );
        let remedy = "An uncaught connection loss may have ended a thread or a scheduled task. Catch it, and continue after the \
                      reconnect. If the write is a create, it may now fail with NODEEXISTS because of the application's own znode.";
        Finding::new(
            FindingKind::WritesStopped,
            Some(Failure::LostReply),
            text,
            remedy,
            vec![write.path.clone()],
        )
    }

    pub(crate) fn exited(failure: Failure, status: ExitStatus, output: Vec<String>) -> Finding {
        const SUPERVISED: &str =
            "That is correct if a supervisor restarts it. In that case, run the drill with --restart.";
        let (occasion, remedy) = match failure {
            Failure::Handover | Failure::Expiry => (" after its session expired", SUPERVISED),
            Failure::Silence => (" during or after the silence", SUPERVISED),
            Failure::Outage => (" during or after the outage", SUPERVISED),
            Failure::ExpiryLostReply => (
                " after an expiry that was followed by a lost reply",
                "Retry the registration after a connection loss, and expect that the first create has succeeded. If the \
                 application exits on every expiry by design, run the drill with --restart.",
            ),
            Failure::Disconnect | Failure::LostReply | Failure::Move => (
                ", although its session was still alive",
                "A connection loss is routine. Stop the work that needs a lock, wait for the client to reconnect, and retry \
                 the request.",
            ),
        };
        let doubt = if status.success() {
            " If it simply came to its end, keep it running for the drill."
        } else {
            ""
        };
        let text = format!("The application exited ({status}){occasion}.{doubt}");
        Finding { output, ..Finding::new(FindingKind::Exited, Some(failure), text, remedy, Vec::new()) }
    }
}

/// Formats the time that the application had, with the option that sets it.
fn limit(waited: Duration) -> String {
    format!("{} s (see --recovery-timeout)", waited.as_secs())
}

pub(crate) fn seconds(duration: Duration) -> String {
    ostler_diagnosis::seconds(duration.as_millis().try_into().unwrap_or(i64::MAX))
}

/// Names the first few of `paths`. Servers do not validate the path of a persistent watch, so it may contain any character.
pub(crate) fn named(paths: &[String]) -> String {
    OneLine(Several(&paths[..paths.len().min(NAMED_PATHS)], paths.len())).to_string()
}
