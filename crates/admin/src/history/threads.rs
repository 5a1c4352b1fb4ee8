//! The threads that keep the history. They are separate so that neither an unresponsive peer nor a hung disk delays the observations.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use ostler_datadir::lost_data;
use ostler_diagnosis::events::Observer;
use ostler_engine::TransferReason;
use ostler_peers::Asked;
use ostler_platform::clock;
use ostler_platform::random::random_id;
use ostler_platform::side_task::{self, SideThread};
use ostler_runtime::disk::history_files::HistoryFiles;
use ostler_runtime::faults::Transfer;

use super::journal::History;
use super::lost_sessions::RecoveryWatch;
use super::refusals::RefusalWatch;
use super::{charts, exchange, reading};
use crate::approaching_limits::LimitWatch;

/// Interval between readings of the server's state, in milliseconds. It divides the interval of the charts.
const READING_MS: i64 = 500;
/// A reading is up to this late.
const JITTER_MS: u64 = 200;
/// Interval between searches for lost sessions and their returns, and between writes of the recent history.
const WORK_INTERVAL: Duration = Duration::from_secs(1);

/// The threads that keep the history.
pub struct HistoryThreads {
    history: Arc<History>,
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
    pub fn start(history: &Arc<History>) -> std::io::Result<HistoryThreads> {
        let server = &history.server;
        let mut files = HistoryFiles::new(&server.config.data);
        let started_ms = server.metrics.started_ms();
        let mut observer =
            Observer::new(server.server_id(), started_ms, env!("CARGO_PKG_VERSION"), files.has_older_data());
        files.load(&history.journal);
        let set_aside = lost_data::last_set_aside(&server.config.data.data_dir);
        if set_aside.is_some_and(|aside| aside.unix_seconds() as i64 >= started_ms / 1_000) {
            observer.repaired(server.metrics.status().node.0);
        }
        *history.observer.lock() = Some(observer);
        observe(history);

        let mut running = Vec::new();
        let mut parts = || {
            let (sender, stop) = channel();
            running.push(sender);
            (history.clone(), stop)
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
            let journal = &saved.journal;
            files.save_all(journal, Instant::now());
            while is_running(&stop, WORK_INTERVAL) {
                files.save(journal, Instant::now());
            }
            files.save_all(journal, Instant::now());
        })?;
        Ok(HistoryThreads { history: history.clone(), running, saver })
    }

    /// Records a graceful stop and announces it to the other servers, which could not tell it from a crash otherwise.
    pub fn stop(self) -> StoppingHistory {
        let history = &self.history;
        let stop = |observer: &mut Observer| observer.stop(&mut history.journal.lock(), clock::wall_ms());
        let update = history.observer.lock().as_mut().map(stop).unwrap_or_default();
        drop(self.running);
        StoppingHistory { saver: self.saver, announcements: exchange::announce(update, history) }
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

fn observe(history: &History) {
    let reading = reading::read(history);
    let slowdowns = history.server.metrics.slowdowns();
    let notices = history.server.metrics.notices(reading.now_ms);
    if let Some(observer) = &mut *history.observer.lock() {
        for Transfer { to, term, reason, at_ms } in history.server.resources.faults().take_transfers() {
            let is_fault = matches!(reason, TransferReason::Penalty(_) | TransferReason::Disk);
            observer.transferred(to.get(), term.0, reason.to_string(), is_fault, at_ms);
        }
        observer.drained(history.server.metrics.is_drained(), reading.now_ms);
        observer.slowdowns(&slowdowns, reading.now_ms);
        observer.notices(&notices, reading.now_ms);
        observer.observe(&mut history.journal.lock(), &reading);
    }
    charts::sample(history, reading.now_ms);
    let (begun, has_ended) = history.logged.lock().observe(slowdowns, reading.now_ms);
    begun.iter().for_each(|new| tracing::warn!("{}; {}", new.condition(), new.remedy));
    if has_ended {
        tracing::info!("the slowdown has ended");
    }
}

/// Copies the peers' journals, and follows lost sessions and approaching limits.
fn follow(history: &History, stop: &Receiver<()>) {
    let (mut watch, mut limits) = (RecoveryWatch::default(), LimitWatch::default());
    for is_due in [true, false].into_iter().cycle() {
        if is_due || !history.is_current() {
            exchange::pull(history);
        }
        // Without the journals of the others, a restart of this server would look like an outage.
        if history.is_current() {
            let outages = history.journal.lock().outages();
            history.server.recorder.set_outages(outages);
        }
        watch.run(history);
        limits.run(&history.server);
        if !is_running(stop, WORK_INTERVAL) {
            return;
        }
    }
}
