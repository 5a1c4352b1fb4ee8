//! During a flood on a healthy ensemble no client starves or loses its connection (`docs/reference/fairness.md`).
//!
//! Applying a command takes no virtual time, so a server without any scheduling would answer quickly here. The checker therefore also
//! counts the *work* that enters the history while a client waits.

use std::collections::BTreeMap;

use ostler_wire::Request;

use super::{CheckResult, violation};
use crate::client::RequestTag;
use crate::{Micros, Options};

/// The most work in the log under contention: the window and the longest command of a flood.
const LOG_WORK: u64 = 4_000 + 3_200;

/// Estimates the microseconds that a write takes. The manual equates 1,000 operations with 500 KB.
pub(crate) fn work_of(request: &Request<'_>) -> u64 {
    match request {
        Request::Multi(ops) => 4 + 2 * ops.len() as u64,
        Request::SetData { data: Some(data), .. } => 6 + data.len() as u64 / 250,
        _ => 6,
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    /// The longest wait for the next response.
    quiet_us: Micros,
    pub(crate) greedy_us: Micros,
    /// Unset with slow disks or links, where the window grows to a whole flood.
    counts_work: bool,
    /// Unset if the limits of a server may keep its clients from offering the leader their share.
    compares_shares: bool,
}

impl Bounds {
    pub(crate) fn of(options: &Options, has_usual_queues: bool) -> Bounds {
        let commit_us = options.scenario.commit_us();
        // With tight limits, a server may apply a single operation in each iteration.
        let factor = if options.is_tight { 5 } else { 1 };
        Bounds {
            quiet_us: 100_000 * factor + 3 * commit_us,
            greedy_us: 1_000_000 * factor + 50 * commit_us,
            counts_work: commit_us == 0,
            compares_shares: has_usual_queues && !options.is_tight,
        }
    }
}

#[derive(Debug)]
struct Waiting {
    is_quiet: bool,
    requests: usize,
    /// The time of the last response, or of the first request.
    since: Micros,
}

/// The greedy work of one client address.
#[derive(Debug, Default)]
struct Share {
    sent: u64,
    applied: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Fairness {
    /// Set during the flood.
    bounds: Option<Bounds>,
    waiting: BTreeMap<usize, Waiting>,
    /// The address and work of each.
    greedy_writes: BTreeMap<RequestTag, (u8, u64)>,
    /// The greedy work that was applied when each was sent.
    quiet_writes: BTreeMap<RequestTag, u64>,
    shares: BTreeMap<u8, Share>,
    pub(crate) checks: u64,
}

impl Fairness {
    pub(crate) fn begin(&mut self, bounds: Bounds) {
        self.bounds = Some(bounds);
    }

    pub(crate) fn end(&mut self) {
        *self = Fairness { checks: self.checks, ..Fairness::default() };
    }

    /// Returns whether a greedy client awaits a response.
    pub(crate) fn has_backlog(&self) -> bool {
        self.waiting.values().any(|waiting| !waiting.is_quiet)
    }

    pub(crate) fn sent(&mut self, client: usize, is_quiet: bool, now: Micros) {
        if self.bounds.is_some() {
            self.waiting.entry(client).or_insert(Waiting { is_quiet, requests: 0, since: now }).requests += 1;
        }
    }

    pub(crate) fn quiet_write(&mut self, mark: RequestTag) {
        if self.counts_work() {
            self.quiet_writes.insert(mark, self.applied_work());
        }
    }

    pub(crate) fn greedy_write(&mut self, mark: RequestTag, host: u8, work: u64) {
        if self.counts_work() {
            self.greedy_writes.insert(mark, (host, work));
            self.shares.entry(host).or_default().sent += work;
        }
    }

    /// Checks a response. `is_refused` is set if it reports a lack of capacity.
    pub(crate) fn answered(&mut self, client: usize, is_refused: bool, now: Micros) -> CheckResult {
        let Some(waiting) = self.waiting.get_mut(&client) else { return Ok(()) };
        self.checks += 1;
        (waiting.requests, waiting.since) = (waiting.requests - 1, now);
        if waiting.requests == 0 {
            self.waiting.remove(&client);
        }
        if is_refused {
            return violation!(Fairness, "a request of client {client} is refused during a flood");
        }
        Ok(())
    }

    /// Checks a write that appears in the history.
    pub(crate) fn applied(&mut self, mark: RequestTag) -> CheckResult {
        if let Some(before) = self.quiet_writes.remove(&mark) {
            let ahead = self.applied_work() - before;
            // The log may turn over while the write travels to the leader, and while it waits there for space.
            if ahead > 4 * LOG_WORK {
                return violation!(
                    Fairness,
                    "quiet client {} waits behind greedy work of {ahead} us",
                    mark.client
                );
            }
        }
        let Some((host, work)) = self.greedy_writes.remove(&mark) else { return Ok(()) };
        self.shares.entry(host).or_default().applied += work;
        if !self.bounds.is_some_and(|bounds| bounds.compares_shares) {
            return Ok(());
        }
        let own = self.shares[&host].applied;
        for (other, Share { applied, .. }) in
            self.shares.iter().filter(|(_, share)| share.applied < share.sent)
        {
            if own > applied + 3 * LOG_WORK {
                return violation!(
                    Fairness,
                    "host {host} got {own} us of work, and host {other} still waits after {applied} us"
                );
            }
        }
        Ok(())
    }

    /// Checks that every waiting client has had a response recently.
    pub(crate) fn look(&self, now: Micros) -> CheckResult {
        let Some(bounds) = self.bounds else { return Ok(()) };
        for (client, waiting) in &self.waiting {
            let (kind, most) =
                if waiting.is_quiet { ("quiet", bounds.quiet_us) } else { ("greedy", bounds.greedy_us) };
            if now > waiting.since + most {
                return violation!(
                    Fairness,
                    "{kind} client {client} gets no response for {} ms",
                    most / 1_000
                );
            }
        }
        Ok(())
    }

    /// Checks the end of a quiet or greedy client's connection. An expiry would end it too.
    pub(crate) fn disconnected(&self, client: usize) -> CheckResult {
        if self.bounds.is_some() {
            return violation!(Fairness, "client {client} loses its connection during a flood");
        }
        Ok(())
    }

    fn counts_work(&self) -> bool {
        self.bounds.is_some_and(|bounds| bounds.counts_work)
    }

    fn applied_work(&self) -> u64 {
        self.shares.values().map(|share| share.applied).sum()
    }
}
