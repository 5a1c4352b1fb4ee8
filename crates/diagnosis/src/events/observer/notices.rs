//! Observes [`Notice`]s. They are not part of a [`Reading`](super::Reading), which cannot get new fields.

use super::super::notices::{Notice, NoticeKind};
use super::{COALESCE_MS, Fact, Observation, Observer, Topic};

/// Number of subjects of each kind that are followed at a time. A place is reused only after [`COALESCE_MS`].
const PLACES: u8 = 32;

impl Observer {
    /// Records the current notices, which the next [`observe`](Self::observe) adds to the journal.
    #[doc(hidden)]
    pub fn notices(&mut self, notices: &[Notice], now_ms: i64) {
        let is_about = |seen: &Observation, notice: &Notice| matches!(&seen.fact, Fact::Notice(known) if known.subject == notice.subject);
        let is_over =
            |seen: &Observation| seen.is_open && !notices.iter().any(|notice| is_about(seen, notice));
        for topic in self.topics(|topic, seen| matches!(topic, Topic::Notice(..)) && is_over(seen)) {
            self.extend(topic, now_ms, |seen| seen.is_open = false);
        }
        for notice in notices {
            let places = || (0..PLACES).map(|place| Topic::Notice(notice.kind, place));
            let holder = |topic: &Topic| {
                self.current.get(topic).filter(|seen| seen.is_open || now_ms - seen.until_ms <= COALESCE_MS)
            };
            let fact = Fact::Notice(notice.clone());
            if let Some(topic) =
                places().find(|topic| holder(topic).is_some_and(|seen| is_about(seen, notice)))
            {
                // The figures of a limit change all the time, and are kept as they were at its beginning.
                if self.open(topic).is_none_or(|seen| notice.kind != NoticeKind::Limit && seen.fact != fact) {
                    self.extend(topic, now_ms, |seen| (seen.is_open, seen.fact) = (true, fact));
                }
            } else if let Some(topic) = places().find(|topic| holder(topic).is_none()) {
                self.begin(topic, now_ms, true, fact);
            }
        }
    }
}
