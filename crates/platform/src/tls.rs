//! Tracks the expiry of this server's certificates, and logs TLS configurations.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use ostler_tls::{CertificateInfo, Loaded};
use parking_lot::Mutex;

const DAY: Duration = Duration::from_secs(86_400);
/// Maximum notice before an expiry. The notice is also capped at a quarter of the lifetime, because automatic renewal
/// happens with a third left.
const LONGEST_NOTICE: Duration = Duration::from_secs(30 * 86_400);

/// The expiry of the current certificate for each kind of peer.
#[derive(Debug, Default)]
pub struct CertificateExpiry(Mutex<BTreeMap<&'static str, Expiry>>);

#[derive(Debug)]
struct Expiry {
    subject: String,
    ends: SystemTime,
    /// Time of the first warning.
    warn_from: SystemTime,
    /// Time of the next warning.
    next: SystemTime,
}

impl CertificateExpiry {
    /// Records the certificate that is now presented to `peers`.
    pub fn track<C>(&self, peers: &'static str, loaded: &Loaded<C>) {
        if let (Some(certificate), Some(ends)) = (&loaded.certificate, loaded.ends) {
            self.add(peers, certificate, ends);
        }
    }

    fn add(&self, peers: &'static str, certificate: &CertificateInfo, ends: SystemTime) {
        let life = ends.duration_since(certificate.begins).unwrap_or_default();
        let warn_from = ends.checked_sub(LONGEST_NOTICE.min(life / 4)).unwrap_or(ends);
        let expiry = Expiry { subject: certificate.subject.clone(), ends, warn_from, next: warn_from };
        self.0.lock().insert(peers, expiry);
    }

    /// Returns the seconds until the earliest expiry, negative if it has passed. `None` if there are no certificates.
    pub fn seconds_left(&self, now: SystemTime) -> Option<i64> {
        self.0.lock().values().map(|expiry| seconds_between(now, expiry.ends)).min()
    }

    /// Like [`seconds_left`](Self::seconds_left), but only for certificates within their warning period.
    pub fn seconds_left_if_expiring(&self, now: SystemTime) -> Option<i64> {
        let expiry = self.0.lock();
        let due = expiry.values().filter(|expiry| expiry.warn_from <= now);
        due.map(|expiry| seconds_between(now, expiry.ends)).min()
    }

    /// Warns once a day about certificates that expire soon. Call it every few seconds.
    pub fn warn(&self, now: SystemTime) {
        for (peers, subject, seconds_left) in self.take_due(now) {
            let (hours, days) = (seconds_left / 3_600, seconds_left / 86_400);
            if seconds_left < 0 {
                tracing::error!(
                    certificate = subject,
                    "the certificate for {peers} has expired and they will refuse it: renew it"
                );
            } else if days >= 2 {
                tracing::warn!(
                    certificate = subject,
                    "the certificate for {peers} expires in {days} days: renew it"
                );
            } else {
                tracing::warn!(
                    certificate = subject,
                    "the certificate for {peers} expires in {hours} hours: renew it"
                );
            }
        }
    }

    fn take_due(&self, now: SystemTime) -> Vec<(&'static str, String, i64)> {
        let mut all = self.0.lock();
        let due = all.iter_mut().filter(|(_, expiry)| expiry.next <= now);
        due.map(|(peers, expiry)| {
            expiry.next = now + DAY;
            (*peers, expiry.subject.clone(), seconds_between(now, expiry.ends))
        })
        .collect()
    }
}

fn seconds_between(from: SystemTime, to: SystemTime) -> i64 {
    let seconds = |duration: Duration| i64::try_from(duration.as_secs()).unwrap_or(i64::MAX);
    match to.duration_since(from) {
        Ok(left) => seconds(left),
        Err(over) => -seconds(over.duration()).max(1),
    }
}

/// Logs the certificate and the warnings of a loaded TLS configuration.
pub fn log_loaded<C>(loaded: &Loaded<C>, what: &str) {
    if let Some(certificate) = &loaded.certificate {
        tracing::info!(certificate = certificate.subject, "{what}");
    }
    for warning in &loaded.warnings {
        tracing::warn!("{warning}");
    }
}

/// The first byte of every TLS connection. A plaintext connection starts with a small length or a four-letter word
/// instead.
pub const FIRST_BYTE: u8 = 0x16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiry_warnings_start_early_and_repeat_daily() {
        let day = |day: u32| SystemTime::UNIX_EPOCH + day * DAY;
        let ends = CertificateExpiry::default();
        assert_eq!(ends.seconds_left(day(1)), None);
        let certificate = |begins, ends| CertificateInfo {
            subject: "CN=zk1".to_owned(),
            names: Vec::new(),
            begins: day(begins),
            ends: day(ends),
        };
        ends.add("clients", &certificate(0, 365), day(365));
        // A short-lived certificate is renewed late, so it causes no warning yet.
        ends.add("other servers", &certificate(360, 368), day(368));
        let due =
            |day: SystemTime| ends.take_due(day).into_iter().map(|(peers, ..)| peers).collect::<Vec<_>>();
        assert_eq!(due(day(334)), [""; 0]);
        assert_eq!(
            (ends.seconds_left(day(334)), ends.seconds_left_if_expiring(day(334))),
            (Some(31 * 86_400), None)
        );
        assert_eq!(due(day(335)), ["clients"]);
        assert_eq!(due(day(335) + DAY / 2), [""; 0]);
        assert_eq!(due(day(336)), ["clients"]);
        assert_eq!(due(day(366)), ["clients", "other servers"]);
        assert_eq!(ends.seconds_left_if_expiring(day(366)), Some(-86_400));
        // The certificate is renewed.
        ends.add("clients", &certificate(366, 700), day(700));
        assert_eq!(due(day(367)), ["other servers"]);
        assert_eq!(ends.seconds_left(day(367)), Some(86_400));
    }
}
