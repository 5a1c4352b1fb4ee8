//! Measures each tenant's sessions, watches and write rate over the whole ensemble.
//!
//! A server counts its own clients exactly, and adds what the other servers have last reported.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Buf, BufMut};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::token_bucket::TokenBucket;
use ostler_types::{NodeId, SessionId};
use parking_lot::Mutex;

use crate::TenantUse;
use crate::class::hash;

const REPORT_INTERVAL_MS: Millis = Millis(100);
/// Validity period of a report. A server that is down cannot withdraw it.
const REPORT_TTL_MS: Millis = Millis(2_000);
/// Period over which the write rate is measured.
const RATE_PERIOD_MS: Millis = Millis(1_000);
/// An idle tenant may send the writes of this many nanoseconds at once.
const BURST_NS: u64 = 200 * NS_PER_MS;
const NS_PER_MS: u64 = 1_000_000;

/// One server's report about one tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UsageReport {
    /// Hash of the tenant's name.
    pub tenant: u64,
    pub used: TenantUse,
    /// Whether writes have recently waited for the tenant's rate.
    pub is_limited: bool,
}

impl UsageReport {
    pub fn put(&self, out: &mut impl BufMut) {
        let TenantUse { sessions, watches, writes_per_second } = self.used;
        out.put_u64(self.tenant);
        for count in [sessions, watches, writes_per_second] {
            out.put_u32(count.try_into().unwrap_or(u32::MAX));
        }
        out.put_u8(self.is_limited.into());
    }

    /// Returns `None` if the input is truncated.
    pub fn read(input: &mut impl Buf) -> Option<UsageReport> {
        let tenant = input.try_get_u64().ok()?;
        let mut count = || input.try_get_u32().ok().map(u64::from);
        let used = TenantUse { sessions: count()?, watches: count()?, writes_per_second: count()? };
        Some(UsageReport { tenant, used, is_limited: input.try_get_u8().ok()? != 0 })
    }
}

/// A session that was refused at a tenant's limit. Every server must know it, because the limit spares other sessions that reconnect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RefusedSession {
    /// Hash of the tenant's name.
    pub tenant: u64,
    pub session: SessionId,
    /// The validity period. It is zero once the session is admitted.
    pub ttl: Millis,
}

impl RefusedSession {
    pub fn put(&self, out: &mut impl BufMut) {
        out.put_u64(self.tenant);
        out.put_i64(self.session.0);
        out.put_u32(self.ttl.get().try_into().unwrap_or(u32::MAX));
    }

    /// Returns `None` if the input is truncated.
    pub fn read(input: &mut impl Buf) -> Option<RefusedSession> {
        let (tenant, session) = (input.try_get_u64().ok()?, SessionId(input.try_get_i64().ok()?));
        Some(RefusedSession { tenant, session, ttl: input.try_get_u32().ok()?.into() })
    }
}

/// A session that asks to be counted for a tenant.
#[derive(Clone, Copy, Debug)]
pub struct Applicant {
    pub session: SessionId,
    pub timeout: Millis,
    /// Set if it may have used the tenant before. It then keeps its access, unless it is known to have been refused.
    pub may_be_member: bool,
}

#[derive(Debug, Default)]
struct Meter {
    local: TenantUse,
    remote: BTreeMap<NodeId, (UsageReport, MonoTime)>,
    /// The sessions that any server has refused, each with the end of that record.
    refused: BTreeMap<SessionId, MonoTime>,
    /// This server's changes of `refused` since its last report.
    unreported: Vec<(SessionId, Millis)>,
    /// Operations written since `period_start`.
    written: u64,
    period_start: MonoTime,
    /// A token is a nanosecond, so that the cost of a write can follow this server's part of the rate.
    bucket: TokenBucket,
    /// The limit under which tokens were last taken.
    rate: u64,
    limited_until: MonoTime,
    /// Whether the last report showed any use.
    was_used: bool,
}

impl Meter {
    fn reports(&self, now: MonoTime) -> impl Iterator<Item = &UsageReport> {
        self.remote.values().filter(move |(_, at)| now.since(*at) < REPORT_TTL_MS).map(|(report, _)| report)
    }

    fn total(&self, now: MonoTime) -> TenantUse {
        self.reports(now).fold(self.local, |sum, UsageReport { used, .. }| TenantUse {
            sessions: sum.sessions + used.sessions,
            watches: sum.watches + used.watches,
            writes_per_second: sum.writes_per_second + used.writes_per_second,
        })
    }

    fn admits(&mut self, applicant: Applicant, limit: Option<u64>, now: MonoTime) -> bool {
        let Applicant { session, timeout, may_be_member } = applicant;
        let left = self.refused.get(&session).map_or(Millis::ZERO, |until| until.since(now));
        let was_refused = left > Millis::ZERO;
        let is_admitted =
            may_be_member && !was_refused || limit.is_none_or(|limit| self.total(now).sessions < limit);
        // A client can take more than a timeout to reconnect if there is an election.
        let (ttl, is_due) =
            if is_admitted { (Millis::ZERO, was_refused) } else { (timeout * 3, left < timeout * 2) };
        if is_due {
            self.refused.insert(session, now + ttl);
            self.unreported.push((session, ttl));
        }
        is_admitted
    }

    /// Nanoseconds between two operations on this server. The servers that are at the limit divide what the others leave,
    /// and get at least an equal part.
    fn interval_ns(&self, now: MonoTime) -> u64 {
        let (mut left, mut limited, mut writing) = (self.rate, 1, 1);
        for report in self.reports(now).filter(|it| it.is_limited || it.used.writes_per_second > 0) {
            writing += 1;
            if report.is_limited {
                limited += 1;
            } else {
                left = left.saturating_sub(report.used.writes_per_second);
            }
        }
        let interval =
            |servers: u64, rate| (servers * 1_000 * NS_PER_MS).checked_div(rate).unwrap_or(u64::MAX);
        interval(limited, left).min(interval(writing, self.rate))
    }
}

/// The meters of the tenants that are in use.
#[derive(Debug, Default)]
pub struct Meters {
    meters: Mutex<BTreeMap<u64, Arc<Mutex<Meter>>>>,
    next_report: Mutex<MonoTime>,
}

impl Meters {
    /// Returns a connection's empty part of a tenant's use.
    pub fn open(&self, tenant: &str) -> Membership {
        let meter = self.meters.lock().entry(hash(tenant.as_bytes())).or_default().clone();
        Membership { meter, is_admitted: false, watches: 0, counts_watches: false }
    }

    pub(crate) fn total(&self, tenant: &str, now: MonoTime) -> TenantUse {
        self.meters
            .lock()
            .get(&hash(tenant.as_bytes()))
            .map(|meter| meter.lock().total(now))
            .unwrap_or_default()
    }

    /// Returns this server's reports and refusals if they are due, and drops unused meters.
    pub fn take_reports(&self, now: MonoTime) -> (Vec<UsageReport>, Vec<RefusedSession>) {
        let (mut reports, mut refused, mut next_report) = (Vec::new(), Vec::new(), self.next_report.lock());
        if now < *next_report {
            return (reports, refused);
        }
        *next_report = now + REPORT_INTERVAL_MS;
        self.meters.lock().retain(|&tenant, shared| {
            let mut meter = shared.lock();
            let period = now.since(meter.period_start);
            if period >= RATE_PERIOD_MS {
                meter.local.writes_per_second = (meter.written * 1_000).div_ceil(period.get());
                (meter.written, meter.period_start) = (0, now);
                meter.refused.retain(|_, until| now < *until);
            }
            refused.extend(meter.unreported.drain(..).map(|(session, ttl)| RefusedSession {
                tenant,
                session,
                ttl,
            }));
            meter.remote.retain(|_, (_, at)| now.since(*at) < REPORT_TTL_MS);
            // A debt of a millisecond or more outlives the connections, so that reconnecting does not evade the rate.
            let has_debt = meter.bucket.refilled_to(NS_PER_MS - 1, NS_PER_MS) > now;
            let is_used = meter.local != TenantUse::default() || meter.written > 0 || has_debt;
            if std::mem::replace(&mut meter.was_used, is_used) || is_used {
                reports.push(UsageReport {
                    tenant,
                    used: meter.local,
                    is_limited: now < meter.limited_until,
                });
            }
            is_used || !meter.remote.is_empty() || !meter.refused.is_empty() || Arc::strong_count(shared) > 1
        });
        (reports, refused)
    }

    /// Records another server's refusals.
    pub fn record_refusals(&self, refused: Vec<RefusedSession>, now: MonoTime) {
        let mut meters = self.meters.lock();
        for RefusedSession { tenant, session, ttl } in refused {
            meters.entry(tenant).or_default().lock().refused.insert(session, now + ttl);
        }
    }

    /// Records another server's reports.
    pub fn record_reports(&self, node: NodeId, reports: Vec<UsageReport>, now: MonoTime) {
        let mut meters = self.meters.lock();
        for report in reports {
            meters.entry(report.tenant).or_default().lock().remote.insert(node, (report, now));
        }
    }
}

/// One connection's part of a tenant's use. Dropping it releases the session and its watches.
#[derive(Debug)]
pub struct Membership {
    meter: Arc<Mutex<Meter>>,
    is_admitted: bool,
    watches: u64,
    counts_watches: bool,
}

impl Membership {
    /// Counts the session, unless the tenant has `limit` others. Returns whether it is counted.
    pub fn admit(&mut self, applicant: Applicant, limit: Option<u64>, now: MonoTime) -> bool {
        if !self.is_admitted {
            let mut meter = self.meter.lock();
            self.is_admitted = meter.admits(applicant, limit, now);
            meter.local.sessions += u64::from(self.is_admitted);
        }
        self.is_admitted
    }

    pub fn is_admitted(&self) -> bool {
        self.is_admitted
    }

    pub fn counts_watches(&self) -> bool {
        self.counts_watches
    }

    pub fn has_uncounted_watches(&self) -> bool {
        self.watches > self.counted_watches()
    }

    fn counted_watches(&self) -> u64 {
        if self.counts_watches { self.watches } else { 0 }
    }

    pub fn clear_watches(&mut self) {
        self.meter.lock().local.watches -= self.counted_watches();
        self.watches = 0;
    }

    /// The connection's watches count for the tenant from the first that `is_permitted`.
    pub fn add_watches(&mut self, change: i64, is_permitted: impl FnOnce() -> bool) {
        let before = self.counted_watches();
        self.watches = self.watches.saturating_add_signed(change);
        self.counts_watches = self.counts_watches || change > 0 && is_permitted();
        let local = &mut self.meter.lock().local;
        local.watches = local.watches - before + self.counted_watches();
    }

    /// Returns the time at which a write may proceed under `rate` operations per second, and counts it. Returns `None`
    /// without counting it if that time is after `latest`.
    pub fn reserve(
        &self,
        operations: u64,
        rate: Option<u64>,
        latest: MonoTime,
        now: MonoTime,
    ) -> Option<MonoTime> {
        let (mut meter, mut at) = (self.meter.lock(), now);
        if let Some(rate) = rate {
            // A raised limit takes effect at once.
            if std::mem::replace(&mut meter.rate, rate) < rate {
                meter.bucket = TokenBucket::full_at(now);
            }
            meter.bucket.refill(NS_PER_MS, Millis(1), now);
            at = at.max(meter.bucket.refilled_to(BURST_NS, NS_PER_MS));
            if at > now {
                meter.limited_until = at + RATE_PERIOD_MS / 2;
            }
            if at > latest {
                return None;
            }
            let cost = operations.saturating_mul(meter.interval_ns(now));
            meter.bucket.take(cost);
        }
        meter.written += operations;
        Some(at)
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        let local = &mut self.meter.lock().local;
        local.sessions -= u64::from(self.is_admitted);
        local.watches -= self.counted_watches();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: MonoTime = MonoTime(10_000);
    const NEW: Applicant = Applicant { session: SessionId(1), timeout: Millis(300), may_be_member: false };

    impl Meters {
        fn join(&self, tenant: &str, limit: Option<u64>, now: MonoTime) -> Option<Membership> {
            let mut membership = self.open(tenant);
            membership.admit(NEW, limit, now).then_some(membership)
        }
    }

    fn exchange(servers: &[Meters], now: MonoTime) {
        for (from, sender) in servers.iter().enumerate() {
            let (reports, refused) = sender.take_reports(now);
            for (_, receiver) in servers.iter().enumerate().filter(|&(to, _)| to != from) {
                receiver.record_reports(NodeId(from as u64), reports.clone(), now);
                receiver.record_refusals(refused.clone(), now);
            }
        }
    }

    #[test]
    fn a_refused_session_does_not_pass_the_limit_by_moving() {
        let (servers, mut now) = (<[Meters; 2]>::default(), START);
        let mut admits = |server: usize, may_be_member, limit| {
            now += REPORT_INTERVAL_MS;
            exchange(&servers, now);
            servers[server].open("a").admit(Applicant { may_be_member, ..NEW }, Some(limit), now)
        };
        assert!(admits(1, true, 0));
        assert!((0..30).all(|_| !admits(0, false, 0)));
        assert!(!admits(1, true, 0));
        assert!(admits(1, true, 1));
        assert!(admits(0, true, 0), "it is a member now");
    }

    /// Writes per second of each server under a limit of 300, if its client tries one write every so many milliseconds.
    fn rates(every_ms: [u64; 3]) -> [u64; 3] {
        let servers: [Meters; 3] = Default::default();
        let members = servers.each_ref().map(|server| server.join("a", None, START).unwrap());
        let (mut next, mut written) = ([START; 3], [0; 3]);
        for ms in 0..15_000 {
            let now = START + Millis(ms);
            exchange(&servers, now);
            for server in (0..3).filter(|&server| next[server] <= now).collect::<Vec<_>>() {
                let at = members[server].reserve(1, Some(300), MonoTime::MAX, now).unwrap();
                next[server] = at + Millis(every_ms[server]);
                written[server] += u64::from(ms >= 5_000);
            }
        }
        written.map(|count| (count + 5) / 10)
    }

    #[test]
    fn servers_divide_a_rate_by_demand() {
        assert_eq!(rates([1, 1, 1]), [100, 100, 100]);
        assert_eq!(rates([1, 100_000, 100_000]), [300, 0, 0]);
        assert_eq!(rates([1, 1, 50]), [140, 140, 20]);
    }

    #[test]
    fn sessions_count_over_all_servers_until_they_or_their_server_are_gone() {
        let servers: [Meters; 2] = Default::default();
        let join = |server: usize, ms| servers[server].join("a", Some(2), START + Millis(ms));
        let (first, _second) = (join(0, 0).unwrap(), join(0, 0).unwrap());
        exchange(&servers, START);
        assert!(join(0, 0).is_none() && join(1, 0).is_none());
        drop(first);
        exchange(&servers, START + Millis(100));
        let _third = join(1, 100).unwrap();
        assert!(join(1, 2_099).is_none() && join(1, 2_100).is_some());
    }

    #[test]
    fn a_debt_outlives_its_connection_but_not_a_raised_limit() {
        let meters = Meters::default();
        let write =
            |operations, rate, now| meters.join("a", None, now)?.reserve(operations, Some(rate), now, now);
        assert_eq!(write(100, 10, START), Some(START));
        (0..5).for_each(|second| drop(meters.take_reports(START + Millis(second * 1_000))));
        let later = START + Millis(5_000);
        assert_eq!((write(1, 10, later), write(1, 11, later)), (None, Some(later)));
        (6..9).for_each(|second| drop(meters.take_reports(START + Millis(second * 1_000))));
        assert!(meters.meters.lock().is_empty());
    }
}
