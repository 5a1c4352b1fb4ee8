//! Failed logins and the error that each side reports.

use ostler_sasl::jaas::JaasFile;
use ostler_sasl::{
    ClientSession, ClientStep, Credentials, Failure, Mechanism, ServerSession, ServerSettings, Step,
};
use proptest::prelude::*;

const USERS: &str = r#"M required user_bob="hunter2" user_super="hunter3""#;

fn mechanism(options: &str, super_password: Option<&str>) -> Mechanism {
    let file = JaasFile::parse(&format!("Server {{ {options}; }};"), &|_| None).unwrap();
    let settings =
        ServerSettings { super_password: super_password.map(str::to_owned), ..ServerSettings::default() };
    Mechanism::of_server(file.section("Server").unwrap(), &settings).unwrap()
}

fn server() -> ServerSession {
    ServerSession::new(&mechanism(USERS, None), [1; 16])
}

/// A client that has sent its first token.
fn client(user: &str, password: &str) -> ClientSession {
    let mut client = ClientSession::new(&Credentials::password(user, password), "localhost", [2; 16]);
    assert_eq!(client.step(b""), ClientStep::Send(Vec::new()));
    client
}

/// Returns the response of `client` to the challenge of `server`.
fn answer(server: &mut ServerSession, client: &mut ClientSession) -> Vec<u8> {
    let Step::Continue(challenge) = server.step(b"") else { panic!("no challenge") };
    let ClientStep::Send(answer) = client.step(&challenge) else { panic!("no answer") };
    answer
}

/// Returns the server's error for bob's response after `change` is applied to it.
fn failure_of(change: impl Fn(String) -> String) -> Failure {
    let mut server = server();
    let answer = String::from_utf8(answer(&mut server, &mut client("bob", "hunter2"))).unwrap();
    let changed = change(answer.clone());
    assert_ne!(changed, answer);
    match server.step(changed.as_bytes()) {
        Step::Failed(failure) => failure,
        other => panic!("{changed}: {other:?}"),
    }
}

#[test]
fn errors_distinguish_unknown_user_from_wrong_password() {
    for (user, password, line) in [
        ("bob", "hunter3", r#"wrong password for user "bob""#),
        ("Bob", "hunter2", r#"user "Bob" not found in the JAAS file of the server"#),
        ("a\nb", "hunter2", r#"user "a\nb" not found in the JAAS file of the server"#),
    ] {
        let mut server = server();
        let answer = answer(&mut server, &mut client(user, password));
        let Step::Failed(failure) = server.step(&answer) else { panic!("{user} got in") };
        assert_eq!(failure.to_string(), line);
        assert_eq!(server.step(&answer), Step::Failed(Failure::AfterEnd));
    }
    let long = Failure::UnknownUser { user: "ü".repeat(4000) }.to_string();
    assert!(long.chars().count() < 200, "{long}");
}

#[test]
fn a_login_cannot_be_repeated() {
    let (mut first, mut client) = (server(), client("bob", "hunter2"));
    let answer = answer(&mut first, &mut client);
    assert!(matches!(first.step(&answer), Step::Done { .. }));
    assert_eq!(first.step(&answer), Step::Failed(Failure::AfterEnd));

    let mut second = ServerSession::new(&mechanism(USERS, None), [3; 16]);
    second.step(b"");
    assert_eq!(second.step(&answer), Step::Failed(Failure::Repeated { user: "bob".into() }));
    let counted = failure_of(|answer| answer.replace("nc=00000001", "nc=00000002"));
    assert_eq!(counted, Failure::Repeated { user: "bob".into() });
}

#[test]
fn tokens_that_are_no_login_are_refused_with_the_reason() {
    let user = || "bob".to_owned();
    assert_eq!(server().step(b"\x60\x82"), Step::Failed(Failure::OtherMechanism { mechanism: "DIGEST-MD5" }));
    assert_eq!(failure_of(|_| "a".repeat(4097)), Failure::TooLong { bytes: 4097, limit: 4096 });
    assert_eq!(failure_of(|a| a.replace("\"zk-sasl-md5\"", "\"x\"")), Failure::OtherService { user: user() });
    assert_eq!(failure_of(|a| a.replace("\"zookeeper/", "\"imap/")), Failure::OtherService { user: user() });
    assert_eq!(
        failure_of(|a| a.replace("cnonce=\"0", "cnonce=\"1")),
        Failure::WrongPassword { user: user() }
    );
    assert_eq!(failure_of(|a| a + ",authzid=\"super\""), Failure::WrongPassword { user: user() });
    for malformed in [
        failure_of(|_| String::new()),
        failure_of(|a| a.replace("qop=auth", "qop=auth-conf")),
        failure_of(|a| a.replace("response=", "respond=")),
        failure_of(|a| format!("{a},{a}")),
    ] {
        assert!(matches!(malformed, Failure::Malformed(_)), "{malformed:?}");
    }
}

#[test]
fn a_client_reports_invalid_server_tokens() {
    assert_eq!(client("bob", "hunter2").step(b""), ClientStep::Failed(Failure::NoLogins));
    for (last, failure) in [
        (&b""[..], Failure::Refused),
        (b"rspauth=00000000000000000000000000000000", Failure::Impostor),
        (b"rspauth=", Failure::Impostor),
    ] {
        let mut client = client("bob", "hunter2");
        answer(&mut server(), &mut client);
        assert_eq!(client.step(last), ClientStep::Failed(failure));
        assert_eq!(client.step(last), ClientStep::Failed(Failure::AfterEnd));
    }
    for challenge in ["realm=\"a\"", "nonce=\"a\",algorithm=md5", "nonce=\"a\",qop=\"auth-int\"", "nonce"] {
        let step = client("bob", "hunter2").step(challenge.as_bytes());
        assert!(matches!(step, ClientStep::Failed(Failure::Malformed(_))), "{challenge}: {step:?}");
    }
}

#[test]
fn the_super_users_password_may_come_from_a_setting() {
    let log_in = |options, user, password| {
        let mut server = ServerSession::new(&mechanism(options, Some("hunter4")), [1; 16]);
        let answer = answer(&mut server, &mut client(user, password));
        matches!(server.step(&answer), Step::Done { .. })
    };
    assert!(log_in(USERS, "super", "hunter4") && !log_in(USERS, "super", "hunter3"));
    assert!(log_in(USERS, "bob", "hunter2"));
    assert!(!log_in("M required user_bob=b", "super", "hunter4"), "the file has no such user");
}

/// Returns the errors for a section with this login module, used as a server and as a client section.
fn section_errors(module: &str) -> [String; 2] {
    let file = JaasFile::parse(&format!("S {{ {module} required; }};"), &|_| None).unwrap();
    let section = file.section("S").unwrap();
    let server = Mechanism::of_server(section, &ServerSettings::default()).unwrap_err();
    [server.to_string(), Credentials::of_client(section).unwrap_err().to_string()]
}

#[test]
fn incomplete_sections_report_the_missing_options() {
    let [server, client] = section_errors("org.apache.zookeeper.server.auth.DigestLoginModule");
    assert!(server.contains("user_NAME=\"password\""), "{server}");
    assert!(client.contains("username=\"...\""), "{client}");
}

#[cfg(not(feature = "gssapi"))]
#[test]
fn sections_for_kerberos_need_a_program_with_kerberos() {
    for error in section_errors("com.sun.security.auth.module.Krb5LoginModule") {
        assert!(error.contains("feature 'gssapi'"), "{error}");
    }
}

#[test]
fn nothing_shows_a_password() {
    let shown =
        format!("{:?} {:?} {:?}", mechanism(USERS, Some("hunter4")), client("bob", "hunter2"), server());
    assert!(shown.contains("bob") && !shown.contains("hunter"), "{shown}");
}

proptest! {
    #[test]
    fn only_the_password_gets_in(user in "\\PC{1,20}", password in any::<String>(), other in any::<String>()) {
        // A dollar sign may begin a system property.
        prop_assume!(!user.contains('$') && !password.contains('$'));
        let quoted = |text: &str| {
            text.replace('\\', r"\\").replace('"', r#"\""#).replace('\n', r"\n").replace('\r', r"\r")
        };
        let mechanism = mechanism(&format!("M required \"user_{}\"=\"{}\"", quoted(&user), quoted(&password)), None);
        for shown in [&password, &other] {
            let (mut server, mut client) = (ServerSession::new(&mechanism, [1; 16]), client(&user, shown));
            let answer = answer(&mut server, &mut client);
            match server.step(&answer) {
                Step::Done { token, user: found } => {
                    prop_assert_eq!(shown, &password);
                    prop_assert_eq!(&found, &user);
                    prop_assert_eq!(client.step(&token.unwrap()), ClientStep::Done);
                }
                step => {
                    prop_assert_ne!(shown, &password);
                    prop_assert_eq!(step, Step::Failed(Failure::WrongPassword { user: user.clone() }));
                }
            }
        }
    }
}
