//! Runs the lookups of host names, keeps their results, and measures the time for which callers have had none.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::time::error::Elapsed;

/// Time to wait for a lookup if an earlier result can be used.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(200);
/// Time for which a result can be used. The JVM caches addresses for as long by default.
const MAX_AGE: Duration = Duration::from_secs(30);
/// Limit on the time that a timeout does not count. glibc tries three name servers twice, for 5 s each.
const MAX_UNCOUNTED: Duration = Duration::from_secs(30);

type Answer = Result<Vec<SocketAddr>, Arc<io::Error>>;

#[derive(Default)]
pub(super) struct Lookups(Mutex<State>);

#[derive(Default)]
struct State {
    running: HashMap<String, Running>,
    finished: HashMap<String, Finished>,
    /// The start of the current period in which a lookup is awaited.
    awaited_since: Option<Instant>,
    /// The length of all earlier such periods.
    awaited_before: Duration,
}

struct Running {
    answer: watch::Receiver<Option<Answer>>,
    /// Whether a caller has had no earlier result. It stays set after the caller's timeout, because another attempt follows.
    is_awaited: bool,
}

#[derive(Clone)]
struct Finished {
    answer: Answer,
    at: Instant,
    was_slow: bool,
}

impl Lookups {
    /// Returns the addresses of `host`. `lookup` may block, and is called only if no other lookup of `host` is running.
    pub(super) async fn resolve(
        self: &Arc<Self>,
        host: &str,
        lookup: impl FnOnce(&str) -> io::Result<Vec<SocketAddr>> + Send + 'static,
    ) -> io::Result<Vec<SocketAddr>> {
        let (mut receiver, last) = self.join(host, lookup)?;
        let next = async {
            let answer = receiver.wait_for(Option::is_some).await.ok().and_then(|answer| answer.clone());
            answer.expect("the thread sends an answer before it ends")
        };
        let answer = match last {
            None => next.await,
            Some(last) if last.was_slow => last.answer,
            Some(last) => tokio::time::timeout(REFRESH_TIMEOUT, next).await.unwrap_or(last.answer),
        };
        answer.map_err(|error| io::Error::new(error.kind(), error))
    }

    /// See [`timeout`](super::timeout).
    pub(super) async fn timeout<F: Future + Unpin>(
        &self,
        limit: Duration,
        mut future: F,
    ) -> Result<F::Output, Elapsed> {
        let (began, awaited_before, mut left) = (tokio::time::Instant::now(), self.awaited(), limit);
        loop {
            let result = tokio::time::timeout(left, &mut future).await;
            let uncounted = self.awaited().saturating_sub(awaited_before).min(MAX_UNCOUNTED);
            left = limit.saturating_add(uncounted).saturating_sub(began.elapsed());
            if result.is_ok() || left.is_zero() {
                return result;
            }
        }
    }

    /// Starts a lookup unless one is running. Returns the channel of its answer, and the last result if that can be used.
    fn join(
        self: &Arc<Self>,
        host: &str,
        lookup: impl FnOnce(&str) -> io::Result<Vec<SocketAddr>> + Send + 'static,
    ) -> io::Result<(watch::Receiver<Option<Answer>>, Option<Finished>)> {
        let mut state = self.lock();
        state.finished.retain(|_, finished| finished.at.elapsed() < MAX_AGE);
        if !state.running.contains_key(host) {
            let ((sender, answer), lookups, name) = (watch::channel(None), Arc::clone(self), host.to_owned());
            // Not a blocking task of the runtime, whose shutdown would wait for the name server.
            std::thread::Builder::new().name("ostler-lookup".to_owned()).spawn(move || {
                let began = Instant::now();
                let answer = lookup(&name).map_err(Arc::new);
                lookups.finish(name, answer.clone(), began);
                sender.send_replace(Some(answer));
            })?;
            state.running.insert(host.to_owned(), Running { answer, is_awaited: false });
        }
        let last = state.finished.get(host).cloned();
        if last.is_none() {
            state.awaited_since.get_or_insert_with(Instant::now);
        }
        let running = state.running.get_mut(host).expect("the lookup ends only under the lock");
        running.is_awaited |= last.is_none();
        Ok((running.answer.clone(), last))
    }

    fn finish(&self, host: String, answer: Answer, began: Instant) {
        let (mut state, at) = (self.lock(), Instant::now());
        state.running.remove(&host);
        state.finished.insert(host, Finished { answer, at, was_slow: at - began > REFRESH_TIMEOUT });
        if !state.running.values().any(|running| running.is_awaited)
            && let Some(since) = state.awaited_since.take()
        {
            state.awaited_before += at - since;
        }
    }

    /// Returns the total time in which any lookup has been awaited.
    fn awaited(&self) -> Duration {
        let state = self.lock();
        state.awaited_before + state.awaited_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::pin::pin;
    use std::sync::mpsc::{Sender, channel};

    use super::*;

    const SHORT: Duration = Duration::from_millis(50);

    type Found = io::Result<Vec<SocketAddr>>;

    fn at(host: u8) -> Vec<SocketAddr> {
        vec![([127, 0, 0, host], 0).into()]
    }

    /// Returns a lookup that blocks until its result is sent, or the sender is dropped.
    fn delayed() -> (Sender<Found>, impl FnOnce(&str) -> Found + Send) {
        let (sender, receiver) = channel();
        (sender, move |_: &str| receiver.recv().map_err(io::Error::other)?)
    }

    async fn wait_until_finished(lookups: &Lookups) {
        while !lookups.lock().running.is_empty() {
            tokio::time::sleep(SHORT).await;
        }
    }

    #[tokio::test]
    async fn attempts_that_time_out_share_a_lookup_whose_late_answer_serves_the_next() {
        let (lookups, (answer, first)) = (Arc::<Lookups>::default(), delayed());
        assert!(tokio::time::timeout(SHORT, lookups.resolve("zk", first)).await.is_err());
        assert!(tokio::time::timeout(SHORT, lookups.resolve("zk", |_| Ok(at(2)))).await.is_err());
        answer.send(Ok(at(1))).unwrap();
        wait_until_finished(&lookups).await;
        let (_silence, refresh) = delayed();
        assert_eq!(lookups.resolve("zk", refresh).await.unwrap(), at(1));
    }

    #[tokio::test]
    async fn a_failure_replaces_the_addresses_and_an_old_result_is_not_used() {
        let lookups = Arc::<Lookups>::default();
        assert_eq!(lookups.resolve("zk", |_| Ok(at(1))).await.unwrap(), at(1));
        let _either = lookups.resolve("zk", |_| Err(io::Error::other("no such host"))).await;
        wait_until_finished(&lookups).await;
        let (_silence, refresh) = delayed();
        assert_eq!(lookups.resolve("zk", refresh).await.unwrap_err().to_string(), "no such host");
        lookups.lock().finished.get_mut("zk").unwrap().at -= MAX_AGE;
        let late = tokio::time::timeout(2 * REFRESH_TIMEOUT, lookups.resolve("zk", |_| Ok(at(2)))).await;
        assert!(late.is_err());
    }

    #[tokio::test]
    async fn a_timeout_does_not_count_the_wait_for_an_answer_but_counts_a_refresh() {
        let (lookups, (answer, first)) = (Arc::<Lookups>::default(), delayed());
        let mut lookup = pin!(lookups.resolve("zk", first));
        assert!(tokio::time::timeout(Duration::ZERO, &mut lookup).await.is_err());
        let mut limited = pin!(lookups.timeout(REFRESH_TIMEOUT, lookup));
        assert!(tokio::time::timeout(3 * REFRESH_TIMEOUT, &mut limited).await.is_err(), "it has not expired");
        answer.send(Ok(at(1))).unwrap();
        assert_eq!(limited.await.unwrap().unwrap(), at(1));

        let (_silence, refresh) = delayed();
        lookups.resolve("zk", refresh).await.unwrap();
        let expired = tokio::time::timeout(MAX_UNCOUNTED / 2, lookups.timeout(SHORT, pending::<()>())).await;
        assert!(expired.unwrap().is_err());
    }
}
