//! Observes the refusals of tenants. They are not part of a [`Reading`](super::Reading), which cannot get new fields.

use super::super::refused::Refusals;
use super::{COALESCE_MS, Fact, Journal, Observer, Topic};
use crate::load::Limits;

/// Number of tenants that are followed at a time. A slot is reused only after [`COALESCE_MS`].
const SLOTS: u8 = 16;

impl Observer {
    /// Records that `count` requests of a tenant were refused at a limit between the last two readings.
    pub fn refused(&mut self, journal: &mut Journal, tenant: &str, count: u64, limits: Option<Limits>) {
        if self.open(Topic::Run).is_none() {
            return;
        }
        let holder = |topic: &Topic| match &self
            .current
            .get(topic)
            .filter(|seen| self.now_ms - seen.until_ms <= COALESCE_MS)?
            .fact
        {
            Fact::Refused(known) => Some(&*known.tenant),
            _ => None,
        };
        let slots = || (0..SLOTS).map(Topic::Refused);
        if let Some(topic) = slots().find(|topic| holder(topic) == Some(tenant)) {
            self.extend(topic, self.now_ms, |seen| {
                if let Fact::Refused(known) = &mut seen.fact {
                    known.add(count, limits);
                }
            });
        } else if let Some(topic) = slots().find(|topic| holder(topic).is_none()) {
            let refusals = Refusals { tenant: tenant.to_owned(), count, limits };
            self.begin(topic, self.now_ms, false, Fact::Refused(refusals));
        }
        journal.merge(self.take_changes());
    }
}
