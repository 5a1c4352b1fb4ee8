//! Commands that log in with SASL, on a server that requires authentication.

use std::fs;

use crate::local_socket::{failed, succeeded};
use crate::server::{Server, run, text};

#[test]
fn commands_log_in_with_a_jaas_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, content: &str| {
        let path = dir.path().join(name);
        fs::write(&path, content).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let users = file("users", r#"Server { DigestLoginModule required user_ann="hers"; };"#);
    let settings = format!(
        "ostler.jaasFile={users}\nauthProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n\
         sessionRequireClientSASLAuth=true\nsuperUser=ann\n"
    );
    let server = Server::start(dir.path(), &settings);
    let address = server.address.to_string();
    let with_password = |password: &str| {
        let login =
            format!(r#"Client {{ DigestLoginModule required username="ann" password="{password}"; }};"#);
        let jaas = file(&format!("{password}.jaas"), &login);
        file(&format!("{password}.properties"), &format!("java.security.auth.login.config={jaas}\n"))
    };
    let shell = |configuration: &str| {
        run(&["shell", "--wait", "10", "--client-configuration", configuration, &address, "whoami"])
    };

    let hers = with_password("hers");
    let output = shell(&hers);
    assert!(text(&output.stdout).contains("ann"), "{}{}", text(&output.stdout), text(&output.stderr));
    // The file and the option each need the other.
    let property = format!("-Djava.security.auth.login.config={}/hers.jaas", dir.path().display());
    let demanding = file("demanding", "zookeeper.sasl.client=true");
    let zkcli = ["shell", &property, "-client-configuration", &demanding, "-server", &address];
    let create = ["create", "/a", "x", "auth::cdrwa"];
    let data = dir.path().join("data");
    let local = run(&[&["shell", "--data-dir", data.to_str().unwrap()][..], &create].concat());
    assert!(failed(local).contains("Acl is not valid"), "the name in the audit log is no identity");
    succeeded(run(&[&zkcli[..], &create].concat()));
    assert!(succeeded(run(&[&zkcli[..], &["getAcl", "/a"]].concat())).contains("'sasl,'ann"));

    // This user is the super user.
    let backup = dir.path().join("backup.snap");
    let saved = run(&[
        "snapshot",
        "save",
        backup.to_str().unwrap(),
        "--server",
        &address,
        "--client-configuration",
        &hers,
    ]);
    assert_eq!(saved.status.code(), Some(0), "{}", text(&saved.stderr));

    let file = file("new.snap", "");
    // The owner of the data directory needs no login on the local socket, which credentials turn off.
    let digest = dir.path().join("digest.txt");
    fs::write(&digest, "bob:secret").unwrap();
    let digest = digest.to_str().unwrap();
    for command in [
        &["shell", "--wait", "10", &address, "ls", "/"][..],
        &["members", &address, "--auth-file", digest],
        &["session", "list", "--server", &address, "--auth-file", digest],
        &["snapshot", "save", &file, "--server", &address, "--auth-file", digest],
        &["reconfig", "--remove", "9", "--server", &address, "--auth-file", digest],
        &["bench", "throughput", "--server", &address, "--seconds", "0.1"],
    ] {
        let refused = run(command);
        let message = text(&refused.stderr);
        assert_eq!(refused.status.code(), Some(1), "{command:?}: {message}");
        assert!(message.contains("only clients that have logged in"), "{command:?}: {message}");
    }

    let guessed = with_password("guessed");
    let config = ["config", "--server", &address, "--client-configuration", &guessed];
    let members = ["members", &address, "--client-configuration", &guessed];
    let sessions = ["session", "list", &address, "--client-configuration", &guessed];
    for refused in [shell(&guessed), run(&config), run(&members), run(&sessions)] {
        assert_eq!(refused.status.code(), Some(1));
        let message = text(&refused.stderr);
        assert!(message.contains("refuses the login") && !message.contains("guessed"), "{message}");
    }
}
