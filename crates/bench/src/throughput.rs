//! `ostler bench throughput`: generates request load and measures rate, latency and CPU cost.
//!
//! In a closed loop, each session keeps a fixed number of requests in flight and sends the next when a reply arrives.
//! In an open loop, requests are sent at a fixed rate and latency is measured from the scheduled send time, which
//! avoids coordinated omission when the server stalls. The generator shares the machine with the server, so its own
//! cost matters: frames are pre-encoded, and each batch of replies takes one read and one write.

pub(super) mod args;
pub(super) mod mix;
pub(super) mod profile;
pub(super) mod report;
mod schedule;
mod worker;
mod workload;

use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use super::process::UsageSample;
use super::report::{distribution, latency, new_histogram};
use super::verdict::{self, find_bottleneck};
use super::{Outcome, Result, report as reports, znodes};
pub(super) use args::{LoadArgs, ThroughputArgs};
use mix::Operation;
use ostler_cli::Progress;
use profile::Profile;
use report::{Measurement, OperationStats, ServerProcess};
use worker::{Counts, Notice, Shared, Stage, Worker};

/// Interval between progress updates.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// Measures once and prints the result.
pub(super) fn run(args: &ThroughputArgs) -> Result<Outcome> {
    let measurement = measure(args)?;
    reports::print(&measurement, args.target.json)?;
    Ok(measurement.outcome())
}

/// Prepares the znodes, measures, and removes them, also if the measurement failed.
pub(super) fn measure(args: &ThroughputArgs) -> Result<Measurement> {
    let (target, root) = (&args.target.target(), args.target.root.as_str());
    let profile = args.to_profile();
    let shape = profile.shape(&args.load);
    znodes::prepare(target, root, &shape, if profile.creates() { profile.sessions } else { 0 })?;
    let mut created = Vec::new();
    let measured = run_load(args, &profile, &mut created);
    let removed = match &measured {
        Ok(_) if args.load.keep => znodes::keep(target, root, &shape, &created),
        _ => znodes::remove(target, root),
    };
    let measurement = measured?;
    removed?;
    Ok(measurement)
}

fn run_load(args: &ThroughputArgs, profile: &Profile, created: &mut Vec<String>) -> Result<Measurement> {
    let pids = args.target.pids();
    let threads = args.load.threads.min(profile.sessions);
    let shared = Arc::new(Shared::default());
    let (notify, notices) = mpsc::channel();
    let workers: Vec<_> = (0..threads)
        .map(|thread| {
            // Distribute the sessions evenly, in consecutive ranges.
            let share = |n: u32| u64::from(profile.sessions) * u64::from(n) / u64::from(threads);
            let sessions = share(thread) as u32..share(thread + 1) as u32;
            let (args, profile, shared, notify) =
                (args.clone(), profile.clone(), shared.clone(), notify.clone());
            thread::spawn(move || {
                let outcome = Worker::run(&args, &profile, sessions, (thread, threads), &shared, &notify);
                if outcome.is_err() {
                    // The main thread may have given up already.
                    let _ = notify.send(Notice::Failed);
                }
                outcome
            })
        })
        .collect();

    let mut healthy = (0..threads).all(|_| matches!(notices.recv(), Ok(Notice::Ready)));
    let mut progress = Progress::new();
    // A failing thread ends the wait early.
    let mut wait = |time: Duration, what: &str| {
        let begun = Instant::now();
        while healthy && begun.elapsed() < time {
            healthy = notices.recv_timeout(PROGRESS_INTERVAL.min(time - begun.elapsed().min(time))).is_err();
            let answered = shared.answered.load(Ordering::Relaxed);
            progress.at(|| {
                let (at, all) = (begun.elapsed().as_secs_f64(), time.as_secs_f64());
                format!("{what}: {at:.0} of {all:.0} s, {answered} operations so far")
            });
        }
    };
    shared.set(Stage::WarmUp);
    wait(args.load.warmup, "warming up");
    let before = UsageSample::now(&pids);
    shared.set(Stage::Measure);
    wait(args.load.seconds, "measuring");
    shared.set(Stage::Stop);
    let after = UsageSample::now(&pids);

    let mut total = Counts::new();
    let mut failure = None;
    for worker in workers {
        match worker.join().expect("a worker does not panic") {
            Ok(counts) => total.add(counts),
            Err(error) => failure = Some(error),
        }
    }
    if let Some(error) = failure {
        return Err(error);
    }
    created.append(&mut total.created);
    Ok(measurement(args, profile, &total, &before?, &after?))
}

fn measurement(
    args: &ThroughputArgs,
    profile: &Profile,
    total: &Counts,
    before: &UsageSample,
    after: &UsageSample,
) -> Measurement {
    let operations = total.operations();
    // Derive the count from the rate, so that it covers the same window as the CPU samples.
    let in_window = total.operations_per_second * before.seconds_until(after);
    let per_operation = |us: f64| us / in_window.max(1.0);
    let server_process =
        before.servers.zip(after.servers).zip(before.server_us_until(after)).map(|((from, to), cpu_us)| {
            ServerProcess {
                cpu_us_per_operation: per_operation(cpu_us as f64),
                cpu_cores: cpu_us as f64 / 1e6 / before.seconds_until(after),
                resident_kib_before: from.resident_kib,
                resident_kib_after: to.resident_kib,
            }
        });
    let mut merged = new_histogram();
    let mut by_operation = Vec::new();
    for (operation, histogram) in Operation::ALL.into_iter().zip(&total.latencies) {
        merged.add(histogram).expect("all histograms have the same bounds");
        if !histogram.is_empty() {
            let figures = OperationStats {
                operation: operation.name(),
                operations: histogram.len(),
                latency_us: latency(histogram),
            };
            by_operation.push(figures);
        }
    }
    let latency_us = latency(&merged);
    let machine = before.machine_until(after, &total.generator);
    let schedule = args.rate.map(|rate| verdict::Schedule {
        rate,
        answered_per_second: total.operations_per_second,
        late_p50_us: total.late.value_at_quantile(0.5) as f64 / 1e3,
        late_p99_us: total.late.value_at_quantile(0.99) as f64 / 1e3,
    });
    let server_cores = server_process.as_ref().map(|server| server.cpu_cores);
    let (p50, p99) = (latency_us.p50, latency_us.p99);
    let shape = profile.shape(&args.load);
    Measurement {
        server: args.target.server.clone(),
        sessions: profile.sessions,
        outstanding: args.rate.is_none().then_some(profile.outstanding),
        mix: profile.name.clone(),
        value_bytes: shape.value_bytes,
        znodes: shape.znodes,
        siblings: shape.siblings,
        seconds: args.load.seconds.as_secs_f64(),
        operations,
        operations_per_second: total.operations_per_second,
        events: total.events,
        failed: total.failed,
        first_error: total.first_error,
        unanswered: total.unanswered,
        verdict: find_bottleneck(&total.generator, server_cores, machine, p50, p99, schedule),
        latency_us,
        distribution: distribution(&merged),
        by_operation,
        server_process,
        generator: total.generator,
        generator_cpu_us_per_operation: per_operation(
            total.generator.cpu_cores * 1e6 * before.seconds_until(after),
        ),
        schedule,
        machine,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BenchError;
    use crate::fake_server::{FakeServer, Fault};
    use crate::verdict::Limit;
    use clap::Parser;

    #[derive(Parser)]
    struct Program {
        #[command(flatten)]
        throughput: ThroughputArgs,
    }

    fn args(server: &FakeServer, line: &str) -> ThroughputArgs {
        let znodes = if line.contains("--znodes") { "" } else { "--znodes 20" };
        let fixed = "bench --sessions 5 --siblings 6 --seconds 0.2 --warmup 0.05 --server";
        let line = fixed
            .split(' ')
            .chain([server.address.as_str()])
            .chain(znodes.split_whitespace())
            .chain(line.split(' '));
        Program::parse_from(line).throughput
    }

    /// Doubles the duration until the sample is large enough. On a busy machine, a short run may get no CPU time.
    fn measure_at_least(operations: u64, mut args: ThroughputArgs) -> Measurement {
        loop {
            let measurement = measure(&args).unwrap();
            if measurement.operations >= operations {
                return measurement;
            }
            args.load.seconds *= 2;
            assert!(args.load.seconds.as_secs() < 30, "only {} operations", measurement.operations);
        }
    }

    #[test]
    fn every_operation_is_measured_and_nothing_is_left() {
        let server = FakeServer::start(Fault::Nothing);
        for more in
            ["--threads 1 --outstanding 3", "--threads 2", "--threads 9 --create-in shared", "--rate 3000"]
        {
            let mix = "--mix get=20,set=20,exists=10,children=10,create=20,delete=15,multi=5";
            let measurement = measure_at_least(400, args(&server, &format!("{mix} {more}")));
            let names: Vec<_> = measurement.by_operation.iter().map(|figures| figures.operation).collect();
            assert_eq!(names, Operation::ALL.map(Operation::name), "{more}");
            let sum: u64 = measurement.by_operation.iter().map(|figures| figures.operations).sum();
            assert_eq!(sum, measurement.operations);
            assert_eq!((measurement.failed, measurement.first_error), (0, None), "{more}");
            assert!(server.znodes().is_empty(), "{:?}", server.znodes());
        }
    }

    #[test]
    fn errors_are_counted() {
        let server = FakeServer::start(Fault::RefuseSets);
        let measurement = measure_at_least(1, args(&server, "--mix set --rate 500"));
        assert_eq!((measurement.failed, measurement.first_error), (measurement.operations, Some(-102)));
        assert_eq!(measurement.outcome().broken, measurement.failed);
    }

    #[test]
    fn a_request_of_a_profile_counts_as_failed_if_its_outcome_differs() {
        let server = FakeServer::start(Fault::RefuseSets);
        let failures = |requests: &str| {
            let profile = Some(Profile::with_requests(requests).unwrap());
            let measurement = measure_at_least(1, ThroughputArgs { profile, ..args(&server, "--rate 500") });
            assert!(server.znodes().is_empty());
            (measurement.failed / measurement.operations, measurement.first_error)
        };
        let expected = r#"[1, {"op": "get", "fails": true}], [1, {"op": "create", "fails": true}],
            [1, {"op": "children", "count": 3, "name_bytes": 20}]"#;
        assert_eq!(failures(expected), (0, None));
        // The error of a multi is in its results, not in the header.
        assert_eq!(failures(r#"[1, {"op": "multi", "ops": [{"op": "set"}]}]"#), (1, Some(-102)));
    }

    #[test]
    fn a_lost_connection_is_no_measurement_and_leaves_nothing_either() {
        let server = FakeServer::start(Fault::CloseOnSet);
        for more in ["--threads 2", "--rate 500"] {
            let error = measure(&args(&server, &format!("--mix set {more}"))).map(drop).unwrap_err();
            let lost = matches!(error, BenchError::ClosedByServer { .. } | BenchError::Socket { .. });
            assert!(lost, "{error}");
            assert!(server.znodes().is_empty(), "{:?}", server.znodes());
        }
    }

    #[test]
    fn a_slow_server_is_not_the_generators_fault() {
        let server = FakeServer::start(Fault::AnswerSlowly(Duration::from_millis(10)));
        let closed = measure_at_least(20, args(&server, "--outstanding 1"));
        assert_eq!(
            (closed.verdict.limit, closed.outcome().invalid),
            (Limit::Server, None),
            "{:?}",
            closed.verdict
        );
        assert!(closed.latency_us.p50 >= 10_000.0);
        // The queue grows, because latency is measured from the scheduled send time.
        let open = measure_at_least(200, args(&server, "--rate 2000"));
        assert_eq!(open.verdict.limit, Limit::Server, "{:?}", open.verdict);
        assert!(open.latency_us.max >= 100_000.0, "{:?}", open.latency_us);
        assert!(open.operations_per_second <= 1000.0, "{}", open.operations_per_second);
    }

    #[test]
    fn kept_znodes_are_reused() {
        let server = FakeServer::start(Fault::Nothing);
        for create_in in ["own", "shared"] {
            let line = format!("--mix set,create --keep --create-in {create_in}");
            measure(&args(&server, &line)).unwrap();
            // Root, parents, znodes.
            assert_eq!(server.znodes().len(), 1 + 4 + 20, "{create_in}");
            server.insert("/ostler-bench/d0000000/n0000003", b"still the same");
            measure(&args(&server, &line)).unwrap();
            assert_eq!(server.data("/ostler-bench/d0000000/n0000003"), b"still the same");
            // A different number of znodes cannot reuse them.
            measure(&args(&server, "--znodes 19")).unwrap();
            assert!(server.znodes().is_empty(), "{:?}", server.znodes());
        }
    }

    #[test]
    fn leftovers_are_removed_but_foreign_roots_are_not() {
        let server = FakeServer::start(Fault::CloseOnSet);
        server.insert("/ostler-bench", b"someone's data");
        server.insert("/ostler-bench/n0000000", b"someone's data");
        let error = measure(&args(&server, "--mix get")).map(drop).unwrap_err();
        assert!(matches!(error, BenchError::ForeignRoot { .. }), "{error}");
        assert_eq!(server.znodes().len(), 2);

        let server = FakeServer::start(Fault::Nothing);
        let create = args(&server, "--mix create");
        let shape = args(&server, "--mix children").to_profile().shape(&create.load);
        znodes::prepare(&server.address.as_str().into(), "/ostler-bench", &shape, 5).unwrap();
        server.insert("/ostler-bench/s00003/c000000001", b"");
        server.insert("/ostler-bench/v0000001", b"");
        assert_eq!(server.znodes().len(), 1 + 4 + 20 + 1 + 10 + 5 + 2);
        measure(&create).unwrap();
        assert!(server.znodes().is_empty(), "{:?}", server.znodes());
    }
}
