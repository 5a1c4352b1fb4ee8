//! A listing of sessions must not keep the recorder's lock from the core.

use ostler_recorder::{Ended, Recorder, RecorderSettings};
use ostler_testkit::threads::spawn_blocked;
use ostler_tree::{Command, State};
use ostler_types::{SessionId, Slot};

#[test]
fn a_waiting_thread_gets_the_lock_between_two_steps() {
    let (mut state, server) = (State::new(), Slot(3));
    state.apply(&Command::RegisterBoot { server, boot: 1, nonce: 0 }, None);
    let create =
        Command::CreateSession { server, boot: 1, number: 1, timeout_ms: 9_000, secret_hash: [0; 32] };
    state.apply(&create, None);
    for lists_live in [true, false].repeat(10) {
        let recorder = Recorder::new(RecorderSettings { server: 3.into(), ended: 10, ended_ms: 60_000 });
        recorder.ended(SessionId(1), Ended::unknown(0));
        std::thread::scope(|scope| {
            let visit = |_| spawn_blocked(scope, || _ = recorder.ended(SessionId(2), Ended::unknown(0)));
            if lists_live {
                recorder.live(&state, SessionId(i64::MIN), 1, visit);
            } else {
                recorder.ended_among(&state, &[SessionId(1)], visit);
            }
            assert_eq!(recorder.ended_count(), 2);
        });
    }
}
