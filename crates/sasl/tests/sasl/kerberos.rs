//! Logins with tickets of a real Kerberos server, which `compat/kerberos/run` starts for them.
#![cfg(feature = "gssapi")]

use ostler_sasl::jaas::JaasFile;
use ostler_sasl::{
    ClientSession, ClientStep, Credentials, Failure, Mechanism, SectionError, ServerSession, ServerSettings,
    Step,
};

/// Parses a Kerberos section with these options. `${NAME}` expands an environment variable.
fn parse(options: &str) -> JaasFile {
    let text = format!("S {{ com.sun.security.auth.module.Krb5LoginModule required {options}; }};");
    JaasFile::parse(&text, &|name| std::env::var(name).ok()).unwrap()
}

fn mechanism(options: &str, settings: &ServerSettings) -> Result<Mechanism, SectionError> {
    Mechanism::of_server(parse(options).section("S").unwrap(), settings)
}

/// Omits the realm, so the default realm applies.
const SERVER: &str =
    r#"useKeyTab=true storeKey=true keyTab="${KRB5_KTNAME}" principal="zookeeper/localhost""#;

fn server(settings: &ServerSettings) -> ServerSession {
    ServerSession::new(&mechanism(SERVER, settings).unwrap(), [1; 16])
}

fn client(principal: &str, host: &str) -> ClientSession {
    let options = format!(r#"useKeyTab=true keyTab="${{KRB5_CLIENT_KTNAME}}" principal="{principal}""#);
    ClientSession::new(&Credentials::of_client(parse(&options).section("S").unwrap()).unwrap(), host, [2; 16])
}

/// Returns the user name that the server assigns to the client.
fn log_in(mut client: ClientSession, settings: &ServerSettings) -> Result<String, Failure> {
    let (mut server, mut answer, mut logged_in) = (server(settings), Vec::new(), None);
    loop {
        match client.step(&answer) {
            ClientStep::Send(token) => match server.step(&token) {
                Step::Continue(token) => answer = token,
                Step::Done { token, user } => {
                    assert_eq!(token, None);
                    let hours = server.lifetime().map(|lifetime| lifetime.as_secs() / 3_600);
                    assert!(matches!(hours, Some(1..=24)), "{hours:?}");
                    answer.clear();
                    logged_in = Some(user);
                }
                Step::Failed(failure) => return Err(failure),
            },
            ClientStep::Done => return Ok(logged_in.expect("the client believes what the server does not")),
            ClientStep::Failed(failure) => return Err(failure),
        }
    }
}

#[test]
#[ignore = "needs compat/kerberos/run"]
fn principals_log_in_under_the_names_that_the_settings_give_them() {
    let plain = ServerSettings::default();
    let short = ServerSettings { remove_host: true, remove_realm: true, ..plain.clone() };
    let guests = ServerSettings { auth_to_local: Some("RULE:[1:$1]s/.*/guest/".into()), ..plain.clone() };
    let foreigners = ServerSettings { auth_to_local: Some("RULE:[1:$1]".into()), ..plain.clone() };
    for (principal, settings, user) in [
        ("bob@OSTLER.TEST", &plain, "bob@OSTLER.TEST"),
        ("kafka/localhost@OSTLER.TEST", &plain, "kafka/localhost@OSTLER.TEST"),
        ("kafka/localhost", &short, "kafka"),
        ("bob", &guests, "guest@OSTLER.TEST"),
        ("eve@ELSEWHERE.TEST", &foreigners, "eve@ELSEWHERE.TEST"),
    ] {
        assert_eq!(log_in(client(principal, "localhost"), settings).as_deref(), Ok(user));
    }
    for (principal, settings) in [("kafka/localhost@OSTLER.TEST", &guests), ("eve@ELSEWHERE.TEST", &plain)] {
        let failure = log_in(client(principal, "localhost"), settings).unwrap_err();
        assert_eq!(failure, Failure::NoRule { principal: principal.into() });
    }
}

#[test]
#[ignore = "needs compat/kerberos/run"]
fn other_tokens_are_refused_with_the_reason() {
    let settings = ServerSettings::default();
    let other = Failure::OtherMechanism { mechanism: "GSSAPI" };
    assert_eq!(server(&settings).step(b""), Step::Failed(other));
    assert!(matches!(server(&settings).step(b"bob"), Step::Failed(Failure::Kerberos(_))));
    let long = Failure::TooLong { bytes: 65_537, limit: 65_536 };
    assert_eq!(server(&settings).step(&[0; 65_537]), Step::Failed(long));

    let ClientStep::Send(ticket) = client("bob", "localhost").step(b"") else { panic!("no ticket") };
    let mut first = server(&settings);
    assert!(matches!(first.step(&ticket), Step::Continue(_)));
    assert!(matches!(first.step(b""), Step::Continue(_)));
    assert!(matches!(first.step(b"\x01\0\0\0"), Step::Failed(Failure::Kerberos(_))), "not signed");
    assert_eq!(first.step(b""), Step::Failed(Failure::AfterEnd));
    let Step::Failed(Failure::Kerberos(reason)) = server(&settings).step(&ticket) else {
        panic!("played back")
    };
    assert!(reason.contains("replay"), "{reason}");
}

#[test]
#[ignore = "needs compat/kerberos/run"]
fn what_kerberos_does_not_know_is_named() {
    let unknown = log_in(client("bob", "elsewhere"), &ServerSettings::default()).unwrap_err().to_string();
    assert!(unknown.contains("zookeeper/elsewhere") && !unknown.contains("Minor code"), "{unknown}");
    let nobody = log_in(client("nobody", "localhost"), &ServerSettings::default()).unwrap_err().to_string();
    assert!(nobody.contains("nobody"), "{nobody}");

    for (options, remedy) in [
        ("useKeyTab=true", "needs principal="),
        ("principal=zookeeper", "needs principal="),
        (r#"principal="zookeeper/elsewhere@OSTLER.TEST""#, "no key for the principal"),
        (
            r#"principal="zookeeper/localhost@OSTLER.TEST" keyTab="/etc/zk.keytab""#,
            "KRB5_KTNAME=/etc/zk.keytab",
        ),
    ] {
        let error = mechanism(options, &ServerSettings::default()).expect_err(options).to_string();
        assert!(error.contains(remedy), "{options}: {error}");
    }
}
