//! Logins by SASL DIGEST-MD5, and the ACLs that name the users.

use ostler_client::connection::{Client, ConnectOptions, Error};
use ostler_sasl::{ClientSession, ClientStep, Credentials};
use ostler_server::Server;
use ostler_server::config::{self, Overrides};
use ostler_types::{Acl, CreateMode, ErrorCode, Perms};
use tempfile::TempDir;

const JAAS: &str = r#"
    Server {
        org.apache.zookeeper.server.auth.DigestLoginModule required
        user_super="first" user_root="rootsecret" user_ann="annsecret" user_bob="bobsecret";
    };
"#;

/// A server whose users are those of `jaas`.
fn start(dir: &TempDir, jaas: &str, settings: &str) -> Result<Server, String> {
    let file = dir.path().join("jaas.conf");
    std::fs::write(&file, jaas).unwrap();
    let text = format!(
        "dataDir={}\nadmin.enableServer=false\nclientPortAddress=127.0.0.1\nclientPort=0\npreAllocSize=1024\nostler.jaasFile={}\n{settings}\n",
        dir.path().display(),
        file.display()
    );
    let loaded = config::parse("zoo.cfg", text.as_bytes(), &Overrides::default()).unwrap();
    Server::start(loaded.config).map_err(|error| error.to_string())
}

async fn connect(server: &Server) -> Client {
    Client::connect(server.address(), &ConnectOptions::default()).await.unwrap().0
}

/// Connects and logs in with a user name and password.
async fn log_in(client: &Client, user: &str, password: &str) -> Result<(), Error> {
    let mut login = ClientSession::new(&Credentials::password(user, password), "", [2; 16]);
    let mut answer = Vec::new();
    loop {
        match login.step(&answer) {
            ClientStep::Send(token) => answer = client.sasl(&token).await?.unwrap_or_default(),
            ClientStep::Done => return Ok(()),
            ClientStep::Failed(failure) => panic!("{failure}"),
        }
    }
}

async fn user(server: &Server, user: &str, password: &str) -> Client {
    let client = connect(server).await;
    log_in(&client, user, password).await.unwrap();
    client
}

async fn identities(client: &Client) -> Vec<String> {
    client.who_am_i().await.unwrap().into_iter().map(|(scheme, name)| format!("{scheme}:{name}")).collect()
}

fn no_auth<T>(result: Result<T, Error>) -> bool {
    matches!(result, Err(Error::Server(ErrorCode::NoAuth)))
}

#[tokio::test]
async fn users_can_do_what_acls_let_them() {
    let dir = tempfile::tempdir().unwrap();
    let settings = "SASLAuthenticationProvider.superPassword=second\nsuperUser.1=root";
    let server = start(&dir, JAAS, settings).unwrap();

    let ann = user(&server, "ann", "annsecret").await;
    assert_eq!(identities(&ann).await, ["ip:127.0.0.1", "sasl:ann"]);
    // The ACL now names this user.
    ann.create("/ann", b"1", &[Acl::new(Perms::ALL, "auth", "")], CreateMode::Persistent).await.unwrap();
    assert_eq!(ann.get_acl("/ann").await.unwrap().0, [Acl::new(Perms::ALL, "sasl", "ann")]);
    let malformed = [Acl::new(Perms::ALL, "sasl", "ann@A@B")];
    let refused = ann.set_acl("/ann", &malformed, -1).await;
    assert!(matches!(refused, Err(Error::Server(ErrorCode::InvalidAcl))), "{refused:?}");
    ann.add_auth("digest", b"ann:x").await.unwrap();
    let of_digest = [Acl::new(Perms::ALL, "digest", "somebody:else")];
    ann.create("/digest", b"", &of_digest, CreateMode::Persistent).await.unwrap();

    let bob = user(&server, "bob", "bobsecret").await;
    assert!(no_auth(bob.get_data("/ann", false).await) && no_auth(bob.set_data("/ann", b"2", -1).await));
    assert!(no_auth(connect(&server).await.get_data("/ann", false).await));
    // The user `super` matches every sasl entry, but is not the super user.
    let sasl_super = user(&server, "super", "second").await;
    sasl_super.set_data("/ann", b"2", -1).await.unwrap();
    assert!(no_auth(sasl_super.get_data("/digest", false).await));
    user(&server, "root", "rootsecret").await.set_data("/digest", b"3", -1).await.unwrap();

    // Replaying the log gives the same result.
    server.stop();
    let server = start(&dir, JAAS, settings).unwrap();
    assert!(no_auth(user(&server, "bob", "bobsecret").await.get_data("/ann", false).await));
    let data = user(&server, "ann", "annsecret").await.get_data("/ann", false).await.unwrap().0;
    assert_eq!(data.as_deref(), Some(&b"2"[..]));
    server.stop();
}

#[tokio::test]
async fn a_failed_login_ends_the_connection() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(&dir, JAAS, "").unwrap();
    let is_refused = |result: &Result<_, Error>| matches!(result, Err(Error::Server(ErrorCode::AuthFailed)));
    for (user, password) in [("ann", "bobsecret"), ("eve", "x")] {
        let client = connect(&server).await;
        let result = log_in(&client, user, password).await;
        assert!(is_refused(&result), "{user}: {result:?}");
        client.ended().await;
    }
    for token in [&b"nonsense"[..], &vec![b'x'; 100_000]] {
        let client = connect(&server).await;
        assert!(is_refused(&client.sasl(token).await.map(|_| ())));
        client.ended().await;
    }
    // A connection has one login.
    let ann = user(&server, "ann", "annsecret").await;
    assert!(is_refused(&ann.sasl(b"").await.map(|_| ())));
    ann.ended().await;
    user(&server, "ann", "annsecret").await.exists("/", false).await.unwrap();
    server.stop();
}

#[tokio::test]
async fn a_client_whose_login_fails_may_be_served_without_a_user() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(&dir, JAAS, "allowSaslFailedClients=true").unwrap();
    let client = connect(&server).await;
    let challenge = client.sasl(b"").await.unwrap();
    assert!(challenge.is_some_and(|challenge| challenge.starts_with(b"realm=\"zk-sasl-md5\",nonce=")));
    for _ in 0..3 {
        assert_eq!(client.sasl(b"username=\"ann\"").await.unwrap(), None);
    }
    assert_eq!(identities(&client).await, ["ip:127.0.0.1"]);
    server.stop();
}

#[tokio::test]
async fn clients_may_have_to_log_in() {
    let dir = tempfile::tempdir().unwrap();
    let settings = "sessionRequireClientSASLAuth=true\nallowSaslFailedClients=true";
    let server = start(&dir, JAAS, settings).unwrap();
    let has_to = |error: Error| matches!(error, Error::Server(ErrorCode::SessionClosedRequireSaslAuth));
    let world = [Acl::new(Perms::ALL, "world", "anyone")];
    for is_write in [false, true] {
        let client = connect(&server).await;
        // Digest authentication does not satisfy the required scheme.
        client.add_auth("digest", b"u:p").await.unwrap();
        let error = match is_write {
            false => client.exists("/", false).await.unwrap_err(),
            true => client.create("/a", b"", &world, CreateMode::Persistent).await.unwrap_err(),
        };
        assert!(has_to(error));
        client.ended().await;
    }
    let client = connect(&server).await;
    assert!(has_to(log_in(&client, "ann", "wrong").await.unwrap_err()));
    client.ended().await;
    let ann = user(&server, "ann", "annsecret").await;
    assert_eq!(ann.exists("/a", false).await.unwrap(), None);
    ann.create("/a", b"", &world, CreateMode::Persistent).await.unwrap();
    server.stop();
}

#[test]
fn a_file_without_users_stops_the_start_and_shows_no_password() {
    let dir = tempfile::tempdir().unwrap();
    for (jaas, settings, expected) in [
        ("", "", "no section \"Server\""),
        (JAAS, "sasl.serverconfig=Other", "its sections: \"Server\""),
        ("Server { a.DigestLoginModule required hunter2=\"hunter2\"; };", "", "add user_NAME="),
        ("Server { a.Krb5LoginModule required; };", "", "use DigestLoginModule"),
        ("Server { a.DigestLoginModule required\nuser_a=\"hunter2 }", "", "line 2"),
    ] {
        let error = start(&dir, jaas, settings).err().unwrap_or_else(|| panic!("{expected}: it starts"));
        assert!(error.contains("jaas.conf: ") && error.contains(expected), "{error}");
        assert!(!error.contains("hunter2"), "{error}");
    }
}

#[tokio::test]
async fn the_audit_log_records_changes_and_failed_logins() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(&dir, JAAS, "audit.enable=true").unwrap();
    let ann = user(&server, "ann", "annsecret").await;
    ann.create("/ann", b"secret data", &[Acl::new(Perms::ALL, "auth", "")], CreateMode::Persistent)
        .await
        .unwrap();
    assert!(no_auth(connect(&server).await.set_data("/ann", b"2", -1).await));
    log_in(&connect(&server).await, "bob", "hunter2").await.unwrap_err();
    server.stop();
    let text = std::fs::read_to_string(dir.path().join("zookeeper_audit.log")).unwrap();
    assert!(!text.contains("secret") && !text.contains("hunter2"), "{text}");
    let lines = text.lines().map(|line| {
        let (_, values) = line.split_once(" audit.Slf4jAuditLogger: ").expect(line);
        let without = |value: &&str| !value.starts_with("session=0x") && !values.starts_with("user=");
        values.split('\t').filter(without).collect::<Vec<_>>().join(" ")
    });
    let expected = [
        "",
        "user=127.0.0.1,ann ip=127.0.0.1 operation=create znode=/ann znode_type=persistent result=success",
        "user=127.0.0.1 ip=127.0.0.1 operation=setData znode=/ann result=failure reason=NoAuth",
        "user=127.0.0.1 ip=127.0.0.1 operation=login result=failure reason=wrong password for user \"bob\"",
        "",
    ];
    assert_eq!(lines.collect::<Vec<_>>(), expected);
    let ends =
        [text.lines().next(), text.lines().last()].map(|line| line.unwrap().rsplit_once("user=").unwrap().1);
    assert!(ends[0].ends_with("\toperation=serverStart\tresult=success"), "{text}");
    assert!(ends[1].ends_with("\toperation=serverStop\tresult=invoked"), "{text}");
}
