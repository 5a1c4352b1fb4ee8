//! Servers that demand a login.

use ostler_types::{ErrorCode, Xid};
use ostler_wire::{OpCode, Request};

use super::model::Id;
use super::scripts::{Script, read, write};
use crate::error::Error;
use crate::state::State;

#[test]
fn a_client_can_log_in_after_an_authentication_error() {
    for exactly_once in [false, true] {
        let mut script = Script::new(|config| config.exactly_once = exactly_once);
        script.connect();
        (0..3).for_each(|id| script.submit(write(id)));
        let (_, first) = script.requests()[0];
        script.reply(first.0, 0, Some(ErrorCode::SessionClosedRequireSaslAuth), |_| {});
        let answers = script.answers();
        let must_log_in = Some(ErrorCode::SessionClosedRequireSaslAuth);
        let is_told = |(_, answer): &(usize, Result<(), Error>)| {
            answer.as_ref().is_err_and(|error| error.code() == must_log_in)
        };
        assert!(answers.len() == 3 && answers.iter().all(is_told), "{answers:?}");
        assert_eq!(script.state(), State::Disconnected);

        let mut login = Vec::new();
        Request::Auth { scheme: Some("digest".into()), auth: Some(b"u:p") }.encode(Xid(0), &mut login);
        script.0.machine.add_identity(script.0.now, login, Id(3));
        script.connect();
        assert_eq!(script.ops()[0], OpCode::Auth);
        script.reply(Xid::AUTH.0, 0, None, |_| {});
        assert!(matches!(script.answers()[..], [(3, Ok(()))]));
    }
}

#[test]
fn a_client_that_must_log_in_and_does_not_is_closed_at_once() {
    let mut script = Script::new(|_| {});
    script.connect();
    script.submit(read(0));
    script.ops();
    script.reply(1, 0, Some(ErrorCode::SessionClosedRequireSaslAuth), |_| {});
    script.0.machine.close(script.0.now, Some(Id(1)));
    script.connect();
    assert_eq!(script.ops(), [OpCode::CloseSession]);
    script.reply(1, 0, Some(ErrorCode::SessionClosedRequireSaslAuth), |_| {});
    assert!(script.0.machine.is_over());
    assert!(matches!(script.answers()[..], [(0, Err(_)), (1, Err(_))]));
}
