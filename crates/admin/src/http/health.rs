//! Health probes: `/livez`, `/readyz` (also `/ready`) and `/health`. They respond with 200, or with 503 and the reason.
//!
//! A server is *alive* while its threads make progress. Liveness needs neither a quorum nor disk space: a restart
//! restores neither, and a probe that required them would restart all servers at once. A server is *ready* when it
//! serves sessions, however slowly, and *healthy* when all other checks pass too.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::time::{Duration, Instant};

use hyper::{Method, StatusCode};
use ostler_platform::startup::StartupStatus;
use ostler_runtime::messages::{CoreEvent, WorkerMessage};
use ostler_runtime::stats::Mode;
use parking_lot::Mutex;
use serde::{Serialize, Serializer};

use super::{Context, ContextSlot, Request, Response, Routes, reply};
use crate::four_letter::Trouble;
use crate::unavailability::Unavailability;

/// A thread that has not answered a probe for this long is stuck. Under the heaviest load a reply takes one or two
/// seconds.
const STUCK_AFTER: Duration = Duration::from_secs(30);

/// A health check. `?exclude=NAME` skips it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Check {
    /// No thread is stuck.
    Threads,
    /// The data is loaded and the log is applied.
    Data,
    /// The server is connected to a quorum and has caught up with it.
    Majority,
    /// The server is not draining its clients for lack of disk space.
    Disk,
    /// The log can grow.
    Log,
    /// All servers have enough memory for the tree to grow.
    Memory,
    /// Snapshots can be written.
    Snapshots,
    /// No operator has drained the server, or no other server accepts clients.
    Drain,
    /// Neither requests nor the disk are very slow.
    Latency,
    /// The server counts toward the quorum, or the others cannot do without it. Only `?include=voter` runs this.
    Voter,
}

const ALIVE: &[Check] = &[Check::Threads];
const READY: &[Check] = &[Check::Data, Check::Majority, Check::Disk, Check::Drain];
const HEALTHY: &[Check] = &[
    Check::Threads,
    Check::Data,
    Check::Majority,
    Check::Disk,
    Check::Log,
    Check::Memory,
    Check::Snapshots,
    Check::Drain,
    Check::Latency,
];

pub(super) fn add(routes: &mut Routes, slot: &ContextSlot, waits_for: &StartupStatus) {
    let probes = Arc::new(ThreadProbes::default());
    for (path, checks) in [("/livez", ALIVE), ("/readyz", READY), ("/ready", READY), ("/health", HEALTHY)] {
        let (slot, probes, waits_for) = (slot.clone(), probes.clone(), waits_for.clone());
        let check = move |request: Request| {
            let context = slot.get().map(|context| &**context);
            let excluded: Vec<String> = request.parameters("exclude").collect();
            let voter = request.parameters("include").any(|name| name == Check::Voter.name());
            let checks = Vec::from_iter(checks.iter().copied().chain(voter.then_some(Check::Voter)));
            let health = Health::of(&checks, &excluded, |check| match context {
                Some(context) => check.fault(context, &probes),
                None => (check == Check::Data).then(|| starting_reason(&waits_for.lock())),
            });
            let mode = context.and_then(|context| context.server.metrics.mode());
            let response = health.response(mode);
            async { response }
        };
        // OPTIONS is the default method of HAProxy's checks.
        routes.add(Method::OPTIONS, path, check.clone());
        routes.add(Method::GET, path, check);
    }
}

/// The probes are open to any peer, so they omit the text of `waits_for`, which names other servers and files.
fn starting_reason(waits_for: &str) -> String {
    let reason = if waits_for.is_empty() {
        "loading its data"
    } else {
        "waiting for its ensemble or taking over ZooKeeper data; see srvr or the log"
    };
    format!("the server is starting: {reason}")
}

impl Check {
    fn name(self) -> &'static str {
        match self {
            Check::Threads => "threads",
            Check::Data => "data",
            Check::Majority => "majority",
            Check::Disk => "disk",
            Check::Log => "log",
            Check::Memory => "memory",
            Check::Snapshots => "snapshots",
            Check::Drain => "drain",
            Check::Latency => "latency",
            Check::Voter => "voter",
        }
    }

    /// Runs the check and returns the reason if it fails.
    fn fault(self, context: &Context, probes: &ThreadProbes) -> Option<String> {
        let trouble = |is_meant: fn(&Trouble) -> bool| {
            context.server.metrics.troubles().find(is_meant).map(|trouble| trouble.to_string())
        };
        match self {
            Check::Threads => probes.fault(context),
            Check::Data => {
                Some(context.server.metrics.status()).filter(|status| !status.serving).map(|status| {
                    let (applied, last) = context.server.metrics.applied_of();
                    match status.expansion {
                        Some(expansion) => {
                            format!("the server is not serving: {}", expansion.describe(false))
                        }
                        None => {
                            format!("the server is starting: {applied} of {last} log entries are applied")
                        }
                    }
                })
            }
            Check::Majority => match context.server.metrics.mode() {
                Some(Mode::Standalone | Mode::Leader | Mode::Follower | Mode::Observer) => None,
                Some(Mode::ReadOnly) => {
                    Some("the server cannot reach a quorum, and serves only read-only clients".to_owned())
                }
                None => Some(format!(
                    "the server is not serving: {}",
                    Unavailability::of(&context.server).summary
                )),
            },
            Check::Disk => context.server.metrics.is_out_of_space().then(|| {
                "the log cannot grow on this server, so its clients must use the other servers".to_owned()
            }),
            Check::Log => trouble(|trouble| matches!(trouble, Trouble::Log(_) | Trouble::LogElsewhere(_))),
            Check::Memory => {
                trouble(|trouble| matches!(trouble, Trouble::Memory(_) | Trouble::MemoryElsewhere(_)))
            }
            Check::Snapshots => trouble(|trouble| matches!(trouble, Trouble::Snapshots(_))),
            Check::Drain => context.server.metrics.is_drained().then(|| "the server is drained".to_owned()),
            Check::Voter => context.server.metrics.why_not_counting().map(str::to_owned),
            Check::Latency => {
                let metrics = &context.server.metrics;
                let requests = metrics
                    .slow_requests()
                    .filter(|(_, it)| it.is_severe)
                    .map(|(stage, it)| format!("the slowest stage is {} ({})", stage.name(), it.figures));
                let disk = || metrics.slow_disk().filter(|it| it.is_severe);
                requests.or_else(|| {
                    disk().map(|it| format!("the disk is very slow or not responding ({})", it.figures))
                })
            }
        }
    }
}

/// The outcome of a set of checks.
struct Health {
    checks: Vec<(Check, Outcome)>,
    /// Names in `exclude` that match no check.
    unknown: Vec<String>,
}

enum Outcome {
    Passed,
    Excluded,
    Failed(String),
}

#[derive(Serialize)]
struct HealthResponse<'a> {
    status: &'static str,
    /// The reasons of the failed checks. Empty if all passed.
    reason: String,
    /// `null` while the server is not serving.
    role: Option<String>,
    #[serde(serialize_with = "as_map")]
    checks: &'a [(Check, Outcome)],
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    unknown_checks: &'a [String],
}

fn as_map<S: Serializer>(checks: &&[(Check, Outcome)], serializer: S) -> Result<S::Ok, S::Error> {
    let outcome = |outcome: &Outcome| match outcome {
        Outcome::Passed => "ok".to_owned(),
        Outcome::Excluded => "excluded".to_owned(),
        Outcome::Failed(reason) => reason.clone(),
    };
    serializer.collect_map(checks.iter().map(|(check, found)| (check.name(), outcome(found))))
}

impl Health {
    fn of(checks: &[Check], excluded: &[String], fault: impl Fn(Check) -> Option<String>) -> Health {
        let outcome = |&check: &Check| {
            let outcome = match excluded.iter().any(|name| name == check.name()) {
                true => Outcome::Excluded,
                false => fault(check).map_or(Outcome::Passed, Outcome::Failed),
            };
            (check, outcome)
        };
        let is_unknown = |name: &&String| !HEALTHY.iter().chain(checks).any(|check| check.name() == **name);
        Health {
            checks: checks.iter().map(outcome).collect(),
            unknown: excluded.iter().filter(is_unknown).cloned().collect(),
        }
    }

    fn response(&self, mode: Option<Mode>) -> Response {
        let failed = self.checks.iter().filter_map(|(_, outcome)| match outcome {
            Outcome::Failed(reason) => Some(reason.as_str()),
            Outcome::Passed | Outcome::Excluded => None,
        });
        let reason = failed.collect::<Vec<_>>().join("; ");
        let (code, status) = if reason.is_empty() {
            (StatusCode::OK, "ok")
        } else {
            (StatusCode::SERVICE_UNAVAILABLE, "fail")
        };
        let role = mode.map(|mode| mode.to_string());
        let body =
            HealthResponse { status, reason, role, checks: &self.checks, unknown_checks: &self.unknown };
        let text = serde_json::to_string(&body).expect("the response always serializes") + "\n";
        reply(code, "application/json", text)
    }
}

/// Liveness probes of the core and I/O threads. A thread is probed again only after it has replied, so checking never
/// blocks.
#[derive(Default)]
struct ThreadProbes(Mutex<Vec<Probe>>);

/// The time and reply channel of the last probe sent to a thread.
type Probe = Option<(Instant, Receiver<()>)>;

impl ThreadProbes {
    fn fault(&self, context: &Context) -> Option<String> {
        let mut probes = self.0.lock();
        probes.resize_with(context.server.workers.len() + 1, || None);
        let (core, workers) = probes.split_first_mut().expect("the first probe belongs to the core");
        let ask_core = |answer| {
            // Sending fails only during shutdown.
            let _ = context.server.core.send(CoreEvent::Pulse(answer));
        };
        let core = [("core".to_owned(), pending_time(core, ask_core))];
        let workers =
            workers.iter_mut().zip(&context.server.workers).enumerate().map(|(index, (probe, worker))| {
                (
                    format!("io-{index}"),
                    pending_time(probe, |answer| worker.send(WorkerMessage::Pulse(answer))),
                )
            });
        // Probe all threads, even if an earlier one is stuck.
        let all: Vec<_> = core.into_iter().chain(workers).collect();
        let stuck = all.into_iter().find(|(_, pending_time)| *pending_time >= STUCK_AFTER);
        stuck.map(|(name, pending_time)| {
            format!("the thread ostler-{name} has not responded for {} s", pending_time.as_secs())
        })
    }
}

/// Returns how long a thread's probe has been pending. Sends a new probe if none is.
fn pending_time(probe: &mut Probe, ask: impl FnOnce(SyncSender<()>)) -> Duration {
    if let Some((since, answer)) = probe
        && answer.try_recv() == Err(TryRecvError::Empty)
    {
        return since.elapsed();
    }
    let (sender, answer) = sync_channel(1);
    ask(sender);
    *probe = Some((Instant::now(), answer));
    Duration::ZERO
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    async fn body(health: &Health) -> (u16, String) {
        let response = health.response(None);
        let status = response.status().as_u16();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        (status, String::from_utf8(body.to_vec()).unwrap())
    }

    #[tokio::test]
    async fn one_fault_is_enough_unless_it_is_excluded() {
        let fault = |check| (check == Check::Majority).then(|| "alone".to_owned());
        assert_eq!(
            body(&Health::of(READY, &[], fault)).await,
            (
                503,
                "{\"status\":\"fail\",\"reason\":\"alone\",\"role\":null,\"checks\":{\"data\":\"ok\",\"majority\":\"alone\",\"disk\":\"ok\",\"drain\":\"ok\"}}\n"
                    .to_owned()
            )
        );
        let excluded = ["majority", "mistyped"].map(str::to_owned);
        assert_eq!(
            body(&Health::of(READY, &excluded, fault)).await,
            (
                200,
                "{\"status\":\"ok\",\"reason\":\"\",\"role\":null,\"checks\":{\"data\":\"ok\",\"majority\":\"excluded\",\"disk\":\"ok\",\"drain\":\"ok\"},\
                 \"unknown_checks\":[\"mistyped\"]}\n"
                    .to_owned()
            )
        );
    }

    #[tokio::test]
    async fn a_server_that_reads_its_data_is_alive_and_not_ready() {
        let slot = ContextSlot::default();
        let mut routes = Routes::new(slot.clone());
        add(&mut routes, &slot, &StartupStatus::default());
        for (path, status) in
            [("/livez", 200), ("/readyz", 503), ("/health", 503), ("/health?exclude=data", 200)]
        {
            let response = routes.answer(Request::of_test(Method::GET, path, &[], "")).await;
            assert_eq!(response.status().as_u16(), status, "{path}");
        }
    }

    #[test]
    fn a_thread_has_one_pending_probe_at_a_time() {
        let (mut probe, mut asked) = (None, Vec::new());
        assert_eq!(pending_time(&mut probe, |answer| asked.push(answer)), Duration::ZERO);
        while pending_time(&mut probe, |answer| asked.push(answer)) < Duration::from_millis(2) {}
        assert_eq!(asked.len(), 1);
        asked.pop().unwrap().send(()).unwrap();
        assert_eq!(pending_time(&mut probe, |answer| asked.push(answer)), Duration::ZERO);
        assert_eq!(asked.len(), 1, "it has answered, and is asked again");
        // A thread that has exited is not stuck.
        asked.clear();
        assert_eq!(pending_time(&mut probe, drop), Duration::ZERO);
        assert_eq!(pending_time(&mut probe, drop), Duration::ZERO);
    }
}
