//! A session has the same identities after a move, and the proxy adds none.

use std::fs;

use ostler_client::connection::{Client, ConnectOptions, Error};
use ostler_client::{Tcp, Transport as _};
use ostler_types::{Acl, CreateMode, ErrorCode, Perms};

use super::lossy_setup::LossySetup;
use super::{SessionProxy, server_of, three_servers};
use crate::ensemble::Ensemble;
use crate::server::{block_on, run, wait_for};

async fn create_private(client: &Client) {
    client
        .create("/private", b"", &[Acl::new(Perms::ALL, "auth", "")], CreateMode::Persistent)
        .await
        .unwrap();
}

#[test]
fn addauth_is_repeated_for_its_own_session_only() {
    let LossySetup { proxy, link, .. } = &LossySetup::start("", &[]);
    block_on(async {
        let ((owner, _), (other, _)) = (proxy.connect().await, proxy.connect().await);
        owner.add_auth("digest", b"ann:secret").await.unwrap();
        create_private(&owner).await;
        link.cut();
        owner.get_data("/private", false).await.unwrap();
        assert!(matches!(other.get_data("/private", false).await, Err(Error::Server(ErrorCode::NoAuth))));
        assert!(matches!(other.add_auth("unknown", b"").await, Err(Error::Server(ErrorCode::AuthFailed))));
        other.ended().await;
    });
    wait_for("the count", || proxy.closes("server_closed") == 1);
}

#[test]
fn a_sasl_login_survives_the_loss_of_its_server_until_its_password_changes() {
    let dir = tempfile::tempdir().unwrap();
    let (users, secret) = (dir.path().join("users"), dir.path().join("secret"));
    fs::write(&users, r#"Server { DigestLoginModule required user_ann="hers"; };"#).unwrap();
    fs::write(&secret, "s".repeat(32)).unwrap();
    let (mut ensemble, addresses) = three_servers(&format!(
        "ostler.jaasFile={}\nauthProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n\
         sessionRequireClientSASLAuth=true\nquorum.secretFile={}\n",
        users.display(),
        secret.display()
    ));
    let proxy = SessionProxy::ready(&addresses, &[]);
    block_on(async {
        let login = ostler_client::sasl::Login::password("ann", "hers").over(Tcp);
        let stream = login.connect(&proxy.process.address.into()).await.unwrap();
        let (client, _) = Client::over(stream, &ConnectOptions::default()).await.unwrap();
        create_private(&client).await;
        let first = server_of(&client, &ensemble, &[1, 2, 3]);
        ensemble.kill(first);
        client.get_data("/private", false).await.unwrap();

        fs::write(&users, r#"Server { DigestLoginModule required user_ann="new"; };"#).unwrap();
        ensemble.start(first);
        for id in (1..=3).filter(|&id| id != first) {
            proxy.wait_for_servers(3);
            ensemble.kill(id);
            ensemble.start(id);
        }
        assert!(client.get_data("/private", false).await.is_err());
    });
    wait_for("the count", || proxy.closes("login_lost") == 1);
}

#[test]
fn a_plaintext_client_moves_between_tls_ports_with_the_proxys_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let tls = dir.path().join("tls").to_str().unwrap().to_owned();
    assert!(run(&["tls", "create", "zk", "--dir", &tls]).status.success());
    let mut ensemble = Ensemble::new(3);
    for id in 1..=3 {
        let settings = format!(
            "secureClientPort={}\nssl.keyStore.location={tls}/servers/zk/keys.pem\nssl.trustStore.location={tls}/servers/zk/trust.pem\n",
            ensemble.spare_address(id).port()
        );
        ensemble.configure(id, &[1, 2, 3].map(|id| (id, "participant")), &settings);
        ensemble.start(id);
    }
    let configuration = format!("{tls}/clients/client/client.properties");
    let addresses = [1, 2, 3].map(|id| ensemble.spare_address(id));
    let proxy =
        SessionProxy::ready(&addresses, &["--no-discovery", "--client-configuration", &configuration]);
    block_on(async {
        let (client, _) = proxy.connect().await;
        create_private(&client).await;
        client.set_data("/private", &[7; 900_000], -1).await.unwrap();
        #[cfg(target_os = "linux")]
        {
            let other = dir.path().join("other").to_str().unwrap().to_owned();
            assert!(run(&["tls", "create", "zk", "--dir", &other]).status.success());
            let (other, servers) =
                (format!("{other}/clients/client/client.properties"), addresses[0].to_string());
            let listen = proxy.process.address.to_string();
            for (options, cause) in
                [(&["--client-configuration", &other][..], "certificate"), (&[], "may require TLS")]
            {
                let arguments = [&["--listen", &listen, &servers], options].concat();
                let error =
                    super::reloads::try_reload(&proxy, crate::server::command(), &arguments).unwrap_err();
                assert!(error.contains("reaches no server") && error.contains(cause), "{error}");
            }
            super::reloads::reload(&proxy);
        }
        ensemble.kill(server_of(&client, &ensemble, &[1, 2, 3]));
        assert!(client.get_data("/private", false).await.unwrap().0 == Some(vec![7; 900_000]));
        assert_eq!(client.get_acl("/private").await.unwrap().0[0].id.scheme, "x509");
    });
}

#[test]
fn a_watcher_of_the_membership_gets_no_addresses_that_bypass_the_proxy() {
    let (_ensemble, addresses) = three_servers("");
    let proxy = SessionProxy::ready(&addresses, &[]);
    block_on(async {
        let (client, _) = proxy.connect().await;
        for (watch, addresses) in [(false, 3), (true, 0)] {
            let (data, stat) = client.get_data("/zookeeper/config", watch).await.unwrap();
            let text = String::from_utf8(data.unwrap()).unwrap();
            assert_eq!(
                (text.lines().count(), text.matches(';').count(), stat.data_length),
                (4, addresses, text.len() as i32)
            );
        }
    });
}

#[test]
fn the_warning_about_the_proxys_certificate_ends_with_its_renewal() {
    let day = std::time::Duration::from_secs(86_400);
    let (authority, mut ensemble) = (ostler_tls::Authority::new("CA", 365 * day).unwrap(), Ensemble::new(1));
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, content: &str| {
        std::fs::write(dir.path().join(name), content).unwrap();
        dir.path().join(name).display().to_string()
    };
    let keys = |name, lifetime| {
        file(name, authority.server(&["127.0.0.1".to_owned()], lifetime).unwrap().pem().reveal())
    };
    let stores = |keys| {
        format!(
            "ssl.keyStore.location={keys}\nssl.trustStore.location={}\n",
            file("trust", &authority.trust_pem())
        )
    };
    let (address, own) = (ensemble.spare_address(1), stores(keys("server", 300 * day)));
    ensemble.configure(
        1,
        &[(1, "participant")],
        &format!("maxClientCnxns=0\nsecureClientPort={}\n{own}", address.port()),
    );
    // The validity begins in the past, so this is in its last quarter.
    let configuration = file("client", &format!("client.secure=true\n{}", stores(keys("proxy", day / 96))));
    ensemble.start_until_it_serves(1);
    let proxy =
        SessionProxy::ready(&[address], &["--no-discovery", "--client-configuration", &configuration]);
    block_on(async {
        let (client, _) = proxy.connect().await;
        ensemble.wait_for_report(1, "client_certificate", true);
        keys("proxy", 300 * day);
        ensemble.wait_for_report(1, "client_certificate", false);
        client.get_data("/", false).await.unwrap();
    });
}
