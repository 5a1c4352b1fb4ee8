//! Logins by SASL and `addauth`, and changes of the credentials.

use ostler_sasl::jaas::JaasFile;
use ostler_sasl::{
    ClientSession, ClientStep, Credentials, Failure, Mechanism, ServerSession, ServerSettings,
};
use ostler_types::{AuthId, ErrorCode};
use ostler_wire::keeper::FEATURE_FLAGS;

use super::*;
use crate::{LoginStep, SaslSettings};

const FAILED: Option<ErrorCode> = Some(ErrorCode::AuthFailed);
const REQUIRED: Option<ErrorCode> = Some(ErrorCode::SessionClosedRequireSaslAuth);

fn mechanism(users: &str) -> Mechanism {
    let text = format!("Server {{ org.apache.zookeeper.server.auth.DigestLoginModule required {users}; }};");
    let file = JaasFile::parse(&text, &|_| None).unwrap();
    Mechanism::of_server(file.section("Server").unwrap(), &ServerSettings::default()).unwrap()
}

/// Returns a frontend with a session, where bob and the super user root can log in.
fn requiring(schemes: &[&str], keeps_failed: bool) -> (Frontend, ConnId) {
    let (mut frontend, _, id) = with_session();
    let auth = &mut frontend.settings.auth;
    auth.sasl = Some(SaslSettings {
        mechanism: mechanism(r#"user_bob="secret" user_root="secret""#),
        super_users: vec!["root".into()],
        allows_failed_clients: keeps_failed,
    });
    auth.required = schemes.iter().map(ToString::to_string).collect();
    (frontend, id)
}

fn call(frontend: &mut Frontend, id: ConnId, request: &Request<'_>) -> (Option<ErrorCode>, Vec<u8>) {
    let sent = frontend.stats.sent.get();
    send(frontend, id, request, START);
    assert_eq!(frontend.stats.sent.get(), sent + 1);
    let [(err, body)] = answers(frontend, id).try_into().unwrap();
    (ErrorCode::from_code(err), body)
}

/// Returns the error of the last reply.
fn log_in(frontend: &mut Frontend, id: ConnId, user: &str, password: &str) -> Option<ErrorCode> {
    let mut client = ClientSession::new(&Credentials::password(user, password), "here", [2; 16]);
    let mut token = Vec::new();
    while let ClientStep::Send(next) = client.step(&token) {
        let (error, body) = call(frontend, id, &Request::Sasl { token: Some(&next) });
        token = body[4..].to_vec();
        if error.is_some() {
            return error;
        }
    }
    None
}

#[test]
fn a_logged_in_client_is_served_as_its_user() {
    for (user, is_super) in [("bob", false), ("root", true)] {
        let (mut frontend, id) = requiring(&["sasl"], false);
        assert_eq!(log_in(&mut frontend, id, user, "secret"), None);
        assert!(
            call(&mut frontend, id, &Request::WhoAmI)
                .1
                .windows(user.len())
                .any(|name| name == user.as_bytes())
        );
        let records = call(&mut frontend, id, &get("/zookeeper/ostler", false)).0;
        assert_eq!(records, (!is_super).then_some(ErrorCode::NoAuth));
    }
}

#[test]
fn a_failed_login_ends_the_connection_unless_that_is_tolerated_and_no_login_is_required() {
    for (required, keeps_failed, error) in [
        (&[][..], false, FAILED),
        (&[], true, None),
        (&["digest"], false, FAILED),
        (&["digest"], true, None),
        (&["sasl"], false, REQUIRED),
        (&["digest", "sasl"], true, REQUIRED),
    ] {
        let (mut frontend, id) = requiring(required, keeps_failed);
        let log = Results::of(&mut frontend);
        assert_eq!(log_in(&mut frontend, id, "bob", "wrong"), error, "{required:?} {keeps_failed}");
        assert_eq!(frontend.end_of(id), error.and(Some(ConnectionEnd::AuthFailed)));
        assert_eq!(frontend.stats.auth_failed.get(), 1);
        let is_told =
            |effect: &Effect| matches!(effect, Effect::LoginFailed(_, Failure::WrongPassword { .. }));
        assert!(frontend.take_effects().iter().any(is_told));
        log.assert_one_failure(&Failure::WrongPassword { user: "bob".into() }.to_string());
    }
}

#[test]
fn a_login_fails_at_the_identity_size_limit() {
    let (mut frontend, id) = requiring(&[], true);
    let log = Results::of(&mut frontend);
    // Add each identity that fits, so that finally not even the shortest one does.
    for bits in (0..14).rev() {
        frontend.identify(id, vec![AuthId::new("x509", "n".repeat(1 << bits))]);
    }
    assert_eq!(log_in(&mut frontend, id, "bob", "secret"), FAILED);
    assert_eq!(frontend.end_of(id), Some(ConnectionEnd::AuthFailed));
    log.assert_one_failure("the connection has too many identities");
}

#[test]
fn a_client_without_the_required_identity_is_refused_with_a_code_that_it_knows() {
    let digest = Request::Auth { scheme: Some("digest".into()), auth: Some(b"bob:x") };
    for (request, error) in [
        (get("/", false), REQUIRED),
        (Request::Delete { path: "/a".into(), version: -1 }, REQUIRED),
        (Request::Exists { path: FEATURE_FLAGS.into(), watch: false }, REQUIRED),
        // The first request of a Keeper client.
        (get(FEATURE_FLAGS, false), FAILED),
    ] {
        let (mut frontend, id) = requiring(&["sasl"], false);
        let log = Results::of(&mut frontend);
        assert_eq!(call(&mut frontend, id, &digest).0, None);
        assert_eq!(call(&mut frontend, id, &request).0, error, "{request:?}");
        assert_eq!(frontend.stats.auth_failed.get(), 1);
        log.assert_one_failure("authentication required: the client has no sasl identity");
        assert_eq!(frontend.end_of(id), Some(ConnectionEnd::AuthFailed));
    }
    let (mut frontend, id) = requiring(&["sasl", "digest"], false);
    call(&mut frontend, id, &digest);
    assert_eq!(call(&mut frontend, id, &get("/", false)).0, None, "one of them is enough");
}

#[test]
fn other_identities_keep_a_session_only_for_a_timeout() {
    let (mut frontend, id) = requiring(&["sasl"], false);
    let digest = Request::Auth { scheme: Some("digest".into()), auth: Some(b"bob:x") };
    let step = Millis::from(frontend.connections[id].session.timeout_ms() * 2 / 5);
    for (now, end) in [
        (START + step, None),
        (START + step + step, None),
        (START + step + step + step, Some(ConnectionEnd::AuthFailed)),
    ] {
        frontend.settings.lease.renew(now);
        send(&mut frontend, id, &digest, now);
        assert_eq!(frontend.end_of(id), end);
    }
}

/// Starts a login whose first step runs outside the frontend, as with Kerberos, which would need a server of its
/// own.
fn with_offloaded_step() -> (Frontend, ConnId, LoginStep) {
    let (mut frontend, id) = requiring(&[], false);
    let login = Box::new(ServerSession::new(&mechanism(r#"user_bob="secret""#), [1; 16]));
    let step = frontend.connections[id].offload_login(Xid(5), login, &[]);
    (frontend, id, step)
}

#[test]
fn a_step_that_was_taken_elsewhere_is_answered_if_its_client_still_waits() {
    let (mut frontend, id, step) = with_offloaded_step();
    frontend.answer_login(step.take(), START);
    assert!(matches!(&answers(&mut frontend, id)[..], [(0, challenge)] if challenge.len() > 4));

    let (mut frontend, id, step) = with_offloaded_step();
    assert_eq!(call(&mut frontend, id, &Request::Sasl { token: Some(b"too early") }).0, FAILED);
    frontend.answer_login(step.take(), START);
    assert_eq!(answers(&mut frontend, id), []);

    let (mut frontend, id, step) = with_offloaded_step();
    frontend.settings.auth.sasl.as_mut().unwrap().allows_failed_clients = true;
    assert_eq!(call(&mut frontend, id, &Request::Sasl { token: Some(b"too early") }).0, None);
    frontend.answer_login(step.take(), START);
    assert_eq!(answers(&mut frontend, id).len(), 1, "the connection has stayed");

    let (mut frontend, id, step) = with_offloaded_step();
    end(&mut frontend, id, START);
    frontend.answer_login(step.take(), START);
    assert!(!frontend.has_effects());
}

fn reload(frontend: &mut Frontend, users: &str) {
    let mut auth = frontend.settings.auth.clone();
    auth.sasl.as_mut().unwrap().mechanism = mechanism(users);
    frontend.set_auth(auth);
}

#[test]
fn two_passwords_can_overlap() {
    for (password, error, old_logins) in [("new", None, 0), ("old", None, 1), ("secret", FAILED, 0)] {
        let (mut frontend, id) = requiring(&[], false);
        reload(&mut frontend, r#"user_bob="new" old_user_bob="old""#);
        assert_eq!(frontend.old_logins(9), []);
        assert_eq!(log_in(&mut frontend, id, "bob", password), error);
        assert_eq!(frontend.old_logins(9).len(), old_logins, "{password}");
    }
}

#[test]
fn a_connection_outlasts_its_password_but_not_its_user() {
    let (mut frontend, id) = requiring(&["sasl"], false);
    log_in(&mut frontend, id, "bob", "secret");
    reload(&mut frontend, r#"user_bob="new""#);
    assert_eq!((frontend.end_of(id), frontend.old_logins(9).len()), (None, 1));
    reload(&mut frontend, r#"user_ann="new" old_user_bob="secret""#);
    assert_eq!(frontend.end_of(id), Some(ConnectionEnd::Revoked));
}
