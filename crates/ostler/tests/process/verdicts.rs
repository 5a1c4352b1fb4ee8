//! The explanations and events of sessions that were lost with a proxy, behind one, or in an outage.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ostler_client::connection::{Client, ConnectOptions};
use ostler_wire::proxy::STATUS_REQUEST;
use rustix::process::Signal;

use crate::ensemble::Ensemble;
use crate::history::{form, wait_for_event};
use crate::local_socket::succeeded;
use crate::relay::{Action, Relay};
use crate::server::{background_runtime, run, text, wait_for};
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

/// Waits for the expiry of a session, and returns its explanation.
fn explain(session: &str, server: SocketAddr) -> String {
    wait_for("the expiry", || {
        let output = run(&["session", "explain", session, "--json", "--server", &server.to_string()]);
        Some(text(&output.stdout)).filter(|explanation| explanation.contains(r#""cause":"expired""#))
    })
}

/// Starts a relay that counts a proxy's requests for the server's status.
fn count_polls(server: SocketAddr) -> (Relay, Arc<AtomicUsize>) {
    let polls = Arc::new(AtomicUsize::new(0));
    let counted = polls.clone();
    let relay = Relay::filtered(vec![server], move |_| {
        let polls = counted.clone();
        move |_, frame: &mut Vec<u8>| {
            polls.fetch_add(usize::from(frame == STATUS_REQUEST), Ordering::SeqCst);
            Action::Forward
        }
    });
    (relay, polls)
}

/// Waits until each server has saved an observation of its quorum. An outage is a gap between two of them.
fn wait_for_saved_quorum(ensemble: &Ensemble) {
    for id in ensemble.running() {
        wait_for(&format!("a quorum in the history of server {id}"), || {
            ["history", "history.recent"].iter().any(|name| {
                let saved = std::fs::read(ensemble.data_dir(id).join("ostler").join(name));
                saved.is_ok_and(|saved| text(&saved).contains(r#""witnesses":"#))
            })
        });
    }
}

#[test]
fn a_proxy_that_is_killed_or_frozen_is_named() {
    let ((ensemble, http), runtime) = (form(3, &[1], ""), background_runtime());
    let servers = [1, 2, 3].map(|id| ensemble.address(id));
    for (signal, what) in [(Signal::KILL, "exited"), (Signal::STOP, "stopped responding")] {
        let links = servers.map(count_polls);
        let proxy =
            SessionProxy::ready(&links.each_ref().map(|(relay, _)| relay.address), &["--no-discovery"]);
        let clients: Vec<_> = (0..6).map(|_| open(&runtime, proxy.process.address)).collect();
        // A server recognises a proxy with sessions by the short interval between two of its polls.
        for (id, (_, polls)) in (1..).zip(&links) {
            if ensemble.word(id, "cons").contains("sid=") {
                let before = polls.load(Ordering::SeqCst);
                wait_for("two polls of a proxy with sessions", || polls.load(Ordering::SeqCst) >= before + 2);
            }
        }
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
    let ((ensemble, _http), runtime) = (form(1, &[], ""), background_runtime());
    let proxy = SessionProxy::ready(&[ensemble.address(1)], &[]);
    let [crashing, freezing] = [(); 2].map(|()| self::background_runtime());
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
        let ((mut ensemble, http), runtime) = (form(count, &[1], ""), background_runtime());
        let (_client, session) = open(&runtime, ensemble.address(1));
        wait_for_saved_quorum(&ensemble);
        (1..=count).for_each(|id| ensemble.kill(id));
        // The least duration of the outage. A longer one has the same effect.
        std::thread::sleep(TIMEOUT);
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
        let ((ensemble, _http), runtime) = (form(count, &[1], ""), background_runtime());
        let (_client, session) = open(&runtime, ensemble.address(1));
        let (_patient, patient) = open_for(6 * TIMEOUT, &runtime, ensemble.address(1));
        wait_for_saved_quorum(&ensemble);
        (1..=count).for_each(|id| ensemble.signal(id, Signal::STOP));
        // The least duration of the freeze.
        std::thread::sleep(TIMEOUT);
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
