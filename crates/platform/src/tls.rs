//! When the certificates end that this server shows.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use ostler_tls::{CertificateInfo, Loaded};
use parking_lot::Mutex;

const DAY: Duration = Duration::from_secs(86_400);
/// The longest time between the first warning and the end. Authorities that renew by themselves leave a third of a short life.
const LONGEST_NOTICE: Duration = Duration::from_secs(30 * 86_400);

/// The newest certificate of each use.
#[derive(Debug, Default)]
pub struct CertificateEnds(Mutex<BTreeMap<&'static str, Shown>>);

#[derive(Debug)]
struct Shown {
    subject: String,
    ends: SystemTime,
    /// When warnings begin.
    warn_from: SystemTime,
    /// When the next one is due.
    next: SystemTime,
}

impl CertificateEnds {
    /// The certificate of this configuration is shown to `peers` from now on.
    pub fn shows<C>(&self, peers: &'static str, loaded: &Loaded<C>) {
        if let (Some(certificate), Some(ends)) = (&loaded.certificate, loaded.ends) {
            self.add(peers, certificate, ends);
        }
    }

    fn add(&self, peers: &'static str, certificate: &CertificateInfo, ends: SystemTime) {
        let life = ends.duration_since(certificate.begins).unwrap_or_default();
        let warn_from = ends.checked_sub(LONGEST_NOTICE.min(life / 4)).unwrap_or(ends);
        let shown = Shown { subject: certificate.subject.clone(), ends, warn_from, next: warn_from };
        self.0.lock().insert(peers, shown);
    }

    /// Seconds until the first of them ends, less than 0 when that has happened. `None` if there are none.
    pub fn seconds_left(&self, now: SystemTime) -> Option<i64> {
        self.0.lock().values().map(|shown| seconds_between(now, shown.ends)).min()
    }

    /// The time left, once it is time to warn.
    pub fn seconds_left_if_few(&self, now: SystemTime) -> Option<i64> {
        let shown = self.0.lock();
        let due = shown.values().filter(|shown| shown.warn_from <= now);
        due.map(|shown| seconds_between(now, shown.ends)).min()
    }

    /// Warns of certificates that end soon, once a day. To be called every few seconds.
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
        let due = all.iter_mut().filter(|(_, shown)| shown.next <= now);
        due.map(|(peers, shown)| {
            shown.next = now + DAY;
            (*peers, shown.subject.clone(), seconds_between(now, shown.ends))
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

/// Logs what a configuration was made of.
pub fn tell<C>(loaded: &Loaded<C>, what: &str) {
    if let Some(certificate) = &loaded.certificate {
        tracing::info!(certificate = certificate.subject, "{what}");
    }
    for warning in &loaded.warnings {
        tracing::warn!("{warning}");
    }
}

/// How every TLS connection begins, and no other: the first byte of a plain one belongs to a small length or to a four-letter
/// word.
pub const FIRST_BYTE: u8 = 0x16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_is_told_in_good_time_and_again_each_day() {
        let day = |day: u32| SystemTime::UNIX_EPOCH + day * DAY;
        let ends = CertificateEnds::default();
        assert_eq!(ends.seconds_left(day(1)), None);
        let certificate = |begins, ends| CertificateInfo {
            subject: "CN=zk1".to_owned(),
            names: Vec::new(),
            begins: day(begins),
            ends: day(ends),
        };
        ends.add("clients", &certificate(0, 365), day(365));
        // A short one is renewed late, and has not been yet.
        ends.add("other servers", &certificate(360, 368), day(368));
        let due =
            |day: SystemTime| ends.take_due(day).into_iter().map(|(peers, ..)| peers).collect::<Vec<_>>();
        assert_eq!(due(day(334)), [""; 0]);
        assert_eq!(
            (ends.seconds_left(day(334)), ends.seconds_left_if_few(day(334))),
            (Some(31 * 86_400), None)
        );
        assert_eq!(due(day(335)), ["clients"]);
        assert_eq!(due(day(335) + DAY / 2), [""; 0]);
        assert_eq!(due(day(336)), ["clients"]);
        assert_eq!(due(day(366)), ["clients", "other servers"]);
        assert_eq!(ends.seconds_left_if_few(day(366)), Some(-86_400));
        // It has been renewed.
        ends.add("clients", &certificate(366, 700), day(700));
        assert_eq!(due(day(367)), ["other servers"]);
        assert_eq!(ends.seconds_left(day(367)), Some(86_400));
    }
}
