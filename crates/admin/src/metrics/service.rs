//! The notes and metrics that derive from the measurement of service.

use std::sync::Arc;

use ostler_diagnosis::events::Slowdown;
use ostler_diagnosis::health::reason::Reason;
use ostler_engine::ServiceView;
use ostler_platform::clock;
use ostler_runtime::stats::{Metric, Mode, Number, Value};
use ostler_types::time::Millis;

use super::slowdown::{Assessment, Stage, Stall};
use super::{Metrics, Trouble};

impl Metrics {
    pub(crate) fn service(&self) -> Arc<ServiceView> {
        self.sources.ensemble.service()
    }

    fn assess<T>(&self, find: impl FnOnce(Assessment<'_>) -> Option<T>) -> Option<T> {
        // A full log also stops writes, and is reported as such.
        if self.troubles().any(|trouble| matches!(trouble, Trouble::Log(_) | Trouble::LogElsewhere(_))) {
            return None;
        }
        let now = clock::now();
        let stall = self.sources.recorder.last_stall(now);
        let stall = stall.map(|(began, ended)| Stall { length: ended.since(began), age: now.since(ended) });
        find(Assessment::new(&self.service(), self.sources.slow_request, now)?.after_stall(stall))
    }

    pub(crate) fn slow_requests(&self) -> Option<(Stage, Slowdown)> {
        self.mode().filter(|&mode| mode != Mode::ReadOnly)?;
        self.assess(|assessment| assessment.requests(&mut self.last_cause.lock()))
    }

    pub(crate) fn slow_disk(&self) -> Option<Slowdown> {
        self.assess(|assessment| assessment.disk())
    }

    /// Returns the findings about requests and the disk. Slow requests that name this disk make the second redundant.
    pub(crate) fn slowdowns(&self) -> Vec<Slowdown> {
        let requests = self.slow_requests().map(|(_, slowdown)| slowdown);
        let is_new = |disk: &Slowdown| requests.iter().all(|known| !known.disks.contains(&disk.disks[0]));
        let disk = self.slow_disk().filter(is_new);
        requests.into_iter().chain(disk).collect()
    }

    /// Returns the cause and the remedy if disks keep this server from serving.
    pub(crate) fn blocking_disks(&self) -> Option<Reason> {
        self.assess(|assessment| assessment.blocking_disks())
    }

    /// Returns the cause and the remedy of a late contact with the quorum.
    pub(crate) fn contact_delay(&self, has_leader: bool) -> Option<Reason> {
        self.assess(|assessment| assessment.contact_delay(has_leader))
    }

    /// Whether this server sends its clients to other servers for maintenance.
    pub(crate) fn is_drained(&self) -> bool {
        self.sources.lease.is_drained()
    }

    pub(super) fn service_rows(&self) -> Vec<Metric> {
        let view = self.service();
        let Some(own) = view.member(view.own) else { return Vec::new() };
        let level = |slowdown: &Slowdown| 1 + u64::from(slowdown.is_severe);
        let seconds = |time: Millis| Number::from(time.to_duration().as_secs_f64());
        let by_stage = |value: &dyn Fn(Stage) -> Number| {
            Value::Gauges(Stage::ALL.map(|stage| (stage.name().to_owned(), value(stage))).into())
        };
        let slow = self.slow_requests();
        let slowness =
            |stage| slow.iter().find(|(slowest, _)| *slowest == stage).map_or(0, |(_, it)| level(it));
        let round_trips = view.members.iter().filter_map(|member| {
            Some((member.server.to_string(), seconds(own.report.round_trip(member.node)?.recent)))
        });
        vec![
            Metric::gauge(
                "ostler_request_time_seconds",
                "Time that a write takes now, seconds",
                seconds(own.report.times.total()),
            ),
            Metric {
                name: "ostler_stage_time_seconds",
                help: "Time that each stage of a request takes now, seconds",
                value: by_stage(&|stage| seconds(stage.time(own))),
            },
            Metric::gauge(
                "ostler_fsync_age_seconds",
                "Time that the disk has spent on its unfinished log write, seconds",
                seconds(own.report.times.fsync_age),
            ),
            Metric {
                name: "ostler_round_trip_seconds",
                help: "Round trip to each other server, seconds",
                value: Value::Gauges(round_trips.collect()),
            },
            Metric {
                name: "ostler_slow_requests",
                help: "For the slowest stage, 1 if requests are slow and 2 if they are very slow; otherwise 0",
                value: by_stage(&|stage| slowness(stage).into()),
            },
            Metric::gauge(
                "ostler_slow_disk",
                "1 if the log's disk is slow, 2 if it is very slow or not responding; otherwise 0",
                self.slow_disk().as_ref().map_or(0, level),
            ),
            Metric::gauge(
                "ostler_drained",
                "1 if an operator has drained this server",
                u64::from(own.report.is_drained),
            ),
        ]
    }
}
