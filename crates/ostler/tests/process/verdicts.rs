//! The explanations and events of sessions that were lost with a proxy, behind one, or in an outage.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ostler_client::connection::{Client, ConnectOptions};
use rustix::process::Signal;

use crate::history::{form, wait_for_event};
use crate::local_socket::succeeded;
use crate::server::{run, text, wait_for};
use crate::session_proxy::SessionProxy;

const TIMEOUT: Duration = Duration::from_secs(6);

/// Opens a session whose client sends heartbeats until it is dropped, and never reconnects.
fn open(runtime: &tokio::runtime::Runtime, address: SocketAddr) -> (Client, String) {
    open_for(TIMEOUT, runtime, address)
}

fn open_for(
    session_timeout: Duration,
    runtime: &tokio::runtime::Runtime,
    address: SocketAddr,
) -> (Client, String) {
    let options = ConnectOptions { session_timeout, ..ConnectOptions::default() };
    let (client, _) = runtime.block_on(Client::connect(address, &options)).unwrap();
    let session = client.session().id.to_string();
    (client, session)
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()
}

/// Waits for the expiry of a session, and returns its explanation.
fn explain(session: &str, server: SocketAddr) -> String {
    let (server, mut explanation) = (server.to_string(), String::new());
    wait_for("the expiry", || {
        std::thread::sleep(Duration::from_millis(200));
        let output = run(&["session", "explain", session, "--json", "--server", &server]);
        explanation = text(&output.stdout);
        explanation.contains(r#""cause":"expired""#)
    });
    explanation
}

#[test]
fn a_proxy_that_is_killed_or_frozen_is_named() {
    let ((ensemble, http), runtime) = (form(3, &[1], ""), runtime());
    let servers = [1, 2, 3].map(|id| ensemble.address(id));
    for (signal, what) in [(Signal::KILL, "exited"), (Signal::STOP, "stopped responding")] {
        let proxy = SessionProxy::ready(&servers, &[]);
        let clients: Vec<_> = (0..6).map(|_| open(&runtime, proxy.process.address)).collect();
        let polled = Instant::now() + Duration::from_secs(1);
        wait_for("the polls of a proxy with sessions", || Instant::now() >= polled);
        proxy.process.signal(signal);
        for (_, session) in &clients {
            let explanation = explain(session, servers[0]);
            assert!(explanation.contains(&format!("The proxy at 127.0.0.1 {what}")), "{explanation}");
            assert!(
                explanation.contains(r#""proxy":"failed""#) && !explanation.contains(r#""finding":"proxy"#),
                "{explanation}"
            );
        }
        wait_for_event(
            &http,
            1,
            "kind=sessions_lost",
            &format!("6 sessions from 127.0.0.1 were lost: their proxy {what}"),
        );
    }
}

#[test]
fn a_client_that_fails_behind_a_healthy_proxy_is_named() {
    let ((ensemble, _http), runtime) = (form(1, &[], ""), runtime());
    let proxy = SessionProxy::ready(&[ensemble.address(1)], &[]);
    let [crashing, freezing] = [(); 2].map(|()| self::runtime());
    let ((_crashed, crashed), (_healthy, healthy)) =
        (open(&crashing, proxy.process.address), open(&runtime, proxy.process.address));
    let (_frozen, frozen) = open(&freezing, proxy.process.address);
    let (_thaw, thawed) = std::sync::mpsc::channel::<()>();
    freezing.spawn(async move { thawed.recv() });
    drop(crashing);
    for (session, finding) in [(crashed, "client_gone"), (frozen, "client_silent")] {
        let explanation = explain(&session, ensemble.address(1));
        assert!(explanation.contains(&format!(r#""finding":"{finding}""#)), "{explanation}");
        assert!(explanation.contains("The client behind the proxy"), "{explanation}");
    }
    let live =
        succeeded(run(&["session", "explain", &healthy, "--server", &ensemble.address(1).to_string()]));
    assert!(live.contains("The session is live. Client"), "{live}");
}

#[test]
fn an_outage_of_all_servers_is_named() {
    for count in [1, 3] {
        let ((mut ensemble, http), runtime) = (form(count, &[1], ""), runtime());
        let (_client, session) = open(&runtime, ensemble.address(1));
        // The history is saved every second.
        let saved = Instant::now() + Duration::from_secs(3);
        wait_for("the saved history", || Instant::now() >= saved);
        (1..=count).for_each(|id| ensemble.kill(id));
        wait_for("the end of the outage", || saved.elapsed() >= TIMEOUT);
        (1..=count).for_each(|id| ensemble.start(id));
        let explanation = explain(&session, ensemble.address(1));
        assert!(explanation.contains("The servers were down or had no quorum for"), "{explanation}");
        assert!(!explanation.contains("connection string"), "{explanation}");
        wait_for_event(&http, 1, "kind=sessions_lost", "the servers were down or had no quorum for");
    }
}

#[test]
fn a_freeze_of_all_servers_is_named_before_and_after_the_expiry() {
    for count in [1, 3] {
        let ((ensemble, _http), runtime) = (form(count, &[1], "maxSessionTimeout=36000"), runtime());
        let (_client, session) = open(&runtime, ensemble.address(1));
        let (_patient, patient) = open_for(6 * TIMEOUT, &runtime, ensemble.address(1));
        let observed = Instant::now() + Duration::from_secs(1);
        wait_for("a reading of the quorum", || Instant::now() >= observed);
        (1..=count).for_each(|id| ensemble.signal(id, Signal::STOP));
        wait_for("the end of the freeze", || observed.elapsed() >= TIMEOUT);
        drop(runtime);
        (1..=count).for_each(|id| ensemble.signal(id, Signal::CONT));
        let outage = "No server could resume the session for";
        wait_for("the outage in the state of the live session", || {
            let live = text(
                &run(&["session", "explain", &patient, "--server", &ensemble.address(1).to_string()]).stdout,
            );
            live.contains("The session is live") && live.contains(outage)
        });
        let explanation = explain(&session, ensemble.address(1));
        assert!(explanation.contains(outage) && !explanation.contains("connection string"), "{explanation}");
    }
}
