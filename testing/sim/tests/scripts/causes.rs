//! The cause that is reported for an expiry: `docs/reference/session-diagnosis.md`, "Causes".

use super::*;

const TIMEOUT: Duration = seconds(3);
const LONG: Duration = seconds(12);

/// Asserts the cause after a fault of a session or its server, on the leader and on a follower.
fn assert_cause(expected: Cause, fault: impl Fn(&mut Script, Session, usize)) {
    for is_leader in [false, true] {
        run(3, |run| {
            let server = if is_leader { run.leader() } else { run.followers()[0] };
            let session = run.open(&[server], TIMEOUT);
            run.wait(TIMEOUT);
            fault(run, session, server);
            assert_eq!(run.cause(session), expected, "on the leader: {is_leader}");
        });
    }
}

#[test]
fn a_frozen_client_is_silent() {
    assert_cause(Cause::ClientSilent, |run, session, _| run.freeze(session, LONG));
}

#[test]
fn a_client_that_has_closed_its_connection_is_gone() {
    assert_cause(Cause::ClientGone, |run, session, _| run.disconnect(session, LONG));
}

#[test]
fn a_killed_server_has_stopped() {
    assert_cause(Cause::ServerStopped, |run, _, server| run.kill(server));
}

#[test]
fn a_server_is_stalled_if_its_client_leaves_during_a_pause() {
    assert_cause(Cause::ServerStalled, |run, session, server| {
        run.pause(server, TIMEOUT / 2);
        run.wait(TIMEOUT * 2 / 5);
        run.disconnect(session, LONG);
    });
}

#[test]
fn a_server_is_unreachable_while_it_is_paused_or_isolated() {
    assert_cause(Cause::ServerUnreachable, |run, _, server| run.pause(server, LONG));
    assert_cause(Cause::ServerUnreachable, |run, _, server| run.isolate(server, LONG));
}

#[test]
fn a_server_is_cut_off_if_it_has_closed_the_connection_without_a_quorum() {
    assert_cause(Cause::ServerCutOff, |run, session, server| {
        run.servers()
            .into_iter()
            .filter(|&other| other != server)
            .for_each(|other| run.pause(other, TIMEOUT));
        run.time_until("the close", |run| !run.is_connected(session));
        run.freeze(session, LONG);
    });
}

#[test]
fn a_later_failure_does_not_change_the_cause() {
    assert_cause(Cause::ClientGone, |run, session, server| {
        run.disconnect(session, LONG);
        run.wait(TIMEOUT / 2);
        run.kill(server);
    });
}
