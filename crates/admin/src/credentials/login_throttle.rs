//! Throttles failed logins by address, and records them in the audit log.

use std::collections::HashMap;
use std::fmt::Display;
use std::hash::Hash;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ostler_engine::{Audit, AuditEntry};
use parking_lot::Mutex;

/// The failure count at which delays begin. Fewer failures are assumed to be typos.
const FREE_FAILURES: u32 = 3;
/// Maximum delay after a failure.
const MAX_DELAY: Duration = Duration::from_secs(60);
/// An address's failures are discarded after this time without a new failure.
const FORGET_AFTER: Duration = Duration::from_secs(15 * 60);
/// Maximum number of addresses tracked.
const MAX_ADDRESSES: usize = 10_000;

/// Failed logins by address.
#[derive(Default)]
pub struct LoginThrottle {
    failures: Mutex<HashMap<IpAddr, Failures>>,
    audit: Option<Arc<dyn Audit>>,
}

#[derive(Clone, Copy)]
struct Failures {
    count: u32,
    last: Instant,
}

impl Failures {
    /// Returns the delay required after the last failure.
    fn delay(&self) -> Duration {
        match self.count.checked_sub(FREE_FAILURES) {
            None => Duration::ZERO,
            Some(more) => Duration::from_secs(1 << more.min(6)).min(MAX_DELAY),
        }
    }
}

impl LoginThrottle {
    pub fn new(audit: Option<Arc<dyn Audit>>) -> LoginThrottle {
        LoginThrottle { audit, ..LoginThrottle::default() }
    }

    /// Returns the seconds that a throttled address must wait before its next attempt.
    pub(crate) fn seconds_to_wait(&self, address: IpAddr, now: Instant) -> Option<u64> {
        let failures = self.failures.lock();
        let failed = failures.get(&network(address))?;
        let left = failed.delay().saturating_sub(now.saturating_duration_since(failed.last));
        (!left.is_zero()).then(|| left.as_secs() + 1)
    }

    /// Clears the failures of an address after a known user has logged in from it.
    pub(crate) fn succeeded(&self, address: IpAddr) {
        self.failures.lock().remove(&network(address));
    }

    /// Records a failed login from this address.
    pub(crate) fn failed(&self, address: IpAddr, now: Instant, reason: impl Display) {
        if let Some(audit) = &self.audit {
            audit.record(AuditEntry::sessionless_login(address, format_args!("over HTTP: {reason}")));
        }
        let mut failures = self.failures.lock();
        let address = network(address);
        failures.retain(|_, failed| now.saturating_duration_since(failed.last) < FORGET_AFTER);
        if !failures.contains_key(&address) {
            evict_oldest(&mut failures, MAX_ADDRESSES, |failed| failed.last);
        }
        let failed = failures.entry(address).or_insert(Failures { count: 0, last: now });
        *failed = Failures { count: failed.count.saturating_add(1), last: now };
    }
}

/// Removes the oldest entry if the map is full.
pub(super) fn evict_oldest<K: Clone + Eq + Hash, V>(
    all: &mut HashMap<K, V>,
    limit: usize,
    age: impl Fn(&V) -> Instant,
) {
    if all.len() >= limit
        && let Some(oldest) = all.iter().min_by_key(|(_, value)| age(value)).map(|(key, _)| key.clone())
    {
        all.remove(&oldest);
    }
}

/// Returns the throttling key of an address. IPv6 addresses are grouped by /64, because one user controls a whole
/// prefix.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) => IpAddr::V6(Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64)),
        v4 => v4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_failing_address_is_throttled() {
        let (login_throttle, mut now) = (LoginThrottle::default(), Instant::now());
        let [here, there]: [IpAddr; 2] = ["2001:db8::1", "2001:db8:0:1::1"].map(|text| text.parse().unwrap());
        for _ in 0..FREE_FAILURES {
            assert_eq!(login_throttle.seconds_to_wait(here, now), None);
            login_throttle.failed(here, now, "");
        }
        let neighbour = "2001:db8::2".parse().unwrap();
        assert!(login_throttle.seconds_to_wait(neighbour, now).is_some());
        assert_eq!(login_throttle.seconds_to_wait(there, now), None);
        now += Duration::from_secs(1);
        assert_eq!(login_throttle.seconds_to_wait(here, now), None);
        login_throttle.failed(here, now, "");
        assert!(
            login_throttle.seconds_to_wait(here, now + Duration::from_secs(1)).is_some(),
            "the pause grows"
        );
        (0..100).for_each(|_| login_throttle.failed(here, now, ""));
        assert_eq!(login_throttle.seconds_to_wait(here, now + MAX_DELAY), None);
        login_throttle.succeeded(here);
        assert_eq!(login_throttle.seconds_to_wait(here, now), None);
    }
}
