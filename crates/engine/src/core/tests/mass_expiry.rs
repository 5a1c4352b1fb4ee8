//! The expiry rate limit and the mass expiry alarm.

use std::num::NonZeroU32;

use super::*;
use crate::leader::expiry::ExpiryAlarm;

const SESSIONS: usize = 200;
const PER_SECOND: u32 = 100;

/// An ensemble with an expiry rate limit, whose clients on server 2 all fall silent at once.
fn herd() -> World {
    let settings = ExpirySettings {
        per_second: NonZeroU32::new(PER_SECOND),
        alarm_percent: 50,
        ..ExpirySettings::default()
    };
    let mut world = World::led_by_first_with(3, &settings);
    for _ in 0..SESSIONS {
        world.ask_session(2);
    }
    world.settle();
    assert_eq!(world.sessions(1), SESSIONS);
    world
}

impl World {
    /// Reports that a node has polled its sockets, and only this session was active.
    fn hear(&mut self, node: u64, session: Option<SessionId>) {
        let now = self.now;
        let requests = FrontendRequests {
            frontend: FrontendId(0),
            commands: Default::default(),
            handshakes: vec![],
            touches: session.into_iter().map(|session| (session, now)).collect(),
            heard_through: now,
            barrier: None,
            installs: 0,
        };
        self.core(node).receive(requests, now);
    }

    fn alarms(&self) -> Vec<Option<ExpiryAlarm>> {
        let alarm = |news: &CoreNotice| match news {
            CoreNotice::ExpiryAlarm(alarm) => Some(*alarm),
            _ => None,
        };
        self.news.iter().filter_map(|(_, news)| alarm(news)).collect()
    }
}

#[test]
fn a_mass_expiry_raises_the_alarm_and_obeys_the_rate_limit() {
    let mut world = herd();
    let opened = world.now;
    let mut left = vec![];
    while world.sessions(1) > 0 {
        world.hear(2, None);
        world.pass(TICK_MS);
        left.push((world.now - opened, world.sessions(1)));
        assert!(world.now - opened < Millis(12_000), "{left:?}");
        if let [alarm, ..] = world.alarms()[..] {
            let ExpiryAlarm { sessions, of, longest_silence_ms } = alarm.expect("it rises first");
            assert_eq!((sessions, of), (SESSIONS, SESSIONS));
            assert!((2_600..4_000).contains(&longest_silence_ms.get()), "{longest_silence_ms}");
        } else {
            assert!(world.now - opened < Millis(4_000), "nothing was said before they expire");
        }
    }
    let first = left.iter().find(|(_, left)| *left < SESSIONS).unwrap().0;
    assert!(first >= Millis(4_000), "{first}");
    for (at, (from, before)) in left.iter().enumerate() {
        let later = left[at..].iter().take_while(|(now, _)| *now <= *from + Millis(1_000)).last().unwrap();
        // Expiries may apply a moment after they are proposed.
        assert!(before - later.1 <= PER_SECOND as usize * 11 / 10, "{from} to {later:?}");
    }
    let status = world.core(1).status().expiry;
    assert_eq!((status.about_to_expire, status.held_back, status.is_alarm_raised), (0, 0, false));
    assert_eq!(world.alarms().len(), 2, "one line when it rises, one when it falls");
    assert_eq!(world.alarms()[1], None);
}

#[test]
fn a_rate_limited_session_heard_on_another_server_survives() {
    let mut world = herd();
    let opened = world.now;
    // Sessions that are due at the same moment end in the order of their numbers.
    let last = world.core(1).replica.state().read().sessions().map(|(session, _)| session).max().unwrap();
    while world.sessions(1) > 1 {
        let is_late = world.now - opened > Millis(4_800);
        world.hear(2, is_late.then_some(last));
        world.pass(TICK_MS);
        assert!(world.now - opened < Millis(12_000));
    }
    for _ in 0..100 {
        world.hear(2, Some(last));
        world.pass(TICK_MS);
    }
    assert!(world.core(1).replica.state().read().session(last).is_some());
}
