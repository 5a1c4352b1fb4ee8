//! The event history of an ensemble whose servers are killed, frozen and restarted.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use ostler_client::connection::{Client, ConnectOptions};
use ostler_testkit::ports::Ports;
use ostler_types::{CreateMode, open_acl};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::ensemble::Ensemble;
use crate::http::{self, Response};
use crate::server::{block_on, until, wait_for};

const SUPER: &str = "Authorization: digest super:secret\r\n";
/// Excludes the stalls and slow writes of a busy machine.
const OUTAGES: &str = "kind=server_started,server_down,leader_elected,quorum_lost";

/// Starts servers, and returns the HTTP ports of those in `with_http`.
pub(crate) fn form(count: u8, with_http: &[u8], settings: &str) -> (Ensemble, Ports) {
    let (mut ensemble, ports) = (Ensemble::new(count), Ports::reserve(count.into()).unwrap());
    let members: Vec<_> = (1..=count).map(|id| (id, "participant")).collect();
    for id in 1..=count {
        let (is_enabled, port) = (with_http.contains(&id), ports[usize::from(id) - 1]);
        let http = format!(
            "admin.enableServer={is_enabled}\nadmin.serverAddress=127.0.0.1\nadmin.serverPort={port}"
        );
        ensemble.configure(id, &members, &format!("tickTime=500\n{http}\n{settings}"));
        ensemble.start(id);
    }
    (1..=count).for_each(|id| ensemble.wait_for_mode(id, &["standalone", "leader", "follower"]));
    (ensemble, ports)
}

/// Returns the body of a response, or null while the server is starting.
pub(crate) fn get(http: &Ports, id: u8, target: &str, headers: &str) -> Value {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, http[usize::from(id) - 1]));
    match http::get(address, &format!("/api/v1/{target}"), headers) {
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => Value::Null,
        Ok(Response { status: 503, .. }) => Value::Null,
        response => serde_json::from_str(&response.unwrap().body).unwrap(),
    }
}

/// Returns events, newest first.
fn events(http: &Ports, id: u8, query: &str) -> Vec<Value> {
    get(http, id, &format!("events?{query}"), SUPER)["events"].as_array().cloned().unwrap_or_default()
}

/// Waits for an event that has `text` in its JSON, and returns the newest.
pub(crate) fn wait_for_event(http: &Ports, id: u8, query: &str, text: &str) -> Value {
    wait_for(&format!("{text} in the events of server {id}"), || {
        let all = events(http, id, query);
        all.iter().find(|event| event.to_string().contains(text)).cloned().ok_or(all)
    })
}

#[test]
fn all_servers_remember_a_crash_and_a_lost_quorum() {
    let (mut ensemble, http) = form(3, &[1, 2, 3], "");
    let leader = ensemble.leader(&[1, 2, 3]);
    let (survivor, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let points = |history: &Value| {
        let servers = history["servers"].as_array().into_iter().flatten();
        let of_leader = servers.clone().find(|server| server["server"] == leader)?;
        let until_ms = of_leader["until_ms"].as_i64().unwrap();
        assert_eq!(until_ms % 2_000, 0);
        let values = of_leader["connections"].as_array().unwrap().iter().rev().cloned();
        Some((0..).map(|age| until_ms - age * 2_000).zip(values).collect::<Vec<_>>())
    };
    let before = wait_for("a point in the leader's chart", || {
        let points = points(&get(&http, survivor, "history", "")).unwrap();
        points.into_iter().find(|(_, value)| !value.is_null())
    });
    wait_for_event(&http, survivor, "kind=server_started", &format!("Server {leader} started"));

    ensemble.kill(leader);
    let of_leader = format!("kind=server_down&server={leader}");
    let crash = wait_for_event(&http, survivor, &of_leader, "has probably crashed");
    ensemble.stop(other);
    wait_for_event(&http, survivor, "kind=server_down", &format!("Server {other} was stopped, and is down"));
    let outage = wait_for_event(&http, survivor, "kind=quorum_lost", "are down or unreachable");
    assert_eq!((&outage["is_ongoing"], &outage["level"]), (&json!(true), &json!("critical")));
    wait_for("the survivor's reason", || {
        let reason = &get(&http, survivor, "overview", "")["members"][usize::from(survivor) - 1]["reason"];
        reason.as_str().is_some_and(|reason| reason.starts_with("it has no quorum and cannot reach servers"))
    });

    // One file of the history is lost too. The other servers supply its contents.
    std::fs::write(ensemble.data_dir(leader).join("ostler/history"), "corrupt").unwrap();
    ensemble.kill(survivor);
    (1..=3).for_each(|id| ensemble.start(id));
    let all = wait_for("equal histories without an ongoing event", || {
        let all = events(&http, 1, OUTAGES);
        let starts = all.iter().filter(|event| event["kind"] == "server_started").count();
        let is_over = starts == 6 && all.iter().all(|event| event["is_ongoing"].is_null());
        if is_over && [2, 3].iter().all(|&id| events(&http, id, OUTAGES) == all) { Ok(all) } else { Err(all) }
    });
    let count =
        |text: &str| all.iter().filter(|event| event["summary"].as_str().unwrap().contains(text)).count();
    for (id, end) in
        [(leader, "crashed or was killed"), (survivor, "crashed or was killed"), (other, "was stopped")]
    {
        assert_eq!(count(&format!("Server {id} {end}, and was down for")), 1, "{all:#?}");
    }
    let same = |event: &Value| all.iter().find(|later| later["id"] == event["id"]).unwrap();
    assert!(same(&crash)["until_ms"].is_i64(), "{all:#?}");
    assert!(
        same(&outage)["summary"].as_str().unwrap().starts_with("The ensemble had no quorum for"),
        "{all:#?}"
    );
    assert!(count("became the leader") >= 1, "{all:#?}");

    let down_ms = crash["at_ms"].as_i64().unwrap();
    let chart = wait_for("a point after the leader's restart", || {
        let chart = points(&get(&http, leader, "history", "")).unwrap();
        chart.iter().any(|(at_ms, value)| *at_ms > down_ms + 2_000 && !value.is_null()).then_some(chart)
    });
    assert!(chart.contains(&before), "{chart:?}");
    assert!(chart.iter().any(|(at_ms, value)| *at_ms > down_ms - 2_000 && value.is_null()), "{chart:?}");

    let first = get(&http, 1, "events?kind=server_started&limit=4", "");
    let rest =
        get(&http, 1, &format!("events?kind=server_started&after={}", first["next"].as_str().unwrap()), "");
    assert_eq!((rest["events"].as_array().unwrap().len(), &rest["next"]), (2, &Value::Null));
}

#[test]
fn servers_without_http_report_their_stalls_refusals_and_details() {
    // Servers that agree on a secret renew their links, and server 3 must have both when it freezes.
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&secret, "0123456789abcdef".repeat(4)).unwrap();
    let (ensemble, http) =
        form(3, &[1], &format!("maxCnxns=5\nquorum.secretFile={}", secret.path().display()));
    let page = wait_for("the details of server 3", || {
        Some(get(&http, 1, "servers/3", "")).filter(|page| page["disks"].is_array())
    });
    assert_eq!(
        (&page["member"]["id"], &page["disks"][1]["role"]),
        (&json!(3), &json!("dataLogDir")),
        "{page:#}"
    );
    assert!(
        page["settings"].as_array().unwrap().contains(&json!({ "name": "maxCnxns", "value": "5" })),
        "{page:#}"
    );
    assert!(!page.to_string().contains("lK75jTNcA"), "the super user's digest: {page:#}");
    assert_eq!(get(&http, 1, "servers/4", "")["error"]["code"], "not_found");

    let _sockets: Vec<_> = (0..8).filter_map(|_| TcpStream::connect(ensemble.address(2)).ok()).collect();
    ensemble.signal(3, Signal::STOP);
    wait_for_event(&http, 1, "kind=server_down", "Server 3 is unreachable");
    wait_for("a quorum warning about the frozen server", || {
        let overview = get(&http, 1, "overview", "");
        let problems = overview["health"]["problems"].to_string();
        overview["members"][2]["state"] == "unreachable"
            && problems.contains("Server 3 is unreachable. One more failure loses the quorum.")
            && overview["links"][1] == json!({ "from": 1, "to": 3, "connected": false })
    });
    ensemble.signal(3, Signal::CONT);
    wait_for_event(&http, 1, "kind=stall", "Server 3 stalled");
    let refused = wait_for_event(&http, 1, "kind=connections_refused", "Too many connections (maxCnxns=5)");
    assert!(refused["summary"].as_str().unwrap().contains("from 127.0.0.1"), "{refused}");
    let public = get(&http, 1, "events?kind=connections_refused", "")["events"].to_string();
    assert!(public.contains("maxCnxns") && !public.contains("127.0.0.1"), "{public}");
}

#[test]
fn recovery_follows_znodes_and_survives_a_restart() {
    let (mut ensemble, http) = form(1, &[1], "");
    async fn join(ensemble: &Ensemble, parent: &str) -> Client {
        let options =
            ConnectOptions { session_timeout: Duration::from_secs(10), ..ConnectOptions::default() };
        let client = ensemble.connect(1, options).await;
        client
            .create(&format!("{parent}/m-"), b"", &open_acl(), CreateMode::EphemeralSequential)
            .await
            .unwrap();
        client
    }
    let recovered = block_on(async {
        let admin = ensemble.client(1).await;
        admin.add_auth("digest", b"super:secret").await.unwrap();
        admin.create("/workers", b"", &open_acl(), CreateMode::Persistent).await.unwrap();
        let mut clients = Vec::new();
        for _ in 0..7 {
            clients.push(join(&ensemble, "/workers").await);
        }
        // Sent together, so that a busy machine does not spread them out.
        let paths: Vec<_> = clients[..2]
            .iter()
            .map(|client| format!("/zookeeper/ostler/sessions/{}", client.session().id))
            .collect();
        let (one, other) = tokio::join!(admin.delete(&paths[0], -1), admin.delete(&paths[1], -1));
        one.and(other).unwrap();
        // The clients send heartbeats meanwhile.
        let wait = async |text: &str| {
            until(text, async || match &events(&http, 1, "kind=sessions_lost")[..] {
                [event] if event.to_string().contains(text) => Ok(event.clone()),
                all => Err(all.to_vec()),
            })
            .await
        };
        let lost = wait("/workers lost 2 of 7 members; none is back.").await;
        assert_eq!(
            (&lost["loss"]["recovery"]["state"], &lost["loss"]["is_over"]),
            (&json!("not_recovered"), &json!(false))
        );
        let public = get(&http, 1, "events?kind=sessions_lost", "")["events"].to_string();
        for text in [
            "2 sessions were lost: an operator killed them.",
            "2 ephemeral znodes were deleted; none is back.",
        ] {
            assert!(public.contains(text), "{public}");
        }
        assert!(["/workers", "127.0.0.1", "0x"].iter().all(|private| !public.contains(private)), "{public}");
        clients.push(join(&ensemble, "/workers").await);
        assert_eq!(wait("1 is back.").await["loss"]["returned"], 1);
        clients.push(join(&ensemble, "/workers").await);
        wait(r#""state":"recovered""#).await
    });
    assert_eq!(
        recovered["loss"]["recovery"]["znodes"],
        json!([{ "path": "/workers", "lost": 2, "of": 7, "back": 2 }])
    );
    ensemble.stop(1);
    ensemble.start(1);
    assert_eq!(wait_for_event(&http, 1, "kind=sessions_lost", "2 are back."), recovered);
}
