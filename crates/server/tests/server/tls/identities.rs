//! Tests client identities from certificates.

use std::io::{Read, Write};
use std::net::Ipv4Addr;
use std::time::Duration;

use ostler_tls::Authority;
use ostler_types::{ErrorCode, Perms};
use ostler_wire::{AclEntry, Create, CreateForm, OpCode, Request, Response};

use super::support::{Client, Secured, client, encrypted, tcp};

/// A znode that `scheme:id` may use in every way.
pub fn create<'a>(path: &'a str, data: &'a [u8], scheme: &'a str, id: &'a str) -> Request<'a> {
    let acl = AclEntry { perms: Perms::ALL, scheme: Some(scheme.into()), id: Some(id.into()) };
    Request::Create(Create {
        form: CreateForm::Create,
        path: path.into(),
        data: Some(data),
        acl: Some(vec![acl]),
        flags: 0,
    })
}

fn read<S: Read + Write>(client: &mut Client<S>, path: &str) -> i32 {
    client.ask(&Request::GetData { path: path.into(), watch: false }).0
}

#[test]
fn a_certificate_opens_what_its_name_may_use() {
    let secured = Secured::start("ssl.clientAuth=want\nX509AuthenticationProvider.superUser=CN=operator\n");
    let client = |name| Client::open(encrypted(secured.address(), &secured.client(name)));
    let (mut app, mut other, mut operator) = (client("app"), client("other"), client("operator"));
    let mut anonymous = Client::open(encrypted(secured.address(), &secured.anonymous()));
    let mut plain = Client::open(tcp(secured.server.address()));

    let (error, body) = app.ask(&Request::WhoAmI);
    assert_eq!(error, 0);
    let Ok(Response::WhoAmI { identities }) = Response::decode(OpCode::WhoAmI, &body) else {
        panic!("{body:?}")
    };
    assert_eq!(identities, [("ip", "127.0.0.1"), ("x509", "CN=app")].map(|(a, b)| (a.into(), b.into())));

    assert_eq!(app.ask(&create("/named", b"", "x509", "CN=app")).0, 0);
    assert_eq!(app.ask(&create("/own", b"", "auth", "")).0, 0);
    for path in ["/named", "/own"] {
        assert_eq!([read(&mut app, path), read(&mut operator, path)], [0, 0]);
        let refused = ErrorCode::NoAuth as i32;
        assert_eq!(read(&mut other, path), refused);
        assert_eq!([read(&mut anonymous, path), read(&mut plain, path)], [refused; 2]);
    }
    assert_eq!(plain.ask(&create("/x", b"", "x509", "no name")).0, ErrorCode::InvalidAcl as i32);
}

#[test]
fn an_address_that_a_certificate_is_not_for_is_refused_if_asked_for() {
    let secured = Secured::start("ssl.clientHostnameVerification=true\n");
    // In these tests only server certificates contain addresses.
    let mut stream = encrypted(secured.address(), &secured.client("app"));
    let _ = stream.write_all(b"ruok");
    assert!(!matches!(stream.read(&mut [0; 4]), Ok(1..)));
    assert_eq!(secured.figure("auth_failed_count"), 1);
}

#[test]
fn a_certificate_may_name_the_clients_host_if_it_can_be_looked_up() {
    let secured = Secured::start("ssl.clientHostnameVerification=true\nssl.allowReverseDnsLookup=true\n");
    // The name comes from this machine's hosts file.
    let host = dns_lookup::lookup_addr(&Ipv4Addr::LOCALHOST.into()).unwrap();
    let mut client = Client::open(encrypted(secured.address(), &secured.client(&host)));
    assert_eq!(client.ask(&create("/own", b"", "auth", "")).0, 0);
    let mut stream = encrypted(secured.address(), &secured.client("elsewhere.example.com"));
    let _ = stream.write_all(b"ruok");
    assert!(!matches!(stream.read(&mut [0; 4]), Ok(1..)));
    secured.await_figure("auth_failed_count", 1);
    secured.await_figure("outstanding_tls_handshake", 0);
}

#[test]
fn clients_may_have_to_show_a_certificate_on_every_port() {
    let required =
        "ssl.clientAuth=want\nenforce.auth.enabled=true\nenforce.auth.schemes=x509\naudit.enable=true\n";
    let secured = Secured::start(required);
    let exists = Request::Exists { path: "/".into(), watch: false };
    let refused = ErrorCode::SessionClosedRequireSaslAuth as i32;
    assert_eq!(Client::open(encrypted(secured.address(), &secured.client("app"))).ask(&exists).0, 0);
    assert_eq!(Client::open(encrypted(secured.address(), &secured.anonymous())).ask(&exists).0, refused);
    assert_eq!(Client::open(tcp(secured.server.address())).ask(&exists).0, refused);
    // A certificate from an untrusted CA.
    let stranger = Authority::new("Another authority", Duration::from_secs(3_600)).unwrap();
    let config = client(&stranger, Some("app"), &secured.files.path().join("trust.pem"));
    let _ = encrypted(secured.address(), &config).write_all(b"ruok");
    secured.await_figure("auth_failed_count", 1);

    let Secured { server, files, .. } = secured;
    server.stop();
    let text = std::fs::read_to_string(files.path().join("data/zookeeper_audit.log")).unwrap();
    let logins: Vec<_> =
        text.lines().filter(|line| line.contains("operation=login\tresult=failure")).collect();
    assert_eq!(logins.len(), 3, "{text}");
    assert!(logins[2].contains("authority") && logins[2].contains("\tip=127.0.0.1\t"), "{text}");
}
