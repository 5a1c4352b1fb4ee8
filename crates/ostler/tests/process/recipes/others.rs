//! Recipes other than locks and elections.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ostler_client::{Acl, CreateMode, Error as ClientError, ErrorCode, Perms, Version};
use ostler_recipes::{
    Announced, Barrier, Counter, CounterFormat, DoubleBarrier, Error, Group, Layout, Lock, Lost, Presence,
    Queue, Semaphore,
};

use super::locks::Counts;
use super::{HASTY, connect, options, server};
use crate::server::{block_on, until};

#[test]
fn a_semaphore_enforces_its_limit() {
    const LIMIT: usize = 3;
    let server = server();
    block_on(async {
        let client = connect(&server, options()).await;
        for (path, layout) in [("/app/curator", Layout::Curator), ("/app/kazoo", Layout::Kazoo)] {
            let pool = Semaphore::new(&client, path, LIMIT).layout(layout);
            let (inside, most) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
            let tasks: Vec<_> = (0..20)
                .map(|_| {
                    let (pool, inside, most) = (pool.clone(), inside.clone(), most.clone());
                    tokio::spawn(async move {
                        let lease = pool.acquire().await.unwrap();
                        let now = inside.fetch_add(1, Ordering::SeqCst) + 1;
                        most.fetch_max(now, Ordering::SeqCst);
                        // Yield, so that other tasks can try to acquire.
                        pool.holders().await.unwrap();
                        inside.fetch_sub(1, Ordering::SeqCst);
                        lease.release().await.unwrap();
                    })
                })
                .collect();
            for task in tasks {
                task.await.unwrap();
            }
            assert!(most.load(Ordering::SeqCst) <= LIMIT);

            let mut leases = Vec::new();
            for _ in 0..LIMIT {
                leases.push(pool.try_acquire().await.unwrap().unwrap());
            }
            assert!(pool.try_acquire().await.unwrap().is_none());
            assert!(tokio::time::timeout(Duration::from_millis(50), pool.acquire()).await.is_err());
            assert_eq!(pool.holders().await.unwrap().len(), LIMIT);
            drop(leases.pop());
            leases.push(pool.acquire().await.unwrap());
        }
        let other = Semaphore::new(&client, "/app/kazoo", LIMIT + 1).layout(Layout::Kazoo);
        let error = other.acquire().await.unwrap_err();
        assert!(matches!(error, Error::Limit { asked: 4, there: 3 }), "{error}");
    });
}

#[test]
fn a_semaphore_keeps_its_limit_when_a_waiter_is_deleted() {
    let server = server();
    block_on(async {
        let client = connect(&server, options()).await;
        let pool = Semaphore::new(&client, "/pool", 1);
        let held = pool.acquire().await.unwrap();
        let counts = Counts::default();
        let waiting = connect(&server, options().metrics(counts.clone())).await;
        let (sender, mut leases) = tokio::sync::mpsc::unbounded_channel();
        let begin = || {
            let (pool, sender) = (Semaphore::new(&waiting, "/pool", 1), sender.clone());
            tokio::spawn(async move { sender.send(pool.acquire().await.unwrap()) })
        };
        begin();
        // Each contender lists children twice: for the lock of the semaphore, and for a lease.
        until("it waits for a lease", async || counts.listings() == 2).await;
        let first = Lock::new(&client, "/pool/locks").contenders().await.unwrap().remove(0);
        client.delete(&first.path, Version::Any).await.unwrap();
        begin();
        until("both wait for a lease", async || counts.listings() == 4).await;
        held.release().await.unwrap();
        let one = leases.recv().await.unwrap();
        let in_vain = tokio::time::timeout(Duration::from_millis(100), leases.recv()).await;
        assert!(in_vain.is_err(), "there is one lease");
        one.release().await.unwrap();
        leases.recv().await.unwrap().release().await.unwrap();
    });
}

#[test]
fn a_presence_is_recreated_until_it_is_withdrawn() {
    let mut server = server();
    block_on(async {
        let observer = connect(&server, options()).await;
        let client = connect(&server, options().session_timeout(HASTY).successor(true)).await;
        let group = Group::new(&client, "/services/web");
        assert!(group.members().await.unwrap().is_empty());
        let mut member = group.join("host-1", "one");
        let first = member.announced().await.unwrap();
        let data = async || observer.get_data("/services/web/host-1").await.map(|(data, _)| data);
        assert_eq!(data().await.unwrap(), b"one");
        member.set_data("two");
        until("the data is updated", async || data().await.unwrap() == b"two").await;

        // Another client deletes the znode.
        observer.delete("/services/web/host-1", Version::Any).await.unwrap();
        let mut state = member.state();
        let is_newer =
            |token| move |state: &Announced| matches!(state, Announced::Yes(now) if now.token() > token);
        state.wait_for(is_newer(first.token())).await.unwrap();
        assert_eq!(data().await.unwrap(), b"two");
        let second = member.announced().await.unwrap();

        // Its session expires.
        server.kill(1);
        second.lost().await;
        server.start(1);
        state.wait_for(is_newer(second.token())).await.unwrap();
        assert_eq!(group.members().await.unwrap(), [("host-1".to_owned(), b"two".to_vec())].into());

        // A replacement member of the same client gets its own znode.
        member = group.join("host-1", "three");
        member.announced().await.unwrap();
        assert_eq!(data().await.unwrap(), b"three");
        assert!(matches!(group.join("a/b", "").announced().await, Err(Error::Name { .. })));

        // A second member with the same name waits.
        let mut other = Presence::new(&observer, "/services/web/host-1", "other");
        let in_vain = tokio::time::timeout(Duration::from_millis(50), other.announced()).await;
        assert!(in_vain.is_err());
        member.withdraw().await;
        other.announced().await.unwrap();
        assert_eq!(data().await.unwrap(), b"other");
        drop(other);
        until("it is gone", async || observer.exists("/services/web/host-1").await.unwrap().is_none()).await;
    });
}

#[test]
fn the_fence_of_a_presence_is_lost_although_a_rival_has_its_path() {
    let server = server();
    block_on(async {
        let (client, rival) = (connect(&server, options()).await, connect(&server, options()).await);
        let mut presence = Presence::new(&client, "/here", "");
        let fence = presence.announced().await.unwrap();
        fence.multi().create("/early", b"", CreateMode::Persistent).commit().await.unwrap();

        presence.withdraw().await;
        rival.create("/here", b"", CreateMode::Ephemeral).await.unwrap();

        let late = fence.multi().create("/late", b"", CreateMode::Persistent).commit().await;
        assert!(matches!(late, Err(Error::Lost(Lost::Deleted))), "{late:?}");
        assert!(matches!(fence.lost().await, Lost::Deleted));
    });
}

#[test]
fn a_presence_does_not_write_to_the_znode_of_a_rival() {
    let server = server();
    block_on(async {
        let (client, rival) = (connect(&server, options()).await, connect(&server, options()).await);
        let mut presence = Presence::new(&client, "/here", "");
        let fence = presence.announced().await.unwrap();
        // The rival's request is sent first, and the update before its event arrives.
        let replace = rival
            .multi()
            .delete("/here", Version::Any)
            .create("/here", b"rival", CreateMode::Ephemeral)
            .commit();
        presence.set_data("late");
        replace.await.unwrap();
        fence.lost().await;
        presence.withdraw().await;
        assert_eq!(rival.get_data("/here").await.unwrap().0, b"rival");
    });
}

#[test]
fn a_consumer_whose_claim_was_deleted_does_not_finish_the_entry() {
    let server = server();
    block_on(async {
        let client = connect(&server, options()).await;
        let queue = Queue::new(&client, "/jobs");
        queue.put(b"job").await.unwrap();
        let first = queue.take().await.unwrap();
        let claims = client.get_children("/jobs/taken").await.unwrap().0;
        client.delete(&format!("/jobs/taken/{}", claims[0]), Version::Any).await.unwrap();
        let second = queue.take().await.unwrap();
        assert!(matches!(first.finish().await, Err(Error::Lost(Lost::Deleted))));
        second.finish().await.unwrap();
    });
}

#[test]
fn a_barrier_holds_back_and_a_double_barrier_gathers() {
    const MEMBERS: usize = 8;
    let server = server();
    block_on(async {
        let client = connect(&server, options()).await;
        let barrier = Barrier::new(&client, "/migration/now");
        barrier.wait().await.unwrap();
        barrier.raise().await.unwrap();
        barrier.raise().await.unwrap();
        let waits = tokio::spawn({
            let barrier = barrier.clone();
            async move { barrier.wait().await }
        });
        client.set_data("/migration/now", b"half", Version::Any).await.unwrap();
        client.sync("/").await.unwrap();
        assert!(!waits.is_finished());
        barrier.lower().await.unwrap();
        waits.await.unwrap().unwrap();

        let double = DoubleBarrier::new(&client, "/computation", MEMBERS);
        // A member that gives up does not count.
        assert!(tokio::time::timeout(Duration::from_millis(50), double.enter()).await.is_err());
        // The attempt may have been cancelled before it created the parent znode.
        let is_empty = async || match client.get_children("/computation").await {
            Ok((names, _)) => names.is_empty(),
            Err(error) => error.code() == Some(ErrorCode::NoNode),
        };
        until("it is gone", is_empty).await;
        let (entering, leaving) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
        let tasks: Vec<_> = (0..MEMBERS)
            .map(|_| {
                let (double, entering, leaving) = (double.clone(), entering.clone(), leaving.clone());
                tokio::spawn(async move {
                    entering.fetch_add(1, Ordering::SeqCst);
                    let entered = double.enter().await.unwrap();
                    assert_eq!(entering.load(Ordering::SeqCst), MEMBERS);
                    leaving.fetch_add(1, Ordering::SeqCst);
                    entered.leave().await.unwrap();
                    assert_eq!(leaving.load(Ordering::SeqCst), MEMBERS);
                })
            })
            .collect();
        for task in tasks {
            task.await.unwrap();
        }
        assert!(is_empty().await);
    });
}

#[test]
fn an_entry_is_for_one_until_it_is_finished() {
    let mut server = server();
    block_on(async {
        let client = connect(&server, options()).await;
        let hasty = connect(&server, options().session_timeout(HASTY)).await;
        let queue = Queue::new(&client, "/jobs");
        assert!(queue.is_empty().await.unwrap());
        queue.put(b"second").await.unwrap();
        queue.put_with_priority(b"first", 5).await.unwrap();
        queue.put(b"third").await.unwrap();

        let lost = Queue::new(&hasty, "/jobs").take().await.unwrap();
        assert_eq!(lost.data(), b"first");
        let second = queue.take().await.unwrap();
        assert_eq!(second.data(), b"second");
        second.finish().await.unwrap();
        let third = queue.take().await.unwrap();
        assert_eq!(third.data(), b"third");
        // The only entry left belongs to another consumer.
        let waits = tokio::spawn({
            let queue = queue.clone();
            async move { queue.take().await }
        });
        client.sync("/").await.unwrap();
        drop(third);
        let third = waits.await.unwrap().unwrap();
        assert_eq!(third.data(), b"third");
        third.finish().await.unwrap();

        server.kill(1);
        hasty.session_ended().await;
        server.start(1);
        let first = queue.take().await.unwrap();
        assert_eq!(first.data(), b"first");
        let late = lost.finish().await;
        assert!(matches!(late, Err(Error::Lost(Lost::SessionEnded(_)))), "{late:?}");
        first.finish().await.unwrap();
        assert!(queue.is_empty().await.unwrap());
    });
}

#[test]
fn a_counter_counts_concurrent_increments() {
    const TASKS: usize = 10;
    let server = server();
    block_on(async {
        let client = connect(&server, options()).await;
        for (path, format) in [
            ("/n/long", CounterFormat::Long),
            ("/n/int", CounterFormat::Int),
            ("/n/text", CounterFormat::Text),
        ] {
            let counter = Counter::new(&client, path).format(format);
            assert_eq!(counter.get().await.unwrap(), 0);
            let tasks: Vec<_> = (0..TASKS)
                .map(|_| {
                    let counter = counter.clone();
                    tokio::spawn(
                        async move { [counter.add(3).await.unwrap(), counter.add(-2).await.unwrap()] },
                    )
                })
                .collect();
            let mut sums = BTreeSet::new();
            for task in tasks {
                sums.extend(task.await.unwrap());
            }
            assert_eq!(counter.get().await.unwrap(), TASKS as i64);
        }
        let int = Counter::new(&client, "/n/int").format(CounterFormat::Int);
        assert!(matches!(int.add(i64::from(i32::MAX)).await, Err(Error::OutOfRange { .. })));
        client.create("/n/word", b"word", CreateMode::Persistent).await.unwrap();
        assert!(matches!(Counter::new(&client, "/n/word").get().await, Err(Error::NotANumber { .. })));
        client.close().await.unwrap();
        assert!(matches!(int.get().await, Err(Error::Client(ClientError::SessionEnded(_)))));
    });
}

#[test]
fn other_users_cannot_access_the_znodes_of_recipes() {
    let server = server();
    block_on(async {
        let client = connect(&server, options().identity("digest", b"app:secret")).await;
        let ours = client.with_default_acl(vec![Acl::new(Perms::ALL, "auth", "")]);
        // One recipe for each code path that creates znodes.
        let lock = Lock::new(&ours, "/lock/curator").acquire().await.unwrap();
        let kazoo = Lock::new(&ours, "/lock/kazoo").layout(Layout::Kazoo).acquire().await.unwrap();
        let leases =
            [Layout::Curator, Layout::Kazoo].map(|layout| (layout, format!("/semaphore/{layout:?}")));
        let mut held = vec![lock, kazoo];
        for (layout, path) in leases {
            held.push(Semaphore::new(&ours, &path, 2).layout(layout).acquire().await.unwrap());
        }
        let mut member = Group::new(&ours, "/group/web").join("a", "");
        member.announced().await.unwrap();
        Barrier::new(&ours, "/barrier/one").raise().await.unwrap();
        let entered = DoubleBarrier::new(&ours, "/barrier/double", 1).enter().await.unwrap();
        Counter::new(&ours, "/counter/one").add(1).await.unwrap();
        let queue = Queue::new(&ours, "/queue/one");
        queue.put(b"job").await.unwrap();
        let entry = queue.take().await.unwrap();

        let stranger = connect(&server, options()).await;
        let mut paths = vec!["/".to_owned()];
        let mut seen = 0;
        while let Some(path) = paths.pop() {
            let (children, _) = client.get_children(&path).await.unwrap();
            let below = path.trim_end_matches('/');
            paths.extend(
                children.iter().filter(|name| *name != "zookeeper").map(|name| format!("{below}/{name}")),
            );
            if path != "/" {
                let refused = stranger.get_data(&path).await;
                assert!(
                    matches!(refused, Err(ClientError::Server { code: ErrorCode::NoAuth, .. })),
                    "{path}: {refused:?}"
                );
                seen += 1;
            }
        }
        assert!(seen > 25, "{seen}");
        drop((held, member, entered, entry));
    });
}
