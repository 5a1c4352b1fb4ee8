//! Sends a request to every route of the HTTP port, from peers that the client ports treat differently. The requests go straight to
//! the routes, so that they can have the addresses of other machines.
//!
//! The tests in this file take each route's [`Need`] as given, and vary the settings. The submodules compare every route, word and
//! opcode with a [`table`] that is independent of the code.

mod fixture;
mod http;
mod leaks;
mod opcodes;
mod table;
mod words;

use http_body_util::BodyExt as _;
use hyper::Method;
use ostler_admin::http::{Client, Need, Request, Routes, admin_routes};
use ostler_config::{Overrides, Word, parse};
use ostler_tls::Authority;
use ostler_types::AuthId;
use tempfile::TempDir;

use crate::Server;

/// The address of the client ports.
const CLIENTS: &str = "127.0.0.2";
const SUPER: (&str, &str) = ("authorization", "digest super:secret");
const INVENTED: (&str, &str) = ("authorization", "digest any:body");

struct World {
    routes: Routes,
    server: Server,
    dir: TempDir,
}

#[derive(Clone, Copy, Debug)]
struct Peer {
    from: &'static str,
    to: &'static str,
    has_certificate: bool,
    header: Option<(&'static str, &'static str)>,
}

const LOCAL: Peer = Peer { from: "127.0.0.1", to: "127.0.0.1", has_certificate: false, header: None };
/// On another machine, and connected to the address of the client ports.
const REMOTE: Peer = Peer { from: "192.0.2.7", to: CLIENTS, ..LOCAL };
/// Connected to an address without a client port.
const OUTSIDE: Peer = Peer { to: "192.0.2.1", ..REMOTE };

impl Peer {
    fn with(self, header: (&'static str, &'static str)) -> Peer {
        Peer { header: Some(header), ..self }
    }

    fn certified(self) -> Peer {
        Peer { has_certificate: true, ..self }
    }
}

impl World {
    /// `STORES` in the settings stands for a key store and a trust store.
    fn new(settings: &str) -> World {
        let (dir, day) = (tempfile::tempdir().unwrap(), std::time::Duration::from_secs(86_400));
        let authority = Authority::new("Test", day).unwrap();
        let keys = authority.server(&["localhost".to_owned()], day).unwrap();
        std::fs::write(dir.path().join("keys.pem"), keys.pem().reveal()).unwrap();
        std::fs::write(dir.path().join("trust.pem"), authority.trust_pem()).unwrap();
        let root = dir.path().display();
        let stores =
            format!("ssl.keyStore.location={root}/keys.pem\nssl.trustStore.location={root}/trust.pem");
        let text = format!(
            "dataDir={root}\npreAllocSize=1024\nadmin.serverAddress=127.0.0.1\nadmin.serverPort=0\nadmin.snapshot.enabled=false\n\
             DigestAuthenticationProvider.superDigest=super:lK75jTNcA+U9vtVEw5vB51mj/w4=\n{}\n",
            settings.replace("STORES", &stores)
        );
        let file = dir.path().join("zoo.cfg");
        std::fs::write(&file, &text).unwrap();
        std::fs::write(dir.path().join("myid"), "1").unwrap();
        let config = parse(file.to_str().unwrap(), text.as_bytes(), &Overrides::default()).unwrap().config;
        let admin = config.admin.clone().unwrap();
        let server = Server::start(config).unwrap();
        World { routes: admin_routes(&admin, server.http_context(), &Default::default()), server, dir }
    }

    async fn ask(&self, peer: Peer, method: Method, path: &str, body: &'static str) -> (u16, String) {
        let mut headers = vec![("host", peer.to), ("content-type", "application/json")];
        headers.extend(peer.header);
        let mut request = Request::of_test(method, path, &headers, body);
        request.client = Client {
            address: (peer.from.parse::<std::net::IpAddr>().unwrap(), 50_000).into(),
            local: peer.to.parse().unwrap(),
            is_encrypted: peer.has_certificate,
            identities: peer
                .has_certificate
                .then(|| AuthId::new("x509", "CN=app,O=Example"))
                .into_iter()
                .collect(),
        };
        let (head, body) = self.routes.answer(request).await.into_parts();
        (
            head.status.as_u16(),
            String::from_utf8_lossy(&body.collect().await.unwrap().to_bytes()).into_owned(),
        )
    }

    /// Asserts that the peer is refused by exactly those routes whose need `is_met` rejects.
    async fn expect(&self, peer: Peer, is_met: impl Fn(Need) -> bool) {
        for (path, method, need) in self.routes.table() {
            // Handlers for all other methods only report an error.
            let is_fallback = method.is_none();
            let (status, text) = self.ask(peer, method.unwrap_or(Method::PATCH), path, "").await;
            if is_fallback {
                assert!(
                    [404, 405].contains(&status) || text.contains("Unknown command"),
                    "{path}: {status} {text}"
                );
            } else if path != "/api/v1/login" {
                let is_allowed = need == Need::Nothing || is_met(need);
                assert_eq!(
                    ![401, 403].contains(&status),
                    is_allowed,
                    "{peer:?} {path} {need:?}: {status} {text}"
                );
            }
        }
    }
}

fn plain(more: &str) -> World {
    World::new(&format!("clientPort=0\nclientPortAddress={CLIENTS}\n{more}"))
}

fn reports(need: Need) -> bool {
    matches!(need, Need::Report(_))
}

fn commands(need: Need) -> bool {
    matches!(need, Need::Report(_) | Need::Restricted(_))
}

fn znodes(need: Need) -> bool {
    commands(need) || need == Need::Znodes
}

#[tokio::test]
async fn a_peer_that_reaches_no_client_port_gets_nothing_even_with_credentials() {
    let world =
        plain("ostler.http.anonymousZnodes=true\nostler.admins=world:anyone\n4lw.commands.whitelist=*");
    for peer in [OUTSIDE, OUTSIDE.with(SUPER), OUTSIDE.certified()] {
        world.expect(peer, |_| false).await;
    }
    let login = r#"{"user":"super","password":"secret"}"#;
    assert_eq!(world.ask(OUTSIDE, Method::POST, "/api/v1/login", login).await.0, 403);
    let (_, whoami) = world.ask(OUTSIDE.with(SUPER), Method::GET, "/api/v1/whoami", "").await;
    assert!(whoami.contains(r#""is_super":false"#), "{whoami}");
    world.expect(REMOTE, |need| need != Need::Super).await;
    world.server.stop();
}

#[tokio::test]
async fn other_machines_need_a_verified_identity_for_znodes() {
    let world = plain("4lw.commands.whitelist=wchp");
    let allowed = |need| reports(need) || need == Need::Restricted(Word::Wchp);
    for peer in [
        REMOTE,
        REMOTE.with(INVENTED),
        LOCAL.with(("via", "1.1 proxy")),
        LOCAL.with(("x-real-ip", "192.0.2.7")),
    ] {
        world.expect(peer, allowed).await;
    }
    world.expect(LOCAL, znodes).await;
    world.expect(REMOTE.certified(), |need| allowed(need) || need == Need::Znodes).await;
    world.expect(REMOTE.with(SUPER), |_| true).await;
    world.server.stop();
}

#[tokio::test]
async fn a_password_does_not_replace_the_certificate_that_the_tls_port_needs() {
    let world = World::new(&format!(
        "clientPort=0\nclientPortAddress=127.0.0.1\nsecureClientPort=0\nsecureClientPortAddress={CLIENTS}\nSTORES\n\
         ostler.http.anonymousZnodes=true\nostler.admins=x509:CN=app,O=Example, ip:192.0.2.7"
    ));
    for peer in [REMOTE, REMOTE.with(SUPER)] {
        world.expect(peer, |_| false).await;
    }
    world.expect(REMOTE.certified(), |need| need != Need::Super).await;
    world.expect(LOCAL, znodes).await;
    world.expect(LOCAL.with(SUPER), |_| true).await;
    world.server.stop();
}

#[tokio::test]
async fn only_the_enforced_scheme_counts() {
    let world = plain(&format!(
        "secureClientPort=0\nsecureClientPortAddress={CLIENTS}\nSTORES\nenforce.auth.enabled=true\nenforce.auth.schemes=x509\n\
         ostler.admins=world:anyone"
    ));
    for peer in [LOCAL, LOCAL.with(SUPER), REMOTE.with(SUPER)] {
        world.expect(peer, |_| false).await;
    }
    world.expect(REMOTE.certified(), |need| need != Need::Super).await;
    world.server.stop();
}
