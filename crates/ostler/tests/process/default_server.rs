//! The server that a command uses without options. Each case has a network namespace, in which its server is the only one.

use std::process::Command;

use ostler_testkit::skip::skip;

use crate::local_socket::succeeded;
use crate::server::{Server, command, run, text, write_config};

const ONLY_SERVER: [&str; 5] = ["events", "leader", "rebalance --dry-run", "session list", "tenant list"];
/// A health check or a backup must not fall back on another ensemble.
const DEFAULT_SERVER: [&str; 6] =
    ["members", "snapshot save FILE", "status", "top --load", "upgrade-check", "watches"];

#[test]
fn it_depends_on_the_command_and_on_the_server() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().display();
    let isolated = |arguments: &[&str]| {
        let mut unshare = Command::new("unshare");
        unshare
            .args(["--net", "sh", "-c", r#"ip link set lo up && exec "$0" "$@""#])
            .arg(command().get_program())
            .args(arguments);
        unshare
    };
    if !isolated(&["--version"]).output().is_ok_and(|output| output.status.success()) {
        return skip("a network namespace needs root, unshare and ip");
    }
    succeeded(run(&["tls", "create", "zk", "--dir", &format!("{path}/tls")]));
    std::fs::write(dir.path().join("users"), r#"Server { DigestLoginModule required user_ann="hers"; };"#)
        .unwrap();
    let keys = format!("{path}/tls/servers/zk");
    let tls = format!(
        "secureClientPort=2281\nssl.keyStore.location={keys}/keys.pem\nssl.trustStore.location={keys}/trust.pem"
    );
    let sasl = format!("clientPort=2181\nostler.jaasFile={path}/users\nsessionRequireClientSASLAuth=true");
    // Whether the server counts as the default one, and whether the shell is the super user on it.
    for (settings, is_default, is_super) in [
        ("clientPort=2181", true, Some(false)),
        ("clientPort=2182", false, None),
        ("clientPort=2181\nclientPortAddress=127.0.0.2", true, None),
        (&sasl, true, Some(true)),
        (&tls, true, Some(true)),
    ] {
        let config = write_config(dir.path(), "");
        std::fs::write(
            &config,
            format!("dataDir={path}/data\nadmin.enableServer=false\npreAllocSize=1024\n{settings}"),
        )
        .unwrap();
        let server = Server::spawn(&mut isolated(&["serve", config.to_str().unwrap()]));
        let beside = |line: &str| {
            let mut nsenter = Command::new("nsenter");
            nsenter
                .env_clear()
                .arg(format!("--net=/proc/{}/ns/net", server.pid()))
                .arg(command().get_program());
            nsenter.args(line.replace("FILE", &format!("{path}/saved")).split(' ')).output().unwrap()
        };
        for (line, is_found) in ONLY_SERVER
            .map(|line| (line, true))
            .into_iter()
            .chain(DEFAULT_SERVER.map(|line| (line, is_default)))
        {
            let output = beside(line);
            assert_eq!(
                output.status.success(),
                is_found,
                "{line}, {settings}: {}{}",
                text(&output.stdout),
                text(&output.stderr)
            );
        }
        if settings.contains("clientPortAddress") {
            std::fs::write(&config, "tickTime=soon").unwrap();
            let refused = beside("upgrade-check --wait 3");
            let notes = text(&refused.stderr).matches("note: using the server").count();
            assert_eq!((refused.status.code(), notes), (Some(1), 1), "{refused:?}");
        }
        let shell = beside("shell --wait 2 ls /");
        assert_eq!(
            shell.status.success().then(|| text(&shell.stderr).contains("super user")),
            is_super,
            "{settings}"
        );
        server.stop();
    }
}
