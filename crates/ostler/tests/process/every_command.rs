//! Every command that connects to servers works however the ensemble is secured: on a server's machine without credentials, and from
//! elsewhere with one set of them, on either port.

use std::fs;

use ostler_types::{CreateMode, open_acl};

use crate::content::files;
use crate::ensemble::{Ensemble, HTTP};
use crate::local_socket::{failed, succeeded};
use crate::server::{block_on, command, run, subcommands, text, wait_for};

/// Each command with its arguments, and a part of its output. They run in this order.
const COMMANDS: &[(&str, &str, &str)] = &[
    ("status", "", env!("CARGO_PKG_VERSION")),
    ("members", "--json", r#""id":3,"role":"participant""#),
    ("upgrade-check", "--wait 60", "can be stopped"),
    ("top", "--count 1 --json", r#""load":"#),
    ("watches", "--json", r#""id":3"#),
    ("config", "", "server.3="),
    ("reconfig", "--remove 9", "server.3="),
    ("shell", "get /app", "kept"),
    ("session list", "--json", r#""no_answer":[]"#),
    ("session explain", "SESSION", "SESSION"),
    ("session kill", "SESSION", "killed"),
    ("events", "", "leader_elected"),
    ("snapshot save", "FILE", "verified"),
    ("snapshot restore-subtree", "/app --from FILE --json", "/app"),
    ("tenant add", "app /app", "/app"),
    ("tenant set", "app --weight 7", " 7 "),
    ("tenant list", "", "/app"),
    ("tenant remove", "app", "Removed"),
    ("leader show", "", "follower"),
    ("drain", "3", "is drained"),
    ("undrain", "3", "accepts clients"),
    ("rebalance", "--dry-run --json", r#""plan""#),
    ("leader yield", "", "is now the leader"),
    ("leader move", "2", "Server 2 is"),
];
/// These serve or imitate applications, and need no administrator.
const OTHERS: [&str; 3] = ["bench", "proxy", "kubernetes"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Security {
    Open,
    SaslOnly,
    TlsOnly,
}

struct Secured {
    ensemble: Ensemble,
    /// A client configuration with all credentials.
    client: String,
}

impl Secured {
    fn start(security: Security) -> Secured {
        let mut ensemble = Ensemble::new(3);
        let dir = ensemble.auth_file().parent().unwrap().display().to_string();
        let write = |name: &str, text: &str| fs::write(format!("{dir}/{name}"), text).unwrap();
        succeeded(run(&["tls", "create", "zk,127.0.0.2,127.0.0.3", "--dir", &format!("{dir}/tls")]));
        write("users", r#"Server { DigestLoginModule required user_ann="hers"; };"#);
        write("login", r#"Client { DigestLoginModule required username="ann" password="hers"; };"#);
        let (settings, client) = match security {
            Security::Open => (String::new(), "ostler.authFile=auth".to_owned()),
            Security::SaslOnly => (
                format!("ostler.jaasFile={dir}/users\nsessionRequireClientSASLAuth=true\nsuperUser=ann"),
                "java.security.auth.login.config=login".to_owned(),
            ),
            Security::TlsOnly => (
                format!(
                    "ssl.keyStore.location={dir}/tls/servers/zk/keys.pem\nssl.trustStore.location={dir}/tls/servers/zk/trust.pem"
                ),
                "zookeeper.client.secure=true\nzookeeper.ssl.keyStore.location=tls/clients/client/keys.pem\n\
                 zookeeper.ssl.trustStore.location=tls/clients/client/trust.pem\nostler.authFile=auth"
                    .to_owned(),
            ),
        };
        write("client", &client);
        let port = ensemble.address(1).port();
        let line = |id: u8| {
            let spec = ensemble.spec(id, "participant").replace("127.0.0.1", &host(id));
            let client =
                if security == Security::TlsOnly { String::new() } else { format!(";{}:{port}", host(id)) };
            format!("server.{id}={}{client}\n", spec.split_once(';').unwrap().0)
        };
        let lines = [1, 2, 3].map(line).concat();
        for id in 1..=3 {
            let secure = match security {
                Security::TlsOnly => format!("secureClientPort={port}\nsecureClientPortAddress={}", host(id)),
                _ => String::new(),
            };
            ensemble.write_config(
                id,
                &format!(
                    "{lines}{settings}\n{secure}\n{HTTP}\nadmin.serverAddress={}\naudit.enable=true",
                    host(id)
                ),
            );
            ensemble.start(id);
        }
        let secured = Secured { ensemble, client: format!("{dir}/client") };
        wait_for("the ensemble", || {
            command()
                .args(["upgrade-check", "--data-dir"])
                .arg(secured.ensemble.data_dir(1))
                .output()
                .unwrap()
                .status
                .success()
        });
        // The other two stand for servers on other machines.
        for id in [2, 3] {
            files(&secured.ensemble.data_dir(id), ".sock")
                .iter()
                .for_each(|socket| fs::remove_file(socket).unwrap());
        }
        secured
    }

    fn address(&self, id: u8) -> String {
        format!("{}:{}", host(id), self.ensemble.address(1).port())
    }

    /// Runs all commands with these options and variables.
    fn run_all(&self, options: &[&str], variables: &[(&str, &str)]) {
        let file = self.ensemble.server_dir(1).join("saved").display().to_string();
        block_on(async {
            let socket = files(&self.ensemble.data_dir(1), ".sock").remove(0);
            let stream = std::os::unix::net::UnixStream::connect(socket).unwrap();
            stream.set_nonblocking(true).unwrap();
            let stream = tokio::net::TcpStream::from_std(std::os::fd::OwnedFd::from(stream).into()).unwrap();
            let options_of_victim = ostler_client::connection::ConnectOptions::default();
            let (victim, _events) =
                ostler_client::connection::Client::over(Box::new(stream), &options_of_victim).await.unwrap();
            // It exists after the first round.
            let _ = victim.create("/app", b"kept", &open_acl(), CreateMode::Persistent).await;
            let session = victim.session().id.to_string();
            let expand = |text: &str| text.replace("SESSION", &session).replace("FILE", &file);
            for &(name, arguments, expected) in COMMANDS {
                let mut command = command();
                command.args(name.split(' ')).args(options).args(arguments.split_whitespace().map(expand));
                // A default list of servers does not say which is to be stopped.
                let server = variables
                    .iter()
                    .filter(|(variable, _)| (name, *variable) == ("upgrade-check", "OSTLER_SERVER"));
                command.args(server.map(|(_, server)| server)).envs(variables.iter().copied());
                let output = tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap();
                let said = text(&output.stdout) + &text(&output.stderr);
                assert!(
                    output.status.success() && said.contains(&expand(expected)),
                    "{name} {options:?} {variables:?}: {said}"
                );
                assert!(!said.contains("unencrypted"), "this is loopback: {said}");
            }
        });
    }
}

fn host(id: u8) -> String {
    format!("127.0.0.{id}")
}

fn check(security: Security) -> Secured {
    let secured = Secured::start(security);
    secured.run_all(&["--data-dir", secured.ensemble.data_dir(1).to_str().unwrap()], &[]);
    let count = match security {
        Security::Open => 1,
        // A drained server accepts no session.
        Security::SaslOnly => 2,
        // `/zookeeper/config` lacks the TLS ports, and commands do not guess them on one machine.
        Security::TlsOnly => 3,
    };
    let ids = |first: u8| [first, 5 - first, 1].into_iter().take(count);
    let clients = Vec::from_iter(ids(2).map(|id| secured.address(id))).join(",");
    secured.run_all(&[], &[("OSTLER_SERVER", &clients), ("OSTLER_CLIENT_CONFIGURATION", &secured.client)]);
    let http = Vec::from_iter(ids(3).map(|id| secured.ensemble.http_address(id).to_string())).join(",");
    secured.run_all(&["--server", &http, "--client-configuration", &secured.client], &[]);
    let refusal = failed(run(&[
        "drain",
        "3",
        "--server",
        &secured.address(3),
        "--client-configuration",
        &secured.client,
    ]));
    assert!(refusal.contains("name another member"), "{refusal}");
    secured
}

#[test]
fn on_an_open_ensemble() {
    let secured = check(Security::Open);
    let refusal = failed(run(&["drain", "3", "--server", &secured.address(2)]));
    assert!(refusal.contains("Permission denied") && refusal.contains("--auth-file"), "{refusal}");
    for id in 1..=3 {
        let file = secured.ensemble.data_dir(id).join("zookeeper_audit.log");
        let actions = [
            "drain\ttarget=3",
            "undrain\ttarget=3",
            "moveLeader\ttarget=2",
            "addTenant\ttarget=app",
            "removeTenant\ttarget=app",
        ];
        wait_for(&format!("the actions in the audit log of server {id}"), || {
            let log = fs::read_to_string(&file).unwrap();
            actions
                .iter()
                .all(|action| log.contains(&format!("ip=127.0.0.1\toperation={action}\tresult=success")))
        });
    }
}

#[test]
fn on_an_ensemble_that_requires_sasl() {
    check(Security::SaslOnly);
}

#[test]
fn on_an_ensemble_that_has_only_tls() {
    check(Security::TlsOnly);
}

#[test]
fn every_command_with_servers_is_listed() {
    let (mut found, mut waiting) = (Vec::new(), subcommands(&[]));
    while let Some(name) = waiting.pop() {
        let words = Vec::from_iter(name.split(' '));
        if OTHERS.contains(&words[0]) || words.contains(&"help") {
            continue;
        }
        let below = subcommands(&words);
        let help = text(&run(&[&words[..], &["--help"]].concat()).stdout);
        let has = |option: &str| help.contains(&format!("  --{option} <"));
        if below.is_empty() && has("server") {
            assert!(["auth-file", "data-dir", "client-configuration"].into_iter().all(has), "{name}");
            found.push(name.clone());
        }
        waiting.extend(below.iter().map(|below| format!("{name} {below}")));
    }
    let mut listed = Vec::from_iter(COMMANDS.iter().map(|(name, ..)| *name));
    listed.sort_unstable();
    found.sort_unstable();
    assert_eq!(found, listed);
}
