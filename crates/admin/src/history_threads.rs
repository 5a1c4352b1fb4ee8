//! Keeps this server's copy of the ensemble's history ([`ostler_diagnosis::events`]).
//!
//! ```text
//!  ostler-observe:  the state of this server, its counters ---.
//!  ostler-history:  the journals of the peers ----------------+--> Journal --> events, losses, history
//!                   on the leader: lost sessions, the tree ---'       '------> ostler-journal: files
//! ```
//!
//! The threads are separate so that neither an unresponsive peer nor a hung disk delays the observations.

mod limits;
mod reading;
mod refusals;

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use ostler_datadir::lost_data;
use ostler_diagnosis::events::{Observer, Slowdown};
use ostler_engine::TransferReason;
use ostler_peers::Asked;
use ostler_platform::clock;
use ostler_platform::random::random_id;
use ostler_platform::side_task::{self, SideThread};
use ostler_runtime::disk::history_files::HistoryFiles;
use ostler_runtime::faults::Transfer;

use self::limits::LimitWatch;
use self::refusals::RefusalWatch;
use crate::http::Context;
use crate::http::api::history;
use crate::http::api::journal::{RecoveryWatch, exchange};

/// Interval between readings of the server's state, in milliseconds. It divides the interval of the charts.
const READING_MS: i64 = 500;
/// A reading is up to this late.
const JITTER_MS: u64 = 200;
/// Interval between searches for lost sessions and their returns, and between writes of the recent history.
const WORK_INTERVAL: Duration = Duration::from_secs(1);

/// The threads that keep the history.
pub struct HistoryThreads {
    context: Arc<Context>,
    /// The threads exit when these are dropped.
    running: Vec<Sender<()>>,
    saver: SideThread,
}

/// The threads of a server that has announced its stop.
pub struct StoppingHistory {
    saver: SideThread,
    announcements: Vec<Asked>,
}

impl HistoryThreads {
    /// Loads the saved history, records the start of this server, and starts the threads.
    pub fn start(context: &Arc<Context>) -> std::io::Result<HistoryThreads> {
        let (server, shared) = (&context.server, &context.api.journal);
        let mut files = HistoryFiles::new(&server.config.data);
        let started_ms = server.metrics.started_ms();
        let mut observer =
            Observer::new(server.server_id(), started_ms, env!("CARGO_PKG_VERSION"), files.has_older_data());
        files.load(&shared.journal);
        let set_aside = lost_data::last_set_aside(&server.config.data.data_dir);
        if set_aside.is_some_and(|aside| aside.unix_seconds() as i64 >= started_ms / 1_000) {
            observer.repaired(server.metrics.status().node.0);
        }
        *shared.observer.lock() = Some(observer);
        observe(context);

        let mut running = Vec::new();
        let mut parts = || {
            let (sender, stop) = channel();
            running.push(sender);
            (context.clone(), stop)
        };
        let (observed, stop) = parts();
        let mut refusals = RefusalWatch::default();
        side_task::spawn("observe", move || {
            loop {
                // The random part keeps the wake-ups out of step with the period of a CPU limit.
                let jitter_ms = random_id() % JITTER_MS;
                let pause =
                    Duration::from_millis((READING_MS - clock::wall_ms() % READING_MS) as u64 + jitter_ms);
                let due = Instant::now() + pause;
                if !is_running(&stop, pause) {
                    return;
                }
                observed.server.metrics.record_scheduling_delay(due.elapsed());
                observe(&observed);
                refusals.run(&observed);
            }
        })?;
        // Detached, so that a stop does not wait for an unresponsive peer.
        let (followed, stop) = parts();
        side_task::spawn("history", move || follow(&followed, &stop))?;
        let (saved, stop) = parts();
        let saver = side_task::spawn("journal", move || {
            let journal = &saved.api.journal.journal;
            files.save_all(journal, Instant::now());
            while is_running(&stop, WORK_INTERVAL) {
                files.save(journal, Instant::now());
            }
            files.save_all(journal, Instant::now());
        })?;
        Ok(HistoryThreads { context: context.clone(), running, saver })
    }

    /// Records a graceful stop and announces it to the other servers, which could not tell it from a crash otherwise.
    pub fn stop(self) -> StoppingHistory {
        let shared = &self.context.api.journal;
        let stop = |observer: &mut Observer| observer.stop(&mut shared.journal.lock(), clock::wall_ms());
        let update = shared.observer.lock().as_mut().map(stop).unwrap_or_default();
        drop(self.running);
        StoppingHistory { saver: self.saver, announcements: exchange::announce(update, &self.context) }
    }
}

impl StoppingHistory {
    /// Waits until the history is saved, and the announcement is delivered or has timed out.
    pub fn join(self) {
        self.saver.join();
        exchange::wait_for_confirmation(self.announcements.into_iter().map(|asked| || asked.wait().is_ok()));
    }
}

fn is_running(stop: &Receiver<()>, pause: Duration) -> bool {
    stop.recv_timeout(pause) == Err(RecvTimeoutError::Timeout)
}

fn observe(context: &Context) {
    let shared = &context.api.journal;
    let reading = reading::read(context);
    let slowdowns = context.server.metrics.slowdowns();
    let notices = context.server.metrics.notices(reading.now_ms);
    if let Some(observer) = &mut *shared.observer.lock() {
        for Transfer { to, term, reason, at_ms } in context.server.resources.faults().take_transfers() {
            let is_fault = matches!(reason, TransferReason::Penalty(_) | TransferReason::Disk);
            observer.transferred(to.get(), term.0, reason.to_string(), is_fault, at_ms);
        }
        observer.drained(context.server.metrics.is_drained(), reading.now_ms);
        observer.slowdowns(&slowdowns, reading.now_ms);
        observer.notices(&notices, reading.now_ms);
        observer.observe(&mut shared.journal.lock(), &reading);
    }
    history::sample(context, reading.now_ms);
    let before = std::mem::replace(&mut *shared.logged.lock(), slowdowns.clone());
    log_changes(&before, &slowdowns);
}

fn log_changes(before: &[Slowdown], now: &[Slowdown]) {
    for new in now.iter().filter(|new| {
        !before
            .iter()
            .any(|old| old.is_same(new) && (old.cause == new.cause || old.duration_ms >= new.duration_ms))
    }) {
        tracing::warn!("{}; {}", new.condition(), new.remedy);
    }
    if now.is_empty() && !before.is_empty() {
        tracing::info!("the slowdown has ended");
    }
}

/// Copies the peers' journals, and follows lost sessions and approaching limits.
fn follow(context: &Context, stop: &Receiver<()>) {
    let (mut watch, mut limits) = (RecoveryWatch::default(), LimitWatch::default());
    for is_due in [true, false].into_iter().cycle() {
        if is_due || !exchange::is_current(context) {
            exchange::pull(context);
        }
        // Without the journals of the others, a restart of this server would look like an outage.
        if exchange::is_current(context) {
            let outages = context.api.journal.journal.lock().outages();
            context.server.recorder.set_outages(outages);
        }
        watch.run(context);
        limits.run(&context.server);
        if !is_running(stop, WORK_INTERVAL) {
            return;
        }
    }
}
