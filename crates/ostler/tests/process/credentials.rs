//! Passwords and certificates that change while the server runs.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Stdio};
use std::time::Duration;

use ostler_client::connection::{Client, ConnectOptions};
use ostler_types::{CreateMode, open_acl};

use crate::approaching_limits::HTTP;
use crate::ensemble::{Ensemble, SUPER_DIGEST};
use crate::local_socket::succeeded;
use crate::server::{block_on, command, run, until, wait_for};

/// A shell that keeps its session.
pub struct Shell(Child);

impl Shell {
    pub fn open(arguments: &[&str]) -> Shell {
        let mut child = command()
            .arg("shell")
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        child.stdin.as_mut().unwrap().write_all(b"ls -w /\n").unwrap();
        assert_ne!(BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut String::new()).unwrap(), 0);
        Shell(child)
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Returns the explanations of all sessions.
fn explanations(ensemble: &Ensemble) -> String {
    let server = ensemble.address(1).to_string();
    let session = |words: &[&str]| succeeded(run(&[&["session"], words, &["--server", &server]].concat()));
    session(&["list", "--closed"])
        .split_whitespace()
        .filter(|word| word.starts_with("0x"))
        .map(|id| session(&["explain", id]))
        .collect()
}

#[test]
fn a_password_is_rotated_and_its_user_removed() {
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, content: String| {
        fs::write(dir.path().join(name), content).unwrap();
        dir.path().join(name).display().to_string()
    };
    let users = |list: &str| file("users", format!("Server {{ DigestLoginModule required {list}; }};"));
    let ensemble = Ensemble::single(&format!(
        "ostler.jaasFile={}\nauthProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        users(r#"user_ann="first""#)
    ));
    let server = ensemble.address(1).to_string();
    let [first, second] = ["first", "second"].map(|password| {
        let login =
            format!(r#"Client {{ DigestLoginModule required username="ann" password="{password}"; }};"#);
        format!("-Djava.security.auth.login.config={}", file(password, login))
    });
    let accepted =
        || [&first, &second].map(|login| run(&["shell", login, &server, "ls", "/"]).status.success());
    let _shell = Shell::open(&[&first, &server]);

    users(r#"user_ann="second" old_user_ann="first""#);
    ensemble.wait_for_report(1, "old_password", true);
    assert_eq!(accepted(), [true, true]);
    users(r#"user_ann="hunter2"#);
    ensemble.wait_for_report(1, "it keeps its old SASL users", true);
    assert_eq!(accepted(), [true, true]);
    assert!(!ensemble.word(1, "srvr").contains("hunter2"));
    users(r#"user_ann="""#);
    ensemble.wait_for_report(1, "has an empty password", true);
    ensemble.wait_for_log(1, r#""user_ann" in section "Server" has an empty password"#);
    assert!(!ensemble.word(1, "srvr").contains("user_ann"));
    assert_eq!(accepted(), [true, true]);
    users(r#"user_ann="second""#);
    ensemble.wait_for_report(1, "it keeps its old SASL users", false);
    assert_eq!(accepted(), [false, true]);
    assert!(!explanations(&ensemble).contains("user removed"));
    users(r#"user_bob="second""#);
    wait_for("the close", || explanations(&ensemble).contains("user removed"));
}

#[test]
fn the_password_of_the_super_user_is_rotated() {
    let ensemble = Ensemble::single(&format!("{HTTP}\n4lw.commands.whitelist=srvr"));
    let (server, new) = (ensemble.address(1).to_string(), ensemble.server_dir(1).join("new"));
    fs::write(&new, "super:new").unwrap();
    let files = [ensemble.auth_file(), new].map(|file| format!("--auth-file={}", file.display()));
    let _shell = Shell::open(&[&files[0], &server]);
    let new = "super:BT10D5T3Ba0eSNR88cGBxWXre+g=".to_owned();
    for (digests, keeps_old) in [(format!("{new}, {SUPER_DIGEST}"), true), (new, false)] {
        let settings = format!("DigestAuthenticationProvider.superDigest={digests}");
        ensemble.configure(1, &[(1, "participant")], &settings);
        let accepted = || files.each_ref().map(|file| run(&["watches", file, &server]).status.success());
        wait_for("the reload", || accepted() == [keeps_old, true]);
        assert_eq!(explanations(&ensemble).contains("user removed"), !keeps_old);
    }
    ensemble.configure(1, &[(1, "participant")], "DigestAuthenticationProvider.superDigest=super:lK75");
    ensemble.wait_for_report(1, "it keeps its old superDigest", true);
}

#[test]
fn a_revoked_client_is_disconnected_and_its_renewal_accepted() {
    let (dir, mut ensemble) = (tempfile::tempdir().unwrap(), Ensemble::new(1));
    let (at, server) = (dir.path().join("tls").display().to_string(), ensemble.spare_address(1));
    let tls = |words: &[&str]| succeeded(run(&[&["tls"], words, &["--dir", &at]].concat()));
    tls(&["create", "zk1", "--client", "ann", "--client", "bob"]);
    let settings = format!(
        "secureClientPort={}\nssl.keyStore.location={at}/servers/zk1/keys.pem\nssl.trustStore.location={at}/servers/zk1/trust.pem\n",
        server.port()
    );
    ensemble.configure(1, &[(1, "participant")], &settings);
    ensemble.start(1);
    ensemble.wait_for_mode(1, &["standalone", "leader"]);
    let open = |name: &str| {
        Shell::open(&[
            &format!("--client-configuration={at}/clients/{name}/client.properties"),
            &server.to_string(),
        ])
    };
    let _shells = ["ann", "bob"].map(open);

    tls(&["renew", "ann"]);
    tls(&["revoke", "ann"]);
    ensemble.configure(1, &[(1, "participant")], &format!("{settings}ostler.ssl.crlFile={at}/revoked.pem"));
    let all = wait_for("the close", || {
        Some(explanations(&ensemble)).filter(|all| all.contains("x509:CN=ann") && all.contains("handshakes"))
    });
    assert_eq!(all.matches("or the user removed").count(), 1, "{all}");
    tls(&["renew", "ann"]);
    open("ann");
}

#[test]
fn a_session_that_is_resumed_without_the_required_login_expires() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(
        &[1, 2, 3],
        "enforce.auth.enabled=true\nenforce.auth.schemes=digest\nminSessionTimeout=3000\nostler.ioThreads=2",
    );
    block_on(async {
        let options = ConnectOptions { session_timeout: Duration::from_secs(3), ..ConnectOptions::default() };
        let (holder, other) = (ensemble.connect(1, options.clone()).await, ensemble.client(2).await);
        for client in [&holder, &other] {
            client.add_auth("digest", b"ann:hers").await.unwrap();
        }
        holder.create("/lock", b"", &open_acl(), CreateMode::Ephemeral).await.unwrap();
        other.sync("/").await.unwrap();
        let (options, mut turns) =
            (ConnectOptions { resume: Some(holder.session().clone()), ..options }, (1..=3).cycle());
        let mut answered = 0;
        until("the end of the lock", async || {
            tokio::time::sleep(Duration::from_millis(200)).await;
            answered +=
                usize::from(Client::connect(ensemble.address(turns.next().unwrap()), &options).await.is_ok());
            other.exists("/lock", false).await.unwrap().is_none()
        })
        .await;
        assert!(answered > 0);
    });
}
