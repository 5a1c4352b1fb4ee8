//! Explains why a running server does not serve. `srvr`, the overview, the probes and the service manager all report this.

use ostler_diagnosis::health::reason::Reason;
use ostler_engine::CoreStatus;
use ostler_platform::tls::Audience;

use super::quorum_contact::MissingVoters;
use crate::handle::ServerHandle;
use crate::metrics::Trouble;

const REMOVED: &str = "it has been removed from the ensemble";

pub(crate) fn removal() -> Reason {
    Reason::new(
        REMOVED,
        "stop it, or add it again. If a newer disk has taken the place of this one, use that disk or an empty one",
    )
}

pub(crate) struct Unavailability {
    pub(crate) reason: Reason,
    /// A clause that names no servers, for the probes, which are open to any peer.
    pub(crate) summary: String,
}

/// The known faults. Each of the first three is enough to keep a server from serving.
#[derive(Default)]
struct Faults {
    missing: Option<MissingVoters>,
    full_log: Option<Trouble>,
    blocking_disks: Option<Reason>,
    delay: Option<Reason>,
    /// The likely cause of `missing`.
    isolation: Option<Reason>,
}

/// Returns a cause of missing links that is not the network, with its remedy.
pub(crate) fn isolation(server: &ServerHandle) -> Option<Reason> {
    server.resources.faults().isolation().map(Reason::parse).or_else(|| {
        let failure = server.metrics.certificates().get(Audience::Servers)?.dial_failure()?;
        Some(Reason::parse(failure).about("it has no quorum, and a TLS handshake with another server fails"))
    })
}

impl Unavailability {
    /// The result is meaningful only while the server has no [mode](crate::metrics::Metrics::mode).
    pub(crate) fn of(server: &ServerHandle) -> Unavailability {
        let (metrics, status) = (&server.metrics, server.metrics.status());
        let faults = Faults {
            missing: MissingVoters::of(server),
            isolation: isolation(server),
            full_log: metrics.full_log(),
            blocking_disks: metrics.blocking_disks(),
            delay: metrics.contact_delay(status.leader.is_some()),
        };
        Unavailability::explain(&status, faults)
    }

    fn explain(status: &CoreStatus, faults: Faults) -> Unavailability {
        let state = |state: &str, link: &str, remedy: &str| {
            let reason = match &faults.delay {
                Some(delay) => Reason::new(format!("{state}{link} {}", delay.cause), &delay.remedy),
                None => Reason::new(state, remedy),
            };
            (reason, state.to_owned())
        };
        let (reason, summary) = if status.removed {
            (removal(), REMOVED.to_owned())
        } else if status.diverged {
            let summary = "its data differs from that of the other servers";
            (Reason::new(summary, "see its log"), summary.to_owned())
        } else if let Some(expansion) = &status.expansion {
            (Reason::parse(expansion.describe(true)), expansion.describe(false))
        } else if let Some(missing) = &faults.missing {
            (faults.isolation.clone().unwrap_or_else(|| missing.reason()), missing.anonymous_reason())
        } else if let Some(trouble) = faults.full_log {
            (trouble.note().reason(), "its log cannot grow".to_owned())
        } else if let Some(disks) = &faults.blocking_disks {
            (disks.clone(), "disks are very slow or not responding".to_owned())
        } else if !status.serving && (status.leader.is_some() || status.applied < status.committed) {
            state("it has started, but has not caught up yet", ", and", "its log shows the progress")
        } else if status.leader.is_none() {
            state(
                "it has no leader",
                ", and",
                "if this lasts longer than an election, check the network between the servers",
            )
        } else {
            state(
                "it has fallen behind or lost contact with the quorum",
                ":",
                "check the network between the servers",
            )
        };
        Unavailability { reason, summary }
    }
}

#[cfg(test)]
mod tests {
    use ostler_types::{LogIndex, NodeId};

    use super::*;

    const DELAY: &str = "server 1 is not responding; check it";

    #[test]
    fn every_state_has_a_reason_and_a_summary_without_servers() {
        type Change = fn(&mut CoreStatus, &mut Faults);
        let cases: [(Change, &str); 11] = [
            (|_, _| {}, "it has fallen behind or lost contact with the quorum; check the network"),
            (
                |_, faults| faults.delay = Some(Reason::parse(DELAY)),
                "it has fallen behind or lost contact with the quorum: server 1 is not responding; check it",
            ),
            (|status, _| status.leader = None, "it has no leader; if this lasts"),
            (
                |status, faults| (status.leader, faults.delay) = (None, Some(Reason::parse(DELAY))),
                "it has no leader, and server 1 is not responding; check it",
            ),
            (|status, _| status.serving = false, "it has started, but has not caught up yet;"),
            (
                |status, _| (status.serving, status.leader, status.committed) = (false, None, LogIndex(9)),
                "it has started, but has not caught up yet;",
            ),
            (
                |status, faults| {
                    status.expansion = Some(ostler_engine::Expansion::OtherCluster(vec![1.into()]));
                    faults.missing = MissingVoters::among(&[5, 6, 7], |id| id == 7);
                },
                "it has data of its own, and voters in its server.N lines (server 1) have a copy",
            ),
            (|status, _| status.diverged = true, "its data differs"),
            (
                |_, faults| faults.blocking_disks = Some(Reason::new("the disk of server 1 is slow", "")),
                "the disk of",
            ),
            (
                |_, faults| faults.missing = MissingVoters::among(&[5, 6, 7], |id| id == 7),
                "it has no quorum and cannot reach servers 5 and 6;",
            ),
            (
                |status, faults| {
                    (status.removed, faults.missing) = (true, MissingVoters::among(&[1], |_| false))
                },
                REMOVED,
            ),
        ];
        for (change, start) in cases {
            let mut status = CoreStatus { serving: true, leader: Some(NodeId(1)), ..CoreStatus::default() };
            let mut faults = Faults::default();
            change(&mut status, &mut faults);
            let Unavailability { reason, summary } = Unavailability::explain(&status, faults);
            assert!(reason.to_string().starts_with(start), "{reason}");
            assert!(!summary.contains("server 1") && !summary.contains("5 and 6"), "{summary}");
        }
    }
}
