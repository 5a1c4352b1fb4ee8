//! The examples in the documentation of 0.2.0 for the items that 0.1.0 did not have. Each must still compile and pass.
//!
//! Extracted from the documentation of that release. Do not edit them, and do not extract them again from a later release.

#![allow(unused)]

use crate::ostler_doctest;

// client, listing.rs: Child
fn client_listing_child() {
    ostler_doctest::run(async |client| {
        client.ensure_path("/teams/red").await?;
        use ostler_client::Child;

        let (children, _) = client.get_children_with_data("/teams").await?;
        for Child { name, data, stat } in children {
            println!("{name} in version {}: {}", stat.version, String::from_utf8_lossy(&data));
        }
        Ok(())
    });
}

// client, listing.rs: has_feature
fn client_listing_has_feature() {
    ostler_doctest::run(async |client| {
        use ostler_client::Feature;

        if !client.has_feature(Feature::RemoveRecursive).await? {
            println!("others may see half a subtree while it is deleted");
        }
        assert!(client.has_feature(Feature::RemoveRecursive).await?);
        Ok(())
    });
}

// client, listing.rs: get_children_with_stats
fn client_listing_get_children_with_stats() {
    ostler_doctest::run(async |client| {
        client.ensure_path("/teams/red/plan").await?;
        client.ensure_path("/teams/blue").await?;
        let (children, _) = client.get_children_with_stats("/teams").await?;
        let idle = children.iter().filter(|(_, stat)| stat.num_children == 0);
        assert!(idle.map(|(name, _)| name).eq(["blue"]));
        Ok(())
    });
}

// client, listing.rs: get_children_with_data
fn client_listing_get_children_with_data() {
    ostler_doctest::run(async |client| {
        use ostler_client::CreateMode;

        client.ensure_path("/members").await?;
        client.create("/members/anna", b"10.0.0.1", CreateMode::Ephemeral).await?;
        client.create("/members/ben", b"10.0.0.2", CreateMode::Ephemeral).await?;
        let (mut members, _) = client.get_children_with_data("/members").await?;
        members.sort_by(|one, other| one.name.cmp(&other.name));
        assert_eq!((members[1].name.as_str(), members[1].data.as_slice()), ("ben", &b"10.0.0.2"[..]));
        Ok(())
    });
}

// client, listing.rs: get_all_children
fn client_listing_get_all_children() {
    ostler_doctest::run(async |client| {
        client.ensure_path("/teams/red/plan").await?;
        client.ensure_path("/teams/blue").await?;
        let paths = client.get_all_children("/teams").await?;
        assert_eq!(paths, ["/teams/blue", "/teams/red", "/teams/red/plan"]);
        Ok(())
    });
}

// client, machine/connecting.rs: servers
fn client_machine_connecting_servers() {
    use ostler_client::machine::{Action, Machine};
    use std::time::Duration;
    let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    machine.next_action();
    machine.servers(now, vec!["zk1:2181".parse().unwrap()]);
    assert!(matches!(machine.next_action(), Some(Action::Connect { server, .. }) if server.host == "zk1"));
}

// client, machine/connecting.rs: no_servers
fn client_machine_connecting_no_servers() {
    use ostler_client::machine::{Action, Machine};
    use std::time::Duration;
    let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    machine.next_action();
    machine.no_servers(now, std::io::Error::other("the registry is down"));
    // The machine will ask again.
    assert!(matches!(machine.next_action(), Some(Action::Failed(_))));
    assert!(machine.deadline().is_some());
}

// client, machine/connecting.rs: connected
fn client_machine_connecting_connected() {
    use ostler_client::machine::{Action, Machine};
    use std::time::Duration;
    let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    machine.next_action();
    machine.servers(now, vec!["zk1:2181".parse().unwrap()]);
    if let Some(Action::Connect { attempt, .. }) = machine.next_action() {
        machine.connected(now, attempt);
    }
    assert!(!machine.output().is_empty(), "the handshake is to be sent");
}

// client, machine/connecting.rs: connect_failed
fn client_machine_connecting_connect_failed() {
    use ostler_client::machine::{Action, Machine};
    use std::time::Duration;
    let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    machine.next_action();
    use ostler_client::AttemptError;

    machine.servers(now, vec!["zk1:2181".parse().unwrap()]);
    if let Some(Action::Connect { attempt, server }) = machine.next_action() {
        let error = std::io::ErrorKind::ConnectionRefused.into();
        machine.connect_failed(now, attempt, AttemptError::Connect { server, error });
    }
    assert!(matches!(machine.next_action(), Some(Action::Failed(_))));
}

// client, machine/ending.rs: close
fn client_machine_ending_close() {
    use ostler_client::machine::{Action, Machine};
    use std::time::Duration;
    let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    machine.close(now, Some(ostler_doctest::Requester));
    // There was no session yet, so there is nothing to close.
    assert!(machine.is_over());
    let mut actions = std::iter::from_fn(|| machine.next_action());
    assert!(actions.any(|action| matches!(action, Action::Reply { .. })));
}

// client, machine/ending.rs: abandon
fn client_machine_ending_abandon() {
    use ostler_client::machine::{Action, Machine};
    use std::time::Duration;
    let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    machine.abandon(now);
    assert!(machine.is_over());
}

// client, machine/mod.rs: module
fn client_machine_mod_module() {
    ostler_doctest::serve(async |address| {
        use ostler_client::machine::{Effect, Submission};
        let mut frame = Vec::new();
        ostler_client::Request::Exists { path: "/".into(), watch: false }
            .encode(ostler_client::Xid(0), &mut frame);
        let (caller, op, effect) = (ostler_doctest::Requester, ostler_client::OpCode::Exists, Effect::None);
        let request = Submission { caller, op, frame, versioned: false, effect, session: None };
        let mut machine = ostler_doctest::machine();
        use std::io::{ErrorKind, Read, Write};
        use std::net::TcpStream;
        use std::time::{Duration, Instant};

        use ostler_client::machine::Action;
        use ostler_client::{AttemptError, LossCause};

        let (start, mut socket, mut buffer) = (Instant::now(), None::<TcpStream>, [0; 4096]);
        machine.submit(Duration::ZERO, request);
        while !machine.is_over() {
            machine.tick(start.elapsed());
            while let Some(action) = machine.next_action() {
                match action {
                    Action::ListServers => machine.servers(start.elapsed(), vec![address.parse()?]),
                    Action::Connect { attempt, server } => {
                        match TcpStream::connect((server.host.as_str(), server.port)) {
                            Ok(opened) => {
                                opened.set_read_timeout(Some(Duration::from_millis(10)))?;
                                socket = Some(opened);
                                machine.connected(start.elapsed(), attempt);
                            }
                            Err(error) => {
                                machine.connect_failed(
                                    start.elapsed(),
                                    attempt,
                                    AttemptError::Connect { server, error },
                                );
                            }
                        }
                    }
                    Action::Disconnect => socket = None,
                    Action::Reply { result, .. } => {
                        println!("{:?}", result?.response);
                        machine.close(start.elapsed(), None);
                    }
                    other => println!("{other:?}"),
                }
            }
            let Some(socket) = &mut socket else {
                // Sleep until the next attempt is due.
                std::thread::sleep(machine.deadline().unwrap_or_default().saturating_sub(start.elapsed()));
                continue;
            };
            // If this fails, the read below fails too.
            machine.wrote(socket.write(machine.output()).unwrap_or(0));
            match socket.read(&mut buffer) {
                Ok(0) => machine.connection_ended(start.elapsed(), LossCause::ClosedByServer),
                Ok(count) => machine.received(start.elapsed(), &buffer[..count]),
                // Nothing has come yet.
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
                Err(error) => machine.connection_ended(start.elapsed(), LossCause::Io(error.into())),
            }
        }
        Ok(())
    });
}

// client, machine/mod.rs: Machine
fn client_machine_mod_machine() {
    use ostler_client::machine::{Action, Machine};
    use std::time::Duration;
    let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    assert!(matches!(machine.next_action(), Some(Action::ListServers)));
    machine.servers(now, vec!["zk1:2181".parse().unwrap()]);
    let Some(Action::Connect { attempt, .. }) = machine.next_action() else { panic!("it has a server") };
    machine.connected(now, attempt);
    assert!(!machine.output().is_empty(), "the handshake is to be sent");
}

// client, machine/mod.rs: new
fn client_machine_mod_new() {
    use ostler_client::machine::{Action, Machine};
    use std::time::Duration;
    let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    let config = ostler_doctest::config();
    let mut machine: Machine<ostler_doctest::Requester> = Machine::new(config, now);
    assert!(matches!(machine.next_action(), Some(Action::ListServers)));
}

// client, machine/mod.rs: next_action
fn client_machine_mod_next_action() {
    use ostler_client::machine::{Action, Machine};
    use std::time::Duration;
    let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    // It begins with one action and waits for the result.
    assert!(machine.next_action().is_some());
    assert!(machine.next_action().is_none());
}

// client, machine/mod.rs: is_over
fn client_machine_mod_is_over() {
    use ostler_client::machine::{Action, Machine};
    use std::time::Duration;
    let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    assert!(!machine.is_over());
    machine.abandon(now);
    assert!(machine.is_over());
}

// client, machine/mod.rs: deadline
fn client_machine_mod_deadline() {
    use ostler_client::machine::{Action, Machine};
    use std::time::Duration;
    let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    // The list of servers must come within 10 s.
    assert_eq!(machine.deadline(), Some(Duration::from_secs(10)));
    machine.abandon(now);
    assert_eq!(machine.deadline(), None);
}

// client, machine/mod.rs: tick
fn client_machine_mod_tick() {
    use ostler_client::machine::{Action, Machine};
    use std::time::Duration;
    let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    machine.next_action();
    let deadline = machine.deadline().expect("it is not over");
    machine.tick(deadline);
    // The list of servers has not come in time.
    assert!(matches!(machine.next_action(), Some(Action::Failed(_))));
}

// client, machine/mod.rs: connection_ended
fn client_machine_mod_connection_ended() {
    use ostler_client::machine::{Action, Machine};
    use std::time::Duration;
    let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    machine.next_action();
    use ostler_client::{AttemptError, LossCause};

    machine.servers(now, vec!["zk1:2181".parse().unwrap()]);
    machine.connected(now, 1);
    machine.next_action();
    // The server closes before it answers the handshake.
    machine.connection_ended(now, LossCause::ClosedByServer);
    let Some(Action::Disconnect) = machine.next_action() else { panic!("it is given up") };
    let Some(Action::Failed(error)) = machine.next_action() else { panic!("somebody may want to know") };
    assert!(matches!(*error, AttemptError::Refused { .. }));
}

// client, machine/mod.rs: output
fn client_machine_mod_output() {
    use ostler_client::machine::{Action, Machine};
    use std::time::Duration;
    let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    machine.servers(now, vec!["zk1:2181".parse().unwrap()]);
    assert!(machine.output().is_empty());
    machine.connected(now, 1);
    assert!(!machine.output().is_empty());
}

// client, machine/mod.rs: wrote
fn client_machine_mod_wrote() {
    use ostler_client::machine::{Action, Machine};
    use std::time::Duration;
    let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    machine.servers(now, vec!["zk1:2181".parse().unwrap()]);
    machine.connected(now, 1);
    let length = machine.output().len();
    machine.wrote(10);
    assert_eq!(machine.output().len(), length - 10);
}

// client, machine/mod.rs: received
fn client_machine_mod_received() {
    use ostler_client::machine::{Action, Machine};
    use std::time::Duration;
    let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    machine.servers(now, vec!["zk1:2181".parse().unwrap()]);
    machine.connected(now, 1);
    machine.received(now, b"HTTP/1.1 400 Bad Request\r\n");
    let actions: Vec<_> = std::iter::from_fn(|| machine.next_action()).collect();
    assert!(actions.iter().any(|action| matches!(action, Action::Disconnect)));
}

// client, machine/mod.rs: submit
fn client_machine_mod_submit() {
    use ostler_client::machine::{Action, Machine};
    use std::time::Duration;
    let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    use ostler_client::machine::{Effect, Submission};
    use ostler_client::{OpCode, Request};

    let mut frame = Vec::new();
    Request::Exists { path: "/".into(), watch: false }.encode(ostler_client::Xid(0), &mut frame);
    let (caller, op, effect) = (ostler_doctest::Requester, OpCode::Exists, Effect::None);
    machine.submit(now, Submission { caller, op, frame, versioned: false, effect, session: None });
    // Every request gets an answer, at the latest when the client ends.
    machine.abandon(now);
    let mut actions = std::iter::from_fn(|| machine.next_action());
    assert!(actions.any(|action| matches!(action, Action::Reply { result: Err(_), .. })));
}

// client, machine/mod.rs: add_identity
fn client_machine_mod_add_identity() {
    use ostler_client::machine::{Action, Machine};
    use std::time::Duration;
    let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    use ostler_client::Request;

    let mut frame = Vec::new();
    let (scheme, auth) = (Some("digest".into()), Some(&b"app:secret"[..]));
    Request::Auth { scheme, auth }.encode(ostler_client::Xid(0), &mut frame);
    // It is sent first on every connection.
    machine.add_identity(now, frame, ostler_doctest::Requester);
}

// client, machine/mod.rs: forget_watcher
fn client_machine_mod_forget_watcher() {
    use ostler_client::machine::{Action, Machine};
    use std::time::Duration;
    let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    use ostler_client::machine::WatcherId;

    // The number is the one in the `Effect::Watch` that set the watch.
    machine.forget_watcher(now, WatcherId(7));
}

// client, machine/mod.rs: unregister
fn client_machine_mod_unregister() {
    use ostler_client::machine::{Action, Machine};
    use std::time::Duration;
    let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    // Path and number are those in the `Ephemeral` that registered it.
    machine.unregister("/here", 7);
}

// client, machine/mod.rs: credentials
fn client_machine_mod_credentials() {
    use ostler_client::machine::{Action, Machine};
    use std::time::Duration;
    let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    // There is no session yet.
    assert_eq!(machine.credentials(), None);
}

// client, machine/mod.rs: last_zxid_seen
fn client_machine_mod_last_zxid_seen() {
    use ostler_client::Zxid;
    use ostler_client::machine::{Config, Machine};
    use std::time::Duration;

    let config = Config { last_zxid_seen: Zxid(0x100000007), ..ostler_doctest::config() };
    let machine: Machine<ostler_doctest::Requester> = Machine::new(config, Duration::ZERO);
    assert_eq!(machine.last_zxid_seen(), Zxid(0x100000007));
}

// client, machine/requests.rs: Caller
fn client_machine_requests_caller() {
    use ostler_client::machine::{Caller, Machine};
    use std::sync::mpsc::Sender;
    use std::time::Duration;

    use ostler_client::{Error, Reply};

    /// A channel to the task that waits.
    struct Waiter(Sender<Result<Reply, Error>>);

    impl Caller for Waiter {}

    let machine: Machine<Waiter> = Machine::new(ostler_doctest::config(), Duration::ZERO);
}

// client, machine/requests.rs: Submission
fn client_machine_requests_submission() {
    use ostler_client::machine::{Action, Machine};
    use std::time::Duration;
    let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    use ostler_client::machine::{Effect, Submission};
    use ostler_client::{OpCode, Request, Xid};

    let mut frame = Vec::new();
    Request::Delete { path: "/app".into(), version: 7 }.encode(Xid(0), &mut frame);
    let (op, effect) = (OpCode::Delete, Effect::Deleted { path: "/app".to_owned() });
    let caller = ostler_doctest::Requester;
    machine.submit(now, Submission { caller, op, frame, versioned: true, effect, session: None });
}

// client, machine/serving.rs: probed
fn client_machine_serving_probed() {
    use ostler_client::machine::{Action, Machine};
    use std::time::Duration;
    let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    machine.next_action();
    // Nothing was asked. A late answer changes nothing.
    machine.probed(now, true);
    assert!(machine.next_action().is_none());
}

// client, multi.rs: check_absent
fn client_multi_check_absent() {
    ostler_doctest::run(async |client| {
        use ostler_client::{CreateMode, Error, ErrorCode};

        client.create("/closed", b"", CreateMode::Persistent).await?;
        let order = client.multi().check_absent("/closed").create("/order", b"", CreateMode::Persistent);
        assert!(matches!(
            order.commit().await,
            Err(Error::Multi { index: 0, code: ErrorCode::NodeExists, .. })
        ));
        Ok(())
    });
}

// client, multi.rs: check_unchanged
fn client_multi_check_unchanged() {
    ostler_doctest::run(async |client| {
        use ostler_client::{CreateMode, Error, ErrorCode, Version};

        let leader = client.create("/leader", b"anna", CreateMode::Persistent).await?;
        client.delete("/leader", Version::Any).await?;
        client.create("/leader", b"ben", CreateMode::Persistent).await?;
        let order = client.multi().check_unchanged("/leader", &leader.stat);
        let order = order.create("/order", b"from anna", CreateMode::Persistent);
        assert!(matches!(order.commit().await, Err(Error::Multi { code: ErrorCode::BadVersion, .. })));
        Ok(())
    });
}

// client, multi.rs: exists
fn client_multi_exists() {
    ostler_doctest::run(async |client| {
        client.ensure_path("/anna").await?;
        let found = client.multi_read().exists("/anna").exists("/ben").send().await?;
        let are_there: Vec<bool> = found.iter().map(Result::is_ok).collect();
        assert_eq!(are_there, [true, false]);
        Ok(())
    });
}

// client, options.rs: login
fn client_options_login() {
    ostler_doctest::with_users(async |servers| {
        use ostler_client::Options;
        use ostler_client::sasl::Login;

        let client = Options::new().login(Login::password("ann", "her password")).connect(servers).await?;
        assert!(client.who_am_i().await?.iter().any(|identity| identity.id == "ann"));
        Ok(())
    });
}

// client, removal.rs: delete_recursive
fn client_removal_delete_recursive() {
    ostler_doctest::run(async |client| {
        client.ensure_path("/teams/red/plan").await?;
        client.ensure_path("/teams/blue").await?;
        client.delete_recursive("/teams").await?;
        assert_eq!(client.exists("/teams").await?, None);
        Ok(())
    });
}

// client, removal.rs: delete_recursive_in_parts
fn client_removal_delete_recursive_in_parts() {
    ostler_doctest::run(async |client| {
        client.ensure_path("/teams/red/plan").await?;
        client.delete_recursive_in_parts("/teams", 2).await?;
        assert_eq!(client.exists("/teams").await?, None);
        Ok(())
    });
}

// client, sasl.rs: Login
fn client_sasl_login() {
    ostler_doctest::with_users(async |servers| {
        use ostler_client::sasl::Login;
        use ostler_client::{ConnectError, EndCause, Options};

        let client = Options::new().login(Login::password("ann", "her password")).connect(servers).await?;
        assert!(
            client.who_am_i().await?.iter().any(|identity| identity.scheme == "sasl" && identity.id == "ann")
        );

        let refused = Options::new().login(Login::password("ann", "a wrong one")).connect(servers).await;
        assert!(matches!(refused, Err(ConnectError::SessionEnded(end)) if end.cause == EndCause::AuthFailed));
        Ok(())
    });
}

// client, sasl.rs: password
fn client_sasl_password() {
    use ostler_client::sasl::Login;

    let login = Login::password("ann", "her password");
    assert!(!format!("{login:?}").contains("her password"));
}

// client, sasl.rs: from_jaas_file
fn client_sasl_from_jaas_file() {
    let example = || {
        use ostler_client::sasl::Login;

        let directory = ostler_doctest::directory();
        let file = directory.join("jaas.conf");
        std::fs::write(
            &file,
            r#"
    Client {
        org.apache.zookeeper.server.auth.DigestLoginModule required
        username="ann"
        password="her password";
    };
"#,
        )?;
        let login = Login::from_jaas_file(&file, "Client")?;
        let missing = Login::from_jaas_file(&file, "Kafka").unwrap_err();
        assert!(!missing.to_string().is_empty());
        Ok::<(), Box<dyn std::error::Error>>(())
    };
    example().expect("the example succeeds");
}

// client, sasl.rs: server_principal
fn client_sasl_server_principal() {
    use ostler_client::sasl::Login;

    let login =
        Login::password("ann", "her password").server_principal("zookeeper/zk.example.com@EXAMPLE.COM");
}

// client, sasl.rs: over
fn client_sasl_over() {
    ostler_doctest::with_users(async |servers| {
        use ostler_client::connection::{Client, ConnectOptions};
        use ostler_client::sasl::Login;
        use ostler_client::{Tcp, Transport};

        let transport = Login::password("ann", "her password").over(Tcp);
        let stream = transport.connect(&servers.parse()?).await?;
        let (client, _events) = Client::over(stream, &ConnectOptions::default()).await?;
        assert!(client.who_am_i().await?.iter().any(|(_, user)| user == "ann"));
        Ok(())
    });
}

// client, tls.rs: Tls
fn client_tls_tls() {
    async fn connect() -> Result<(), Box<dyn std::error::Error>> {
        use ostler_client::Options;
        use ostler_client::tls::{StoreFile, Tls, TlsSettings};

        let settings = TlsSettings {
            trust_store: Some(StoreFile::new("trust.pem")),
            // The client's own certificate, which servers ask for unless ssl.clientAuth=none.
            key_store: Some(StoreFile::new("client.pem")),
            ..TlsSettings::default()
        };
        let client = Options::new().transport(Tls::new(&settings)?).connect("zk1:2281,zk2:2281").await?;
        Ok(())
    }
}

// client, tls.rs: session
fn client_tls_session() {
    let example = || {
        let directory = ostler_doctest::directory();
        let trust_pem = directory.join("trust.pem");
        std::fs::write(&trust_pem, include_str!("trust.pem"))?;
        use ostler_client::tls::{StoreFile, Tls, TlsSettings};

        let tls = Tls::new(&TlsSettings {
            trust_store: Some(StoreFile::new(trust_pem)),
            ..TlsSettings::default()
        })?;
        let mut hello = Vec::new();
        tls.session("zk1.example.com")?.write_tls(&mut hello)?;
        assert!(!hello.is_empty());
        Ok::<(), Box<dyn std::error::Error>>(())
    };
    example().expect("the example succeeds");
}

// connection, client.rs: over
fn connection_client_over() {
    ostler_doctest::serve(async |servers| {
        use ostler_connection::{Client, ConnectOptions};

        // The documentation of `Stream` shows another one than TCP.
        let stream = tokio::net::TcpStream::connect(servers).await?;
        let (client, _events) = Client::over(Box::new(stream), &ConnectOptions::default()).await?;
        assert!(client.exists("/", false).await?.is_some());
        Ok(())
    });
}

// connection, lib.rs: module
fn connection_lib_module() {
    ostler_doctest::serve(async |servers| {
        use ostler_connection::{Client, ConnectOptions};
        use ostler_client::{CreateMode, open_acl};

        let (client, mut events) = Client::connect(servers, &ConnectOptions::default()).await?;
        client.create("/app", b"v1", &open_acl(), CreateMode::Persistent).await?;
        let (data, stat) = client.get_data("/app", true).await?;
        assert_eq!((data.as_deref(), stat.version), (Some(&b"v1"[..]), 0));

        client.set_data("/app", b"v2", 0).await?;
        // The event of a client's own write arrives before the write's reply.
        assert_eq!(events.try_recv()?.path, "/app");
        client.close().await?;
        Ok(())
    });
}

// connection, stream.rs: Stream
fn connection_stream_stream() {
    ostler_doctest::serve(async |servers| {
        use std::io;
        use std::task::{Context, Poll};

        use ostler_connection::{Client, ConnectOptions, Stream};
        use tokio::net::TcpStream;

        /// Prints what is sent.
        struct Shown(TcpStream);

        impl Stream for Shown {
            fn try_read(&self, buffer: &mut Vec<u8>) -> io::Result<usize> {
                Stream::try_read(&self.0, buffer)
            }

            fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
                Stream::try_write(&self.0, bytes).inspect(|&count| println!("{:x?}", &bytes[..count]))
            }

            fn poll_ready(&self, context: &mut Context<'_>, wants_to_write: bool) -> Poll<()> {
                self.0.poll_ready(context, wants_to_write)
            }
        }

        let shown = Shown(TcpStream::connect(servers).await?);
        let (client, _events) = Client::over(Box::new(shown), &ConnectOptions::default()).await?;
        client.exists("/", false).await?;
        Ok(())
    });
}

// connection, stream.rs: ask
fn connection_stream_ask() {
    ostler_doctest::serve(async |servers| {
        let server = tokio::net::TcpStream::connect(servers).await?;
        let answer = ostler_connection::ask(&server, b"srvr", 1000).await?;
        assert!(answer.starts_with(b"Zookeeper version: 3.9"));
        Ok(())
    });
}

// recipes, service.rs: Instance
fn recipes_service_instance() {
    use ostler_recipes::Instance;

    let mut instance = Instance::new("web", "host-1", "10.0.0.1", 8080);
    instance.ssl_port = Some(8443);
    instance.payload = "eu-west".into();
}

pub const ALL: &[(&str, fn())] = &[
    ("client_listing_child", client_listing_child),
    ("client_listing_has_feature", client_listing_has_feature),
    ("client_listing_get_children_with_stats", client_listing_get_children_with_stats),
    ("client_listing_get_children_with_data", client_listing_get_children_with_data),
    ("client_listing_get_all_children", client_listing_get_all_children),
    ("client_machine_connecting_servers", client_machine_connecting_servers),
    ("client_machine_connecting_no_servers", client_machine_connecting_no_servers),
    ("client_machine_connecting_connected", client_machine_connecting_connected),
    ("client_machine_connecting_connect_failed", client_machine_connecting_connect_failed),
    ("client_machine_ending_close", client_machine_ending_close),
    ("client_machine_ending_abandon", client_machine_ending_abandon),
    ("client_machine_mod_module", client_machine_mod_module),
    ("client_machine_mod_machine", client_machine_mod_machine),
    ("client_machine_mod_new", client_machine_mod_new),
    ("client_machine_mod_next_action", client_machine_mod_next_action),
    ("client_machine_mod_is_over", client_machine_mod_is_over),
    ("client_machine_mod_deadline", client_machine_mod_deadline),
    ("client_machine_mod_tick", client_machine_mod_tick),
    ("client_machine_mod_connection_ended", client_machine_mod_connection_ended),
    ("client_machine_mod_output", client_machine_mod_output),
    ("client_machine_mod_wrote", client_machine_mod_wrote),
    ("client_machine_mod_received", client_machine_mod_received),
    ("client_machine_mod_submit", client_machine_mod_submit),
    ("client_machine_mod_add_identity", client_machine_mod_add_identity),
    ("client_machine_mod_forget_watcher", client_machine_mod_forget_watcher),
    ("client_machine_mod_unregister", client_machine_mod_unregister),
    ("client_machine_mod_credentials", client_machine_mod_credentials),
    ("client_machine_mod_last_zxid_seen", client_machine_mod_last_zxid_seen),
    ("client_machine_requests_caller", client_machine_requests_caller),
    ("client_machine_requests_submission", client_machine_requests_submission),
    ("client_machine_serving_probed", client_machine_serving_probed),
    ("client_multi_check_absent", client_multi_check_absent),
    ("client_multi_check_unchanged", client_multi_check_unchanged),
    ("client_multi_exists", client_multi_exists),
    ("client_options_login", client_options_login),
    ("client_removal_delete_recursive", client_removal_delete_recursive),
    ("client_removal_delete_recursive_in_parts", client_removal_delete_recursive_in_parts),
    ("client_sasl_login", client_sasl_login),
    ("client_sasl_password", client_sasl_password),
    ("client_sasl_from_jaas_file", client_sasl_from_jaas_file),
    ("client_sasl_server_principal", client_sasl_server_principal),
    ("client_sasl_over", client_sasl_over),
    ("client_tls_tls", client_tls_tls),
    ("client_tls_session", client_tls_session),
    ("connection_client_over", connection_client_over),
    ("connection_lib_module", connection_lib_module),
    ("connection_stream_stream", connection_stream_stream),
    ("connection_stream_ask", connection_stream_ask),
    ("recipes_service_instance", recipes_service_instance),
];
