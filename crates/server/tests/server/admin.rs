//! Tests the admin HTTP server with the requests of `curl`, probes and ZooKeeper scripts.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use ostler_client::connection::{Client, ConnectOptions};
use ostler_server::config::{self, Overrides};
use ostler_server::{RestoreOptions, Server};
use ostler_testkit::wait::WAIT_TIMEOUT;
use ostler_tls::{Authority, StoreFile, TlsSettings, rustls};
use ostler_types::{Acl, CreateMode, Perms, open_acl};
use serde_json::{Value, json};

/// Digest of the super user, whose password is `test`.
const SUPER: &str = "DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU=\n";

fn start(settings: &str) -> (Server, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let text = format!(
        "dataDir={}\nclientPort=0\nclientPortAddress=127.0.0.1\npreAllocSize=1024\nadmin.serverPort=0\n{settings}",
        dir.path().display()
    );
    let loaded = config::parse("zoo.cfg", text.as_bytes(), &Overrides::default()).unwrap();
    (Server::start(loaded.config).unwrap(), dir)
}

/// A parsed HTTP response.
struct Reply {
    status: u16,
    /// In lower case.
    head: String,
    body: Vec<u8>,
}

impl Reply {
    fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }

    fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {}", self.text()))
    }

    fn header(&self, name: &str) -> &str {
        let line = self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        line.unwrap_or_else(|| panic!("{name} in {}", self.head))
    }
}

/// Sends a request with these header lines, and reads to the end.
fn request(address: SocketAddr, request: &str, headers: &str) -> Reply {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let text = format!("{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}\r\n");
    stream.write_all(text.as_bytes()).unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).unwrap();
    let end = answer.windows(4).position(|four| four == b"\r\n\r\n").unwrap();
    let head = String::from_utf8(answer[..end].to_vec()).unwrap().to_ascii_lowercase();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    Reply { status, head, body: answer[end + 4..].to_vec() }
}

fn get(server: &Server, path: &str) -> Reply {
    request(server.admin_address().unwrap(), &format!("GET {path}"), "")
}

fn command(server: &Server, name: &str) -> Value {
    let reply = get(server, &format!("/commands/{name}"));
    assert_eq!((reply.status, reply.header("content-type")), (200, "application/json"), "{name}");
    reply.json()
}

async fn client(server: &Server) -> Client {
    Client::connect(server.address(), &ConnectOptions::default()).await.unwrap().0
}

#[tokio::test]
async fn commands_match_the_four_letter_words() {
    let (server, _dir) = start("maxClientCnxns=7\n4lw.commands.whitelist=srvr\n");
    let client = client(&server).await;
    let session = client.session().id;
    client.create("/e", b"", &open_acl(), CreateMode::Ephemeral).await.unwrap();
    client.get_data("/e", true).await.unwrap();

    let ruok = get(&server, "/commands/ruok");
    assert_eq!(ruok.text(), "{\n  \"command\" : \"ruok\",\n  \"error\" : null\n}");
    let configuration = command(&server, "conf");
    assert_eq!(configuration["command"], "configuration", "whichever name was asked");
    assert_eq!(configuration["client_port"], server.address().port());
    assert_eq!(configuration["max_client_cnxns"], 7);
    let connections = command(&server, "connections");
    assert_eq!(connections["connections"][0]["session_id"], session.0);
    assert_eq!(connections["secure_connections"], json!([]));
    let stats = command(&server, "stat");
    assert_eq!(stats["server_stats"]["server_state"], "standalone");
    // The replies to create and getData: a header with the path, and a header with empty data and a stat.
    let sizes = json!({"last_buffer_size": 88, "min_buffer_size": 22, "max_buffer_size": 88});
    let srvr = command(&server, "srvr");
    assert_eq!([&srvr["client_response"], &srvr["server_stats"]["client_response_stats"]], [&sizes; 2]);
    assert_eq!(stats["connections"][0].as_object().unwrap().len(), 5, "in short: {stats}");
    let monitor = command(&server, "mntr");
    assert_eq!((&monitor["ephemerals_count"], &monitor["server_state"]), (&1.into(), &"standalone".into()));
    let dump = command(&server, "dump");
    assert_eq!(dump["session_id_to_ephemeral_paths"], json!({session.0.to_string(): ["/e"]}));
    assert_eq!(command(&server, "wchp")["path_to_session_ids"], json!({"/e": [session.0]}));
    assert_eq!(command(&server, "wchs")["num_total_watches"], 1);
    assert_eq!(command(&server, "isro")["read_only"], false);
    assert_eq!(command(&server, "lead")["error"], "server is not initialized");
    assert_eq!(command(&server, "voting_view")["current_config"], json!({}));
    assert_eq!(command(&server, "stmk?traceMask=17")["tracemask"], 17);
    assert_eq!(command(&server, "gtmk")["tracemask"], 17);
    assert!(command(&server, "stmk")["error"].is_string());
    assert_eq!(command(&server, "nonsense")["error"], "Unknown command: nonsense");
    // Run every listed command.
    let list = get(&server, "/commands");
    let links =
        list.text().lines().filter_map(|line| line.strip_prefix("<a href=\"/commands/")?.split_once('"'));
    let names: Vec<&str> = links.map(|(name, _)| name).collect();
    assert_eq!(names.len(), 28);
    for name in names.into_iter().filter(|name| !["snapshot", "restore"].contains(name)) {
        assert_eq!(command(&server, name)["command"], name);
    }
    assert_eq!(command(&server, "stats")["connections"][0]["packets_received"], 0, "after crst");
    client.close().await.unwrap();
    server.stop();
}

#[test]
fn secrets_are_in_no_reply() {
    let secrets = "ssl.keyStore.password=hunter2\nzookeeper.some.password=hunter2\n# old password: hunter2\n\
                   ostler.admins=digest:ann:hunter2\n";
    let (server, _dir) = start(&format!("{SUPER}{secrets}"));
    for name in ["sysp", "icfg", "env", "conf"] {
        let reply = get(&server, &format!("/commands/{name}"));
        assert!(!reply.text().contains("hunter2") && !reply.text().contains("D/In"), "{}", reply.text());
    }
    let given = command(&server, "icfg")["initial_configuration"].as_str().unwrap().to_owned();
    assert!(
        given.contains("\nclientPort=0\n") && given.contains("ssl.keyStore.password=(hidden)"),
        "{given}"
    );
    assert_eq!(command(&server, "sysp")["zookeeper.clientPort"], "0");
    server.stop();
}

#[tokio::test]
async fn a_snapshot_is_a_backup_for_the_super_user_and_is_audited() {
    let (server, data) = start(&format!("{SUPER}audit.enable=true\n"));
    let client = client(&server).await;
    client.create("/a", b"kept", &open_acl(), CreateMode::Persistent).await.unwrap();
    let ask = |method: &str, path: &str, authorization: &str| {
        let header = match authorization {
            "" => String::new(),
            some => format!("Authorization: {some}\r\n"),
        };
        request(server.admin_address().unwrap(), &format!("{method} /commands/{path}"), &header)
    };
    for (authorization, status, error) in [
        ("", 401, "Auth info is missing for the command"),
        ("Basic c3VwZXI6dGVzdA==", 401, "Not authenticated"),
        // `world:anyone` has all permissions on a new tree and matches every identity.
        ("digest a:b", 403, "Not authorized"),
        ("ip", 403, "Not authorized"),
    ] {
        for (method, name) in [("GET", "snapshot"), ("POST", "restore")] {
            let refused = ask(method, name, authorization);
            let expected = json!({"command": name, "error": error});
            let mut json = refused.json();
            let remedy = json.as_object_mut().unwrap().remove("remedy").unwrap_or_default().to_string();
            assert_eq!(
                remedy.contains("super user") && remedy.contains("ostler snapshot save"),
                status == 403
            );
            assert_eq!((refused.status, json), (status, expected), "{authorization}");
        }
    }
    let restore = ask("POST", "rest", "digest super:test");
    assert_eq!((restore.status, &restore.json()["command"]), (503, &"restore".into()));
    assert!(restore.text().contains("ostler snapshot restore"), "{}", restore.text());

    // Any client can add its own identity to the root's open ACL.
    let all = Perms::READ | Perms::WRITE | Perms::CREATE | Perms::DELETE | Perms::ADMIN;
    let backup = Acl::new(all, "digest", "a:3OptnM09ILoVSfbZtd3mB0IViII=");
    let acl = [open_acl()[0].clone(), backup];
    client.set_acl("/", &acl, -1).await.unwrap();
    assert_eq!(ask("GET", "snapshot", "digest a:b").status, 403);
    let snapshot = ask("GET", "snapshot?streaming=true", "digest super:test");
    assert_eq!((snapshot.status, snapshot.header("content-type")), (200, "application/octet-stream"));
    assert!(snapshot.header("last_zxid").starts_with("0x1"), "{}", snapshot.head);
    assert_eq!(snapshot.header("snapshot_size"), snapshot.body.len().to_string());
    let early = ask("GET", "snap", "digest super:test");
    assert_eq!((early.status, &early.json()["command"]), (429, &"snapshot".into()));
    assert!(early.header("retry-after").parse::<u64>().unwrap() <= 300);
    client.close().await.unwrap();
    server.stop();
    let audit = std::fs::read_to_string(data.path().join("zookeeper_audit.log")).unwrap();
    assert_eq!(audit.matches("super\tip=127.0.0.1\toperation=snapshot\t").count(), 1, "{audit}");
    assert!(audit.contains("/commands/snapshot needs the super user"), "{audit}");

    let dir = tempfile::tempdir().unwrap();
    let (file, into) = (dir.path().join("backup.snap"), dir.path().join("data"));
    std::fs::write(&file, &snapshot.body).unwrap();
    let options = RestoreOptions { file, into: into.clone(), into_log_dir: None, keep_sessions: false };
    ostler_server::restore_snapshot(&options, &mut |_| ()).unwrap();
    let text = format!(
        "dataDir={}\nclientPort=0\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\n",
        into.display()
    );
    let restored =
        Server::start(config::parse("zoo.cfg", text.as_bytes(), &Overrides::default()).unwrap().config)
            .unwrap();
    assert_eq!(restored.admin_address(), None);
    let client = self::client(&restored).await;
    assert_eq!(client.get_data("/a", false).await.unwrap().0.as_deref(), Some(&b"kept"[..]));
    client.close().await.unwrap();
    restored.stop();
}

#[test]
fn snapshots_can_be_left_to_the_disk_and_switched_off() {
    let (server, _dir) = start(&format!("{SUPER}admin.rateLimiterIntervalInMS=0\nadmin.commandURL=admin\n"));
    let header = "Authorization: digest super:test\r\n";
    for _ in 0..2 {
        let reply = request(server.admin_address().unwrap(), "GET /admin/snapshot?streaming=false", header);
        assert_eq!((reply.status, reply.json()), (200, json!({"command": "snapshot", "error": null})));
        assert_ne!(reply.header("snapshot_size"), "0");
    }
    assert_ne!(get(&server, "/admin/lsnp").json()["timestamp"], -1);
    server.stop();
    let (server, _dir) = start(&format!("{SUPER}admin.snapshot.enabled=false\n"));
    assert_eq!(request(server.admin_address().unwrap(), "GET /commands/snapshot", header).status, 503);
    server.stop();
}

#[test]
fn probes_and_prometheus_are_served() {
    let (server, _dir) = start("");
    for path in ["/livez", "/readyz", "/ready", "/health", "/health?exclude=log&exclude=snapshots"] {
        let reply = get(&server, path);
        let health = reply.json();
        assert_eq!(
            (reply.status, &health["status"], &health["role"]),
            (200, &"ok".into(), &"standalone".into())
        );
    }
    assert_eq!(get(&server, "/health?exclude=log").json()["checks"]["log"], "excluded");
    assert!(get(&server, "/metrics").text().contains("\nznode_count "));
    assert_eq!(get(&server, "/nothing").status, 404);
    server.stop();
}

#[test]
fn a_port_that_is_taken_costs_nothing_else() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let (server, _dir) = start(&format!("admin.serverPort={port}\n"));
    assert_eq!(server.admin_address(), None);
    TcpStream::connect(server.address()).unwrap();
    server.stop();
}

#[test]
fn https_takes_the_stores_of_the_ensemble() {
    let dir = tempfile::tempdir().unwrap();
    let day = Duration::from_secs(86_400);
    let authority = Authority::new("Test", day).unwrap();
    let file = |name: &str| dir.path().join(name);
    let server_keys = authority.server(&["localhost".to_owned()], day).unwrap();
    std::fs::write(file("server.pem"), server_keys.pem().reveal()).unwrap();
    std::fs::write(file("client.pem"), authority.client("operator", day).unwrap().pem().reveal()).unwrap();
    std::fs::write(file("trust.pem"), authority.trust_pem()).unwrap();
    let settings = TlsSettings {
        key_store: Some(StoreFile::new(file("client.pem"))),
        trust_store: Some(StoreFile::new(file("trust.pem"))),
        ..TlsSettings::default()
    };
    let client = settings.client().unwrap().config;
    let stores = format!(
        "ssl.quorum.keyStore.location={}\nssl.quorum.trustStore.location={}\nadmin.needClientAuth=true\n",
        file("server.pem").display(),
        file("trust.pem").display()
    );
    for (setting, plain_status) in [("admin.forceHttps=true\n", 400), ("admin.portUnification=true\n", 200)] {
        let (server, _dir) = start(&format!("{stores}{setting}"));
        let address = server.admin_address().unwrap();
        assert_eq!(request(address, "GET /livez", "").status, plain_status, "{setting}");
        let name = "localhost".try_into().unwrap();
        let connection = rustls::ClientConnection::new(client.clone(), name).unwrap();
        let mut stream = rustls::StreamOwned::new(connection, TcpStream::connect(address).unwrap());
        // The certificate gives an identity, but not read access to everything.
        let text =
            "GET /commands/snapshot HTTP/1.1\r\nHost: x\r\nConnection: close\r\nAuthorization: x509\r\n\r\n";
        stream.write_all(text.as_bytes()).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        assert!(answer.starts_with("HTTP/1.1 403 "), "{answer}");
        server.stop();
    }
}

#[test]
fn a_certificate_counts_over_https_only_if_the_client_port_accepts_it() {
    let (dir, day) = (tempfile::tempdir().unwrap(), Duration::from_secs(86_400));
    let write = |name: &str, text: &str| {
        std::fs::write(dir.path().join(name), text).unwrap();
        dir.path().join(name)
    };
    let [clients, servers] = ["Clients", "Servers"].map(|name| Authority::new(name, day).unwrap());
    let keys = write("server.pem", servers.server(&["localhost".to_owned()], day).unwrap().pem().reveal());
    let both = write("both.pem", &(clients.trust_pem() + &servers.trust_pem()));
    let (server, _dir) = start(&format!(
        "admin.forceHttps=true\nadmin.needClientAuth=true\nssl.quorum.keyStore.location={0}\nssl.quorum.trustStore.location={1}\n\
         client.portUnification=true\nssl.keyStore.location={0}\nssl.trustStore.location={2}\n\
         X509AuthenticationProvider.superUser=CN=operator\n",
        keys.display(),
        both.display(),
        write("clients.pem", &clients.trust_pem()).display()
    ));
    for (authority, is_super) in [(&clients, true), (&servers, false)] {
        let own = write("client.pem", authority.client("operator", day).unwrap().pem().reveal());
        let (key_store, trust_store) = (Some(StoreFile::new(own)), Some(StoreFile::new(&both)));
        let client =
            TlsSettings { key_store, trust_store, ..TlsSettings::default() }.client().unwrap().config;
        let connection = rustls::ClientConnection::new(client, "localhost".try_into().unwrap()).unwrap();
        let socket = TcpStream::connect(server.admin_address().unwrap()).unwrap();
        let mut stream = rustls::StreamOwned::new(connection, socket);
        stream.write_all(b"GET /api/v1/whoami HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        assert!(answer.contains(&format!("\"is_super\":{is_super}")), "{answer}");
    }
    server.stop();
}
