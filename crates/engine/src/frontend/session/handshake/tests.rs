//! Tables of requests and their decisions.

use std::sync::Arc;

use ostler_tree::Command;
use ostler_types::time::Millis;
use ostler_types::{AuthId, Slot, Zxid};
use ostler_wire::fence::Fence;

use super::*;
use crate::Migration;
use crate::frontend::Proxies;
use crate::frontend::tests::{S, START, TIMEOUT_MS, connection, settings, state};

/// The secret of S, and the one that the settings of these tests generate.
const SECRET: [u8; 16] = [9; 16];
const GENERATED: [u8; 16] = [7; 16];
const UNKNOWN: SessionId = SessionId(S.0 + 1);

/// All inputs of a decision. By default, the owner of S resumes it.
struct Case {
    request: Connecting,
    connection: Connection,
    settings: FrontendSettings,
    state: State,
    has_memory: bool,
}

impl Case {
    fn new() -> Case {
        let settings = FrontendSettings { generate_secret: Box::new(|| GENERATED), ..settings() };
        let request = negotiate(&request(TIMEOUT_MS as i32, &SECRET), &settings.session_timeout_ms, START);
        Case { request, connection: connection(), settings, state: state(), has_memory: true }
    }

    /// Applies an attach of S by another connection.
    fn attach(&mut self, secret: SecretChange) {
        let (seen, server) = (self.state.session(S).unwrap().generation, Slot(3));
        self.state.apply(&Command::Attach { session: S, seen, timeout_ms: TIMEOUT_MS, server, secret }, None);
    }

    fn see_later_state(&mut self) {
        self.request.last_zxid_seen = Zxid(self.state.last_zxid().0 + 1);
    }

    fn decide(&mut self) -> Decision {
        let Case { request, connection, settings, state, has_memory } = self;
        screen(request, settings)
            .unwrap_or_else(|| decide(request, connection, settings, state, |_| *has_memory))
    }

    /// Names the decision, and after a barrier the second one too.
    fn outcome(&mut self) -> String {
        let name = |decision| match decision {
            Decision::Submit(Handshake::Create { .. }) => "create".to_owned(),
            Decision::Submit(Handshake::Attach { .. }) => "attach".to_owned(),
            other => format!("{other:?}"),
        };
        let first = self.decide();
        let Case { request, connection, settings, state, .. } = self;
        match first {
            Decision::AwaitBarrier => {
                format!("barrier, {}", name(resume(request, connection, settings, state)))
            }
            decision => name(decision),
        }
    }

    fn secret_change(&mut self) -> SecretChange {
        let Decision::Submit(Handshake::Attach { secret, .. }) = self.decide() else { panic!("no attach") };
        secret
    }
}

fn request(timeout_ms: i32, password: &[u8]) -> ConnectRequest<'_> {
    let (protocol_version, last_zxid_seen, password) = (0, Zxid::ZERO, Some(password));
    ConnectRequest { protocol_version, last_zxid_seen, timeout_ms, session: S, password, read_only: None }
}

/// Changes of the default case.
type Changes<'a> = &'a [fn(&mut Case)];

fn case(changes: Changes<'_>) -> Case {
    let mut case = Case::new();
    changes.iter().for_each(|change| change(&mut case));
    case
}

#[test]
fn each_request_gets_its_decision() {
    let new: fn(&mut Case) = |it| it.request.session = SessionId::NONE;
    let unknown: fn(&mut Case) = |it| it.request.session = UNKNOWN;
    let wrong_secret: fn(&mut Case) = |it| it.request.secret = Some([1; 16]);
    let alone: fn(&mut Case) = |it| it.settings.lease.set_alone(true, START);
    let no_lease: fn(&mut Case) = |it| it.request.received = START + Millis(2_000);
    let no_memory: fn(&mut Case) = |it| it.has_memory = false;
    let ahead: fn(&mut Case) = Case::see_later_state;
    let cases: [(Changes<'_>, &str); 16] = [
        (&[], "attach"),
        (&[new], "create"),
        (&[new, no_memory], "Close(Throttled)"),
        (&[no_memory], "attach"),
        (&[new, no_lease], "Close(LeaseOver)"),
        (&[no_lease], "Close(LeaseOver)"),
        (&[unknown, no_lease], "Close(LeaseOver)"),
        (&[new, ahead], "Close(ClientAhead)"),
        (&[ahead], "barrier, Ahead(Generation(1))"),
        (&[ahead, wrong_secret], "barrier, Close(ClientAhead)"),
        (&[ahead, unknown], "barrier, Close(ClientAhead)"),
        (&[unknown], "barrier, Expired { is_gone: true }"),
        (&[unknown, alone], "Expired { is_gone: true }"),
        (&[wrong_secret], "Expired { is_gone: false }"),
        (&[|it| it.request.secret = None], "Expired { is_gone: false }"),
        (&[|it| it.request.session = SessionId(1 << 55), no_lease], "Expired { is_gone: false }"),
    ];
    for (row, (changes, expected)) in cases.into_iter().enumerate() {
        assert_eq!(case(changes).outcome(), expected, "row {row}");
    }
}

#[test]
fn a_secret_that_another_server_may_have_offered_is_rejected_only_after_a_barrier() {
    let offered =
        case(&[|it| it.attach(SecretChange::Offer([2; 32])), |it| it.request.secret = Some([1; 16])]);
    let derived = case(&[|it| it.request.secret = Some(session_password(S))]);
    for mut case in [offered, derived] {
        assert_eq!(case.outcome(), "barrier, Expired { is_gone: false }");
    }
}

#[test]
fn a_proxy_moves_a_session_only_if_no_other_connection_has_attached_it() {
    let fenced_move = SecretChange::Confirm(hash_secret(&SECRET));
    for (since, attached, expected) in [
        (1, None, "attach"),
        (1, Some(fenced_move), "attach"),
        (1, Some(SecretChange::None), "Fenced"),
        (0, Some(SecretChange::None), "attach"),
        (2, None, "barrier, Fenced"),
    ] {
        let mut case = Case::new();
        let fence = Some(Fence { since: Generation(since), takes_early_response: false });
        Proxies::default()
            .accept_hello(&mut case.connection, &case.settings, Default::default(), fence, S)
            .unwrap();
        attached.into_iter().for_each(|secret| case.attach(secret));
        assert_eq!(case.outcome(), expected, "{since} {attached:?}");
        if expected == "attach" {
            assert_eq!(case.secret_change(), if since > 0 { fenced_move } else { SecretChange::None });
        }
    }
}

#[test]
fn a_session_is_not_resumed_for_ever_without_the_required_login() {
    let mut case = Case::new();
    case.settings.auth.required = vec!["x509".into()];
    for ago in [6_000, 3_000, 0] {
        assert_eq!(case.outcome(), "attach");
        let failed = Resume::new(S, case.state.session(S).unwrap(), MonoTime(START.0 - ago));
        case.settings.auth.failed_resumes.record(failed, |_| true);
    }
    assert_eq!(case.outcome(), "LoginOverdue");
    case.connection.add_identities(vec![AuthId::new("x509", "CN=client")]);
    assert_eq!(case.outcome(), "attach");
}

#[test]
fn secrets_are_offered_and_confirmed() {
    let trial: fn(&mut Case) = |it| it.settings.migration = Arc::new(Migration::new(true));
    let pending: fn(&mut Case) = |it| it.attach(SecretChange::Offer(hash_secret(&[2; 16])));
    let offer = |secret| (SecretChange::Offer(hash_secret(&secret)), Some(secret));
    let cases: [(Changes<'_>, _); 4] = [
        (&[], (SecretChange::None, None)),
        (&[trial], offer(session_password(S))),
        (&[pending], offer(GENERATED)),
        (
            &[pending, |it| it.request.secret = Some([2; 16])],
            (SecretChange::Confirm(hash_secret(&[2; 16])), None),
        ),
    ];
    for (changes, expected) in cases {
        let mut case = case(changes);
        assert_eq!((case.secret_change(), case.request.offered), expected);
    }
}

#[test]
fn the_response_has_an_offered_secret_only_if_that_offer_was_the_last_applied() {
    for (applied, expected) in [(GENERATED, GENERATED), ([2; 16], SECRET)] {
        let mut case = Case::new();
        case.request.offered = Some(GENERATED);
        case.attach(SecretChange::Offer(hash_secret(&applied)));
        assert_eq!(granted_secret(&case.request, S, &case.state), Some(expected));
    }
}

#[test]
fn a_new_session_gets_the_derived_secret_if_the_log_has_not_stored_its_own() {
    for (secret, expected) in [(SECRET, SECRET), (GENERATED, session_password(S))] {
        let request = Connecting { session: SessionId::NONE, secret: Some(secret), ..Case::new().request };
        assert_eq!(granted_secret(&request, S, &state()), Some(expected));
    }
}

#[test]
fn the_timeout_is_limited_and_a_secret_has_sixteen_bytes() {
    for (asked, granted) in [(-1, 1_000), (999, 1_000), (5_000, 5_000), (i32::MAX, 40_000)] {
        let request = negotiate(&request(asked, &[9; 15]), &(1_000..=40_000), START);
        assert_eq!((request.timeout_ms, request.secret), (granted, None));
    }
}

#[test]
fn only_a_resume_that_could_displace_another_connection_is_abandoned() {
    for (session, is_connected, has_closed_here, expected) in [
        (S, false, false, true),
        (S, false, true, false),
        (S, true, false, false),
        (SessionId::NONE, false, false, false),
    ] {
        let mut case = Case::new();
        case.request.session = session;
        let Decision::Submit(handshake) = case.decide() else { panic!("no command") };
        assert_eq!(abandoned(&handshake, |_| is_connected, |_, _| has_closed_here).is_some(), expected);
    }
}
