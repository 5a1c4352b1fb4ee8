//! The states before the unacknowledged writes of proxied sessions (decision 19).
//!
//! If a server fails, a read may lose its reply although the session's next write is applied. Every server therefore pins the state
//! before such a write, and can serve the read again at its place in the session's order. These pins are not replicated state.

use std::collections::{BTreeMap, VecDeque};

use ostler_types::{SessionId, Zxid};

use crate::pin::Pin;
use crate::state::State;

/// A pin is dropped after this many calls of [`WritePins::age`].
const MAX_AGE: u64 = 10;

#[derive(Default)]
pub(crate) struct WritePins {
    /// The pins of each session, oldest first, with the value of `age` at their creation.
    by_session: BTreeMap<SessionId, VecDeque<(Pin, u64)>>,
    age: u64,
}

impl WritePins {
    /// Drops the pins before the writes of `session` that precede `oldest`, whose replies the client has acknowledged.
    pub(crate) fn acknowledge(&mut self, session: SessionId, oldest: Zxid) {
        if let Some(pins) = self.by_session.get_mut(&session) {
            while pins.pop_front_if(|(pin, _)| pin.zxid().next() < oldest).is_some() {}
        }
    }

    pub(crate) fn remove(&mut self, session: SessionId) {
        self.by_session.remove(&session);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_session.is_empty()
    }

    pub(crate) fn age(&mut self) {
        self.age += 1;
        self.by_session.retain(|_, pins| {
            while pins.pop_front_if(|(_, created)| self.age - *created > MAX_AGE).is_some() {}
            !pins.is_empty()
        });
    }
}

impl State {
    /// Pins the state before the write of `session` that is applied next. The pin is revoked if old versions exceed
    /// [`pinned_bytes`](crate::HistoryLimits::pinned_bytes).
    pub fn pin_before_write(&mut self, session: SessionId) {
        let pin = self.expendable_pin(self.change_log.limits.pinned_bytes);
        let WritePins { by_session, age } = &mut self.write_pins;
        let pins = by_session.entry(session).or_default();
        // A write that is resent to a new leader may be in the log twice.
        pins.pop_back_if(|(last, _)| last.zxid() == pin.zxid());
        pins.push_back((pin, *age));
    }

    /// The pin of the state before the write of `session` with this zxid.
    pub fn pin_before(&self, session: SessionId, write: Zxid) -> Option<&Pin> {
        let pins = self.write_pins.by_session.get(&session)?;
        let index = pins.binary_search_by_key(&write, |(pin, _)| pin.zxid().next()).ok()?;
        Some(&pins[index].0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_writer::Writer;
    use crate::{HistoryLimits, Operation};

    const SESSION: SessionId = SessionId(1);

    /// Pins the state and overwrites `/a`. Returns the zxid of the write.
    fn overwrite(writer: &mut Writer) -> Zxid {
        writer.state.pin_before_write(SESSION);
        writer.write(Operation::SetData { path: "/a", data: Some(&[7; 10_000]), version: -1 });
        writer.state.last_zxid()
    }

    fn version_before(state: &State, write: Zxid) -> Option<i32> {
        let view = state.view_at(state.pin_before(SESSION, write)?)?;
        Some(view.stat(view.lookup("/a")?).version)
    }

    #[test]
    fn pins_last_until_they_are_acknowledged_or_old() {
        let mut writer = Writer::new();
        writer.create("/a");
        let writes = [(); 3].map(|()| overwrite(&mut writer));
        let state = &mut writer.state;
        state.write_pins.acknowledge(SESSION, writes[1]);
        (0..MAX_AGE).for_each(|_| state.age_unacknowledged());
        assert_eq!(writes.map(|write| version_before(state, write)), [None, Some(1), Some(2)]);
        state.age_unacknowledged();
        state.free_old_versions();
        assert_eq!((state.has_unacknowledged(), state.retained_for_pins()), (false, 0));
    }

    #[test]
    fn beyond_their_limit_the_oldest_pins_are_revoked_and_no_others() {
        let mut writer = Writer::new();
        writer.state.set_history_limits(HistoryLimits { pinned_bytes: 35_000, ..HistoryLimits::default() });
        writer.create("/a");
        let reply = writer.state.pin();
        reply.set_limit(100_000);
        let writes = [(); 6].map(|()| overwrite(&mut writer));
        let versions = writes.map(|write| version_before(&writer.state, write));
        assert_eq!(versions, [None, None, None, Some(3), Some(4), Some(5)]);
        assert!(writer.state.view_at(&reply).is_some());
        let has_reserve =
            |write| writer.state.has_pin_reserve(writer.state.pin_before(SESSION, write).unwrap());
        assert_eq!(writes.map(has_reserve), [false, false, false, false, true, true]);
    }
}
