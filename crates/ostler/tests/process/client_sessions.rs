//! `ostler_client::Client` while its servers are killed, and after its session has expired.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use ostler_client::{
    AddWatchMode, Backoff, Client, CreateMode, EndCause, Error, ErrorCode, EventType, Options, Outcome,
    Recreated, State, Succession, Version, Watched,
};

use crate::ensemble::{Ensemble, FAST_ELECTIONS};
use crate::gate::Gate;
use crate::server::{block_on, until};

fn addresses(ensemble: &Ensemble, ids: &[u8]) -> String {
    ids.iter().map(|&id| ensemble.address(id).to_string()).collect::<Vec<_>>().join(",")
}

async fn wait_for_state(client: &Client, state: State) {
    client.status().wait_for(|status| status.state == state).await.unwrap();
}

/// Retries the create until the znode is known to exist.
async fn create(client: &Client, path: &str) {
    loop {
        match client.create(path, b"", CreateMode::Persistent).await {
            Ok(_) | Err(Error::Server { code: ErrorCode::NodeExists, .. }) => return,
            Err(error) => {
                assert!(matches!(error, Error::OutcomeUnknown { .. } | Error::NotSent { .. }), "{error}")
            }
        }
    }
}

#[test]
fn a_session_outlives_its_servers() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], "");
    block_on(async {
        let connect = addresses(&ensemble, &[1, 2, 3]);
        let client = Options::new().identity("digest", b"me:secret").connect(&connect).await.unwrap();
        let session = client.status().borrow().session.unwrap();
        create(&client, "/t").await;
        client.create("/t/mine", b"", CreateMode::Ephemeral).await.unwrap();
        let mut all = client.add_watch("/t", AddWatchMode::PersistentRecursive).await.unwrap();

        // Another task writes continuously in the same session.
        let outcomes = Arc::new(Mutex::new(Vec::new()));
        let writer = tokio::spawn({
            let (client, outcomes) = (client.clone(), outcomes.clone());
            async move {
                for number in 0.. {
                    let path = format!("/t/n{number}");
                    let created = client.create(&path, b"", CreateMode::Persistent).await;
                    if let Err(Error::SessionEnded(_)) = created {
                        return;
                    }
                    outcomes.lock().unwrap().push((path, created.map(drop)));
                }
            }
        });
        for round in 0..6 {
            let (_, fired) = client.exists_and_watch(&format!("/t/round-{round}")).await.unwrap();
            let server = client.status().borrow().server.clone().unwrap().port;
            let killed = (1..=3).find(|&id| ensemble.address(id).port() == server).unwrap();
            ensemble.kill(killed);
            wait_for_state(&client, State::Disconnected).await;
            wait_for_state(&client, State::Connected).await;
            create(&client, &format!("/t/round-{round}")).await;
            let event = fired.await.unwrap();
            assert_eq!((event.kind, event.path), (EventType::NodeCreated, format!("/t/round-{round}")));
            ensemble.start(killed);
            until("the restarted server", async || ensemble.mode(killed)).await;
        }
        assert_eq!(client.status().borrow().session, Some(session), "still the same session");
        assert_eq!(client.get_ephemerals("/").await.unwrap(), ["/t/mine"]);
        let identities = client.who_am_i().await.unwrap();
        assert!(identities.iter().any(|id| id.id == "me"), "{identities:?}");
        writer.abort();
        let _ = writer.await;

        client.sync("/").await.unwrap();
        let (there, _) = client.get_children("/t").await.unwrap();
        let outcomes = std::mem::take(&mut *outcomes.lock().unwrap());
        assert!(outcomes.len() > 20, "only {} writes", outcomes.len());
        for (path, outcome) in &outcomes {
            let is_there = there.iter().any(|name| path.ends_with(&format!("/{name}")));
            match outcome {
                Ok(()) => assert!(is_there, "{path} was acknowledged"),
                Err(error) => match error.outcome() {
                    Outcome::Unknown => {}
                    Outcome::NotCarriedOut => assert!(!is_there, "{path} was not carried out: {error}"),
                    Outcome::CarriedOut => panic!("{path}: {error}"),
                },
            }
        }
        let mut missed = 0;
        client.set_data("/t", b"last", ostler_client::Version::Any).await.unwrap();
        loop {
            match all.next().await.unwrap() {
                Watched::Missed => missed += 1,
                Watched::Event(event) if event.kind == EventType::NodeDataChanged => break,
                Watched::Event(_) => {}
            }
        }
        assert_eq!(missed, 6, "every gap is reported");
        client.close().await.unwrap();
    });
}

#[test]
fn a_resumable_watch_gets_every_event_once_while_its_servers_are_killed() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], "");
    block_on(async {
        let (client, gate) = Gate::connect(&addresses(&ensemble, &[1, 2, 3]), Options::new()).await;
        create(&client, "/t").await;
        let mut all = client.add_resumable_watch("/t", AddWatchMode::PersistentRecursive).await.unwrap();
        for round in 0..3 {
            let path = format!("/t/n{round}");
            let (_, created) = client.exists_and_watch(&path).await.unwrap();
            let server = client.status().borrow().server.clone().unwrap().port;
            let killed = (1..=3).find(|&id| ensemble.address(id).port() == server).unwrap();
            gate.close();
            ensemble.kill(killed);
            let writer = Client::connect(&addresses(&ensemble, &[1, 2, 3])).await.unwrap();
            writer.create(&path, b"", CreateMode::Persistent).await.unwrap();
            writer
                .multi()
                .set_data(&path, b"x", Version::Any)
                .delete(&path, Version::Any)
                .commit()
                .await
                .unwrap();
            writer.close().await.unwrap();
            gate.open();
            client.set_data("/t", b"", Version::Any).await.unwrap();

            assert_eq!(created.await.unwrap().kind, EventType::NodeCreated);
            for expected in [
                (EventType::NodeCreated, &*path),
                (EventType::NodeDataChanged, &path),
                (EventType::NodeDeleted, &path),
                (EventType::NodeDataChanged, "/t"),
            ] {
                let Some(Watched::Event(event)) = all.next().await else { panic!("a gap in round {round}") };
                assert_eq!((event.kind, &*event.path), expected);
            }
            ensemble.start(killed);
            until("the restarted server", async || ensemble.mode(killed)).await;
        }
        client.close().await.unwrap();
    });
}

#[test]
fn an_expired_session_has_a_successor() {
    let mut ensemble = Ensemble::single("tickTime=200\nminSessionTimeout=500");
    block_on(async {
        let connect = addresses(&ensemble, &[1]);
        let successions = Arc::new(Mutex::new(Vec::<Succession>::new()));
        let client = Options::new()
            .session_timeout(Duration::from_secs(4))
            .backoff(Backoff { first: Duration::from_millis(10), most: Duration::from_millis(100) })
            .successor(true)
            .on_succession({
                let successions = successions.clone();
                move |succession| successions.lock().unwrap().push(succession.clone())
            })
            .connect(&connect)
            .await
            .unwrap();
        let first = client.status().borrow().session.unwrap();
        let (registration, stat) = client.create_registered("/kept", b"here", None).await.unwrap();
        assert_eq!((registration.path(), stat.ephemeral_owner), ("/kept", first.id));
        client.multi().create("/lost", b"", CreateMode::Ephemeral).commit().await.unwrap();
        let (_, changed) = client.exists_and_watch("/lost").await.unwrap();
        let mut config = client.add_watch("/", AddWatchMode::PersistentRecursive).await.unwrap();
        let pinned = client.pin();
        // Hundreds of tasks share the client, and each is notified once.
        let told: Vec<_> = (0..200)
            .map(|_| {
                let client = client.clone();
                tokio::spawn(async move { client.session_ended().await })
            })
            .collect();

        ensemble.kill(1);
        wait_for_state(&client, State::Expired).await;
        for told in told {
            let end = told.await.unwrap();
            assert_eq!((end.cause, end.session), (EndCause::ExpiredByClock, Some(first)));
        }
        ensemble.start(1);
        wait_for_state(&client, State::Connected).await;
        let second = client.status().borrow().session.unwrap();
        assert_eq!((second.number, second.id == first.id), (1, false));
        let (data, stat) = client.get_data("/kept").await.unwrap();
        assert_eq!((data.as_slice(), stat.ephemeral_owner), (&b"here"[..], second.id));
        // The old session is closed: its ephemerals are deleted, and the watch reports that.
        assert_eq!(client.exists("/lost").await.unwrap(), None);
        assert_eq!(changed.await.unwrap().kind, EventType::NodeDeleted);
        assert_eq!(config.next().await, Some(Watched::Missed));
        assert!(matches!(pinned.exists("/").await, Err(Error::SessionEnded(_))));
        {
            let successions = successions.lock().unwrap();
            let [succession] = &successions[..] else { panic!("{successions:?}") };
            assert_eq!(succession.session, second);
            assert_eq!(succession.lost_ephemerals, ["/lost"]);
            let [(path, Recreated::Yes(_))] = &succession.ephemerals[..] else { panic!("{succession:?}") };
            assert_eq!(path, "/kept");
            assert_eq!((succession.one_shot_watches, succession.persistent_watches), (0, 1));
            assert!(succession.away >= Duration::from_secs(4), "{succession:?}");
        }
        client.close().await.unwrap();
    });
}

#[test]
fn without_a_successor_expiry_is_final() {
    let mut ensemble = Ensemble::single("tickTime=200\nminSessionTimeout=500");
    block_on(async {
        let options = Options::new().session_timeout(Duration::from_secs(4));
        let client = options.connect(&addresses(&ensemble, &[1])).await.unwrap();
        let (_, watch) = client.exists_and_watch("/a").await.unwrap();
        ensemble.kill(1);
        wait_for_state(&client, State::Disconnected).await;
        // The request waits for a connection and fails when the session expires.
        let waiting = client.exists("/");
        assert!(matches!(waiting.await, Err(Error::SessionEnded(_))));
        assert!(watch.await.unwrap_err().session.is_some());
        assert!(client.status().borrow().is_final);
        assert!(matches!(client.close().await, Err(Error::SessionEnded(_))));
    });
}

#[test]
fn a_read_only_server_is_left_for_a_better_one() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], &format!("readonlymode.enabled=true\n{FAST_ELECTIONS}"));
    block_on(async {
        ensemble.kill(2);
        ensemble.kill(3);
        ensemble.wait_for_mode(1, &["read-only"]);
        let connect = addresses(&ensemble, &[1, 2, 3]);
        let client = Options::new().read_only(true).connect(&connect).await.unwrap();
        assert_eq!(client.status().borrow().state, State::ConnectedReadOnly);
        assert!(client.exists("/").await.unwrap().is_some());
        let refused = client.create("/n", b"", CreateMode::Persistent).await;
        assert_eq!(refused.unwrap_err().code(), Some(ErrorCode::NotReadOnly));
        ensemble.start(2);
        wait_for_state(&client, State::Connected).await;
        create(&client, "/n").await;
        client.close().await.unwrap();
    });
}
