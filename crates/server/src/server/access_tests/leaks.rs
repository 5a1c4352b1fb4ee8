//! Plants a hidden name and a client's address, and looks for them in everything that an anonymous remote peer can read.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use hyper::Method;
use ostler_admin::http::{Request, metrics_routes};
use ostler_config::{Overrides, Word, standalone_default};
use ostler_types::Perms;
use ostler_wire::{AclEntry, Create, OpCode, Request as ClientRequest};

use super::fixture::{Fixture, Session, connect, create, encode};
use super::{LOCAL, Peer, REMOTE, SUPER};

const NAME: &str = "markedname";
const ADDRESS: &str = "127.77.66.55";
const ADMINS: &str = "198.51.100.99";

/// Opens a connection from the marked address.
fn connect_marked(fixture: &Fixture) -> TcpStream {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::new(ADDRESS.parse().unwrap(), 0)).unwrap();
    let stream =
        fixture.runtime.block_on(socket.connect(fixture.world.server.address())).unwrap().into_std().unwrap();
    stream.set_nonblocking(false).unwrap();
    stream
}

/// Returns a session that has used the name while it was open, and has then closed the root and all below it.
fn plant(fixture: &Fixture) -> Session {
    let mut session = Session::open(Box::new(connect_marked(fixture)), Some("super"));
    let entry = |scheme: &'static str, id: &'static str| {
        Some(vec![AclEntry { perms: Perms::ALL, scheme: Some(scheme.into()), id: Some(id.into()) }])
    };
    let paths = [format!("/{NAME}"), format!("/{NAME}/{NAME}")];
    for (path, flags) in paths.iter().zip([0, 1]) {
        let request = ClientRequest::Create(Create { acl: entry("world", "anyone"), flags, ..create(path) });
        assert_eq!(session.call(OpCode::Create, &encode(&request)), "ok");
    }
    for path in &paths {
        let request = ClientRequest::GetChildren { path: path.into(), watch: true };
        assert_eq!(session.call(OpCode::GetChildren, &encode(&request)), "ok");
    }
    for path in paths.iter().map(String::as_str).chain(["/"]) {
        let request =
            ClientRequest::SetAcl { path: path.into(), acl: entry("digest", "nobody:hash"), version: -1 };
        assert_eq!(session.call(OpCode::SetAcl, &encode(&request)), "ok");
    }
    session
}

#[track_caller]
fn assert_clean(source: &str, text: &str) {
    assert!([NAME, ADDRESS, ADMINS].iter().all(|mark| !text.contains(mark)), "{source}: {text}");
}

#[test]
fn an_anonymous_remote_peer_finds_no_hidden_name_and_no_address() {
    // The words of a server that has no file, and accepts other machines.
    let listen =
        Overrides { listen: ostler_config::ListenAddress::parse("0.0.0.0:2181"), ..Overrides::default() };
    let words = standalone_default(&listen).unwrap().config.words;
    let fixture = Fixture::new(&format!(
        "4lw.commands.whitelist={words}\nostler.admins=ip:{ADMINS}\nostler.http.anonymousZnodes=true"
    ));
    let (_planted, server) = (plant(&fixture), &fixture.world.server);
    let tenant = format!(r#"{{"name": "net", "subtree": "/net", "networks": ["{ADDRESS}"]}}"#);
    let put = fixture.world.ask(LOCAL.with(SUPER), Method::POST, "/api/v1/tenants", tenant.leak());
    assert!(fixture.runtime.block_on(put).1.contains(ADDRESS));
    let get = |peer, path: &str| fixture.runtime.block_on(fixture.world.ask(peer, Method::GET, path, "")).1;

    // The server collects the traffic in intervals.
    for path in ["/metrics", "/commands/mntr", "/api/v1/load", "/commands/stat"] {
        let mark = if path.ends_with("stat") { ADDRESS } else { NAME };
        let is_there = (0..600).any(|_| {
            std::thread::sleep(std::time::Duration::from_millis(50));
            get(LOCAL.with(SUPER), path).contains(mark)
        });
        assert!(is_there, "the super user finds the mark in {path}");
    }

    let neighbour = Peer { to: "127.0.0.1", ..REMOTE };
    for (path, ..) in fixture.world.routes.table().filter(|route| route.1 == Some(Method::GET)) {
        for rest in ["", "1", "?path=/", "?path=/&scope=subtree", "?text=marked"] {
            for peer in [neighbour, super::OUTSIDE] {
                assert_clean(path, &get(peer, &format!("{path}{rest}")));
            }
        }
    }
    assert!(get(neighbour, "/metrics").contains("znode_count") && get(neighbour, "/readyz").contains("ok"));
    let mut scrape = Request::of_test(Method::GET, "/metrics", &[("host", LOCAL.to)], "");
    scrape.client.address = ([192, 0, 2, 7], 50_000).into();
    let body = fixture.runtime.block_on(async {
        let response = metrics_routes(server.http_context(), true).answer(scrape).await;
        http_body_util::BodyExt::collect(response.into_body()).await.unwrap().to_bytes()
    });
    assert_clean("the metrics port", &String::from_utf8_lossy(&body));

    for word in Word::ALL {
        let (mut stream, mut response) = (connect(server.address()), String::new());
        let argument = if *word == Word::Stmk { "00000000" } else { "" };
        stream.write_all(format!("{word}{argument}").as_bytes()).unwrap();
        stream.read_to_string(&mut response).unwrap();
        assert_clean(word.as_str(), &response);
    }

    let mut anonymous = Session::open(Box::new(connect(server.address())), None);
    let own = [
        "",
        "/sessions",
        "/connections",
        "/snapshots/new",
        "/writes",
        "/recent-deletion/a",
        "/changes/subtree/oldest/start/100",
    ];
    let others = [
        "/zookeeper/config",
        "/zookeeper/quota",
        "/zookeeper/tenants/app",
        "/zookeeper/tenants/net",
        "/keeper/feature_flags",
        "/keeper/availability_zone",
    ];
    for path in own.map(|it| format!("/zookeeper/ostler{it}")).into_iter().chain(others.map(str::to_owned)) {
        for request in [
            ClientRequest::GetData { path: (&*path).into(), watch: false },
            ClientRequest::GetChildren { path: (&*path).into(), watch: false },
        ] {
            assert_clean(&path, &String::from_utf8_lossy(&anonymous.reply(&encode(&request))));
        }
    }
    fixture.stop();
}
