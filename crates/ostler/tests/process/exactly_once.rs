//! Writes of `ostler_client::Client` through connections that are cut anywhere, while servers are killed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use ostler_client::{Backoff, CreateMode, Error, Options, State};

use crate::ensemble::Ensemble;
use crate::relay::{Relay, cut_after};
use crate::server::{block_on, until};

const WRITES: usize = 600;
/// Number of concurrent tasks, each of which writes sequentially.
const WRITERS: usize = 12;
/// Maximum bytes that a connection relays, in both directions together, before it is cut.
const MAX_BYTES: usize = 6_000;

#[test]
fn each_write_is_carried_out_once_and_answered() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], "");
    block_on(async {
        let is_cutting = Arc::new(AtomicBool::new(false));
        let relay = Relay::filtered((1..=3).map(|id| ensemble.address(id)).collect(), {
            let is_cutting = is_cutting.clone();
            move |number| {
                let is_cutting = is_cutting.clone();
                // A multiplicative hash spreads the cut points without a random generator.
                cut_after(number.wrapping_mul(2_654_435_761) % MAX_BYTES, move |_| {
                    is_cutting.load(Ordering::Relaxed)
                })
            }
        });
        let backoff = Backoff { first: Duration::from_millis(1), most: Duration::from_millis(20) };
        let options = Options::new().exactly_once(true).backoff(backoff);
        let client = options.connect(&relay.address.to_string()).await.unwrap();
        client.create("/q", b"", CreateMode::Persistent).await.unwrap();
        is_cutting.store(true, Ordering::Relaxed);

        let written = Arc::new(AtomicUsize::new(0));
        let writers: Vec<_> = (0..WRITERS)
            .map(|writer| {
                let (client, written) = (client.clone(), written.clone());
                tokio::spawn(async move {
                    let mut created = Vec::new();
                    for number in (writer..WRITES).step_by(WRITERS) {
                        let data = number.to_string().into_bytes();
                        let path = loop {
                            match client.create("/q/n-", &data, CreateMode::PersistentSequential).await {
                                Ok(created) => break created.path,
                                // The request was lost eight times before reaching a server.
                                Err(Error::NotSent { .. }) => {}
                                Err(error) => panic!("{number}: {error}"),
                            }
                        };
                        created.push((path, data));
                        written.fetch_add(1, Ordering::Relaxed);
                    }
                    created
                })
            })
            .collect();
        // Kill the leader too. The other servers also hold the outcomes.
        until("a third of the writes", async || written.load(Ordering::Relaxed) >= WRITES / 3).await;
        let leader = ensemble.leader(&[1, 2, 3]);
        ensemble.kill(leader);
        until("half of the writes", async || written.load(Ordering::Relaxed) >= WRITES / 2).await;
        ensemble.start(leader);
        let mut created = Vec::new();
        for writer in writers {
            created.extend(writer.await.unwrap());
        }
        is_cutting.store(false, Ordering::Relaxed);
        client.status().wait_for(|status| status.state == State::Connected).await.unwrap();

        let (mut names, _) = client.get_children("/q").await.unwrap();
        names.sort();
        created.sort();
        let paths: Vec<String> = names.iter().map(|name| format!("/q/{name}")).collect();
        assert_eq!(
            created.iter().map(|(path, _)| path).collect::<Vec<_>>(),
            paths.iter().collect::<Vec<_>>()
        );
        for (path, data) in &created {
            assert_eq!(&client.get_data(path).await.unwrap().0, data, "{path}");
        }
        let connections = relay.connections();
        assert!(connections > 30, "only {connections} connections");
        client.close().await.unwrap();
    });
}
