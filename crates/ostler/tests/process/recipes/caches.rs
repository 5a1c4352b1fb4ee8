//! Caches: each reported change is possible, and the copy equals the znodes.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_core::Stream;
use ostler_client::{Client, CreateMode, Metrics, OpCode, Version};
use ostler_recipes::{Cache, Change, Error};
use tokio::sync::watch;

use super::{HASTY, connect, options, server};
use crate::gate::Gate;
use crate::server::{WAIT_TIMEOUT, block_on};

/// Everything at and below `path`, read one by one.
async fn tree(client: &Client, path: &str) -> BTreeMap<String, Vec<u8>> {
    let mut tree = BTreeMap::new();
    let mut waiting = vec![path.to_owned()];
    while let Some(path) = waiting.pop() {
        let (names, _) = client.get_children(&path).await.unwrap();
        waiting.extend(names.into_iter().map(|name| format!("{path}/{name}")));
        tree.insert(path.clone(), client.get_data(&path).await.unwrap().0);
    }
    tree
}

/// Follows a cache until it equals the expected tree, once that is known. At any time the copy must equal the sum of
/// its changes.
async fn follow(mut cache: Cache, mut expected: watch::Receiver<Option<BTreeMap<String, Vec<u8>>>>) {
    let mut copy = BTreeMap::new();
    while expected.borrow_and_update().as_ref() != Some(&copy) {
        let change = tokio::select! {
            change = cache.next() => change.unwrap(),
            known = expected.changed() => {
                known.unwrap();
                continue;
            }
        };
        match change {
            Change::Added(node) => assert_eq!(copy.insert(node.path.clone(), node.data.clone()), None),
            Change::Updated { before, now } => {
                assert_eq!(copy.insert(now.path.clone(), now.data.clone()), Some(before.data.clone()));
            }
            Change::Removed(node) => assert_eq!(copy.remove(&node.path), Some(node.data.clone())),
            Change::Complete => {}
        }
        let has: BTreeMap<_, _> = cache.nodes().map(|node| (node.path.clone(), node.data.clone())).collect();
        assert_eq!(copy, has);
    }
}

#[test]
fn a_cache_follows_its_tree_also_while_the_server_is_away() {
    let mut server = server();
    block_on(async {
        let writer = connect(&server, options()).await;
        writer.ensure_path("/app/a/b/c").await.unwrap();
        // The reader's sessions expire while the server is down, and the cache continues.
        let reader = connect(&server, options().session_timeout(HASTY).successor(true)).await;
        let (known, expected) = watch::channel(None);
        let follows = tokio::spawn(follow(Cache::tree(&reader, "/app").await.unwrap(), expected));
        let write = async |round: usize| {
            for number in 0..30 {
                let path = format!("/app/a/n{}", number % 7);
                match number % 3 {
                    0 => drop(
                        writer.create(&path, format!("{round}").as_bytes(), CreateMode::Persistent).await,
                    ),
                    1 => drop(writer.delete(&format!("/app/a/n{}", (number + 4) % 7), Version::Any).await),
                    _ => drop(
                        writer.set_data(&path, format!("{round} {number}").as_bytes(), Version::Any).await,
                    ),
                }
            }
        };
        write(0).await;
        server.kill(1);
        reader.session_ended().await;
        server.start(1);
        write(1).await;
        writer.delete("/app/a/b/c", Version::Any).await.unwrap();
        known.send(Some(tree(&writer, "/app").await)).unwrap();
        tokio::time::timeout(WAIT_TIMEOUT, follows).await.unwrap().unwrap();
    });
}

/// Counts the answered requests of a client.
#[derive(Clone, Default)]
struct Requests(Arc<AtomicUsize>);

impl Metrics for Requests {
    fn request(&self, _: OpCode, _: Duration, _: Result<(), &ostler_client::Error>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn after_a_reconnect_a_cache_reads_only_what_has_changed() {
    let mut server = server();
    block_on(async {
        let writer = connect(&server, options()).await;
        for number in 0..100 {
            writer.ensure_path(&format!("/app/n{number}")).await.unwrap();
        }
        let requests = Requests::default();
        let address = server.address(1).to_string();
        let (reader, gate) = Gate::connect(&address, options().metrics(requests.clone())).await;
        let mut cache = Cache::tree(&reader, "/app").await.unwrap();
        cache.completed().await.unwrap();
        assert!(requests.0.swap(0, Ordering::Relaxed) > 100);

        // The restarted server derives its history from the log.
        gate.close();
        server.kill(1);
        server.start(1);
        writer.set_data("/app/n1", b"new", Version::Any).await.unwrap();
        writer.delete("/app/n2", Version::Any).await.unwrap();
        writer.create("/app/n3/new", b"", CreateMode::Persistent).await.unwrap();
        gate.open();
        let mut changed = Vec::new();
        for _ in 0..3 {
            changed.push(match cache.next().await.unwrap() {
                Change::Added(node) => format!("added {}", node.path),
                Change::Updated { now, .. } => format!("updated {}", now.path),
                Change::Removed(node) => format!("removed {}", node.path),
                Change::Complete => "complete".to_owned(),
            });
        }
        changed.sort();
        assert_eq!(changed, ["added /app/n3/new", "removed /app/n2", "updated /app/n1"]);
        assert_eq!(cache.next().await.unwrap(), Change::Complete);
        // Two more reads find the end of the replay.
        assert_eq!(requests.0.load(Ordering::Relaxed), 4);
        let copy = cache.nodes().map(|node| (node.path.clone(), node.data.clone()));
        assert_eq!(copy.collect::<BTreeMap<_, _>>(), tree(&writer, "/app").await);
    });
}

#[test]
fn a_cache_respects_its_depth() {
    let server = server();
    block_on(async {
        let client = connect(&server, options()).await;
        let mut node = Cache::node(&client, "/app").await.unwrap();
        let mut children = Cache::children(&client, "/app").await.unwrap();
        node.completed().await.unwrap();
        children.completed().await.unwrap();
        assert_eq!((node.nodes().count(), children.nodes().count()), (0, 0));
        client.ensure_path("/app/a/b").await.unwrap();
        for (mut cache, expected) in [(node, &["/app"][..]), (children, &["/app", "/app/a"])] {
            while !cache.nodes().map(|node| node.path.as_str()).eq(expected.iter().copied()) {
                assert!(cache.nodes().count() < expected.len());
                tokio::time::timeout(WAIT_TIMEOUT, cache.next()).await.unwrap().unwrap();
            }
        }

        // As a stream, the cache yields its terminal error once.
        let mut last = Cache::node(&client, "/app").await.unwrap();
        last.completed().await.unwrap();
        client.close().await.unwrap();
        let mut next = async || poll_fn(|context| Pin::new(&mut last).poll_next(context)).await;
        let error = next().await.unwrap().unwrap_err();
        assert!(matches!(error, Error::Client(ostler_client::Error::SessionEnded(_))), "{error}");
        assert!(next().await.is_none());
    });
}
