//! Locks: one holder at a time, holders that learn of a loss, and the number of requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ostler_client::{
    Acl, Client, CreateMode, CreateOptions, EndCause, Error as ClientError, ErrorCode, Metrics, OpCode,
    Perms, State, Version,
};
use ostler_recipes::{Contender, Error, Layout, Lock, Lost, ReadWriteLock};

use super::{HASTY, connect, options, server};
use crate::gate::Gate;
use crate::relay::Relay;
use crate::server::{block_on, until};

/// Requests and events of the contenders, counted by the server.
#[derive(Clone, Default)]
pub(super) struct Counts(Arc<[AtomicUsize; 2]>);

impl Counts {
    /// Returns the number of getChildren requests.
    pub(super) fn listings(&self) -> usize {
        self.0[0].load(Ordering::Relaxed)
    }
}

impl Metrics for Counts {
    fn request(&self, op: OpCode, _: Duration, _: Result<(), &ClientError>) {
        if op == OpCode::GetChildren2 {
            self.0[0].fetch_add(1, Ordering::Relaxed);
        }
    }

    fn event(&self) {
        self.0[1].fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn a_hundred_wait_in_order_and_each_release_wakes_one() {
    const CONTENDERS: usize = 100;
    let server = server();
    block_on(async {
        let observer = connect(&server, options()).await;
        let lock = Lock::new(&observer, "/locks/one");
        let first = lock.acquire().await.unwrap();
        let counts = Counts::default();
        let holders = Arc::new(AtomicUsize::new(0));
        let mut contenders = Vec::new();
        for number in 1..=CONTENDERS {
            let client = connect(&server, options().metrics(counts.clone())).await;
            let (holders, mine) =
                (holders.clone(), Lock::new(&client, "/locks/one").data(number.to_string()));
            contenders.push(tokio::spawn(async move {
                let held = mine.acquire().await.unwrap();
                assert_eq!(holders.fetch_add(1, Ordering::SeqCst), 0, "alone");
                tokio::task::yield_now().await;
                holders.fetch_sub(1, Ordering::SeqCst);
                let token = held.token();
                held.release().await.unwrap();
                client.close().await.unwrap();
                token
            }));
            // One after the other, so that their order is known.
            until("it waits", async || lock.contenders().await.unwrap().len() == number + 1).await;
        }
        until("all have listed the contenders", async || counts.listings() == CONTENDERS).await;
        assert!(lock.try_acquire().await.unwrap().is_none());
        let waiting = lock.contenders().await.unwrap();
        let expected: Vec<String> = (1..=CONTENDERS).map(|number| number.to_string()).collect();
        assert!(
            waiting[1..]
                .iter()
                .map(|other| other.data.as_slice())
                .eq(expected.iter().map(|id| id.as_bytes()))
        );

        let mut last = first.token();
        first.release().await.unwrap();
        for contender in contenders {
            let token = contender.await.unwrap();
            assert!(token > last, "{token} after {last}");
            last = token;
        }
        // Each contender lists the children on arrival and when it is next, and gets one event. The first one was next
        // from the start: it gets an event when its own znode is deleted and does not list again.
        let [listings, events] = [0, 1].map(|at| counts.0[at].load(Ordering::Relaxed));
        assert_eq!((listings, events), (2 * CONTENDERS - 1, CONTENDERS + 1));
        assert_eq!(lock.contenders().await.unwrap(), []);
    });
}

#[test]
fn a_cancelled_acquire_leaves_no_znode() {
    let server = server();
    block_on(async {
        let client = connect(&server, options()).await;
        let lock = Lock::new(&client, "/lock");
        let held = lock.acquire().await.unwrap();
        // Dropped at every stage: before anything is sent, while the znode is created, while it waits.
        for polls in 0..20 {
            let mut waiting = Box::pin(lock.acquire());
            for _ in 0..polls {
                assert!(futures_poll(&mut waiting).await.is_none());
                tokio::time::sleep(Duration::from_micros(200)).await;
            }
        }
        let in_vain = tokio::time::timeout(Duration::from_millis(50), lock.acquire()).await;
        assert!(in_vain.is_err());
        until("only the holder is left", async || lock.contenders().await.unwrap().len() == 1).await;
        drop(held);
        lock.acquire().await.unwrap().release().await.unwrap();
        client.close().await.unwrap();
    });
}

/// Polls once.
async fn futures_poll<F: Future + Unpin>(future: &mut F) -> Option<F::Output> {
    std::future::poll_fn(|context| match std::pin::Pin::new(&mut *future).poll(context) {
        std::task::Poll::Ready(done) => std::task::Poll::Ready(Some(done)),
        std::task::Poll::Pending => std::task::Poll::Ready(None),
    })
    .await
}

#[test]
fn a_holder_that_lost_the_lock_is_notified_and_fenced() {
    let server = server();
    block_on(async {
        let client = connect(&server, options()).await;
        client.create("/data", b"0", CreateMode::Persistent).await.unwrap();
        let held = Lock::new(&client, "/lock").acquire().await.unwrap();
        let write = |value: &'static [u8]| held.multi().set_data("/data", value, Version::Any).commit();
        assert_eq!(write(b"1").await.unwrap().len(), 1);
        let refused = held.multi().set_data("/data", b"x", Version::Exactly(7)).commit().await;
        let Err(Error::Client(ClientError::Multi { index: 0, code: ErrorCode::BadVersion, .. })) = refused
        else {
            panic!("{refused:?}")
        };
        let endless = tokio::spawn({
            let fence = held.fence();
            async move { fence.while_held(std::future::pending::<()>()).await }
        });

        // An operator breaks the lock.
        let operator = connect(&server, options()).await;
        operator.delete(held.path(), Version::Any).await.unwrap();
        assert!(matches!(endless.await.unwrap(), Err(Lost::Deleted)));
        assert!(matches!(held.lost().await, Lost::Deleted));
        assert!(matches!(write(b"2").await, Err(Error::Lost(Lost::Deleted))));
        assert_eq!(client.get_data("/data").await.unwrap().0, b"1");
        held.release().await.unwrap();
    });
}

#[test]
fn a_wait_outlives_whatever_is_deleted() {
    let server = server();
    block_on(async {
        let (client, operator) = (connect(&server, options()).await, connect(&server, options()).await);
        let lock = Lock::new(&client, "/lock");
        let first = lock.acquire().await.unwrap();
        let waits = tokio::spawn({
            let lock = lock.clone();
            async move { lock.acquire().await }
        });
        until("it waits", async || lock.contenders().await.unwrap().len() == 2).await;
        // Delete the waiter's znode first, so that it cannot take the lock from the current holder.
        for contender in lock.contenders().await.unwrap().iter().rev() {
            assert!(!waits.is_finished());
            operator.delete(&contender.path, Version::Any).await.unwrap();
        }
        assert!(matches!(first.lost().await, Lost::Deleted));
        let second = waits.await.unwrap().unwrap();
        assert!(second.token() > first.token());

        operator.delete(second.path(), Version::Any).await.unwrap();
        operator.delete("/lock", Version::Any).await.unwrap();
        // The sequence numbers restart.
        let third = lock.acquire().await.unwrap();
        assert!(third.token() > second.token());
        assert!(matches!(second.lost().await, Lost::Deleted));
        drop((first, second));
        third.multi().create("/done", b"", CreateMode::Persistent).commit().await.unwrap();
    });
}

#[test]
fn a_reconnected_waiter_rechecks_before_taking_the_lock() {
    let server = server();
    block_on(async {
        let relay = Relay::start(server.address(1));
        let patient = options().session_timeout(Duration::from_secs(30));
        let (away, gate) = Gate::connect(&relay.address.to_string(), patient).await;
        let operator = connect(&server, options()).await;
        let lock = Lock::new(&operator, "/lock");
        let first = lock.acquire().await.unwrap();
        let waits = tokio::spawn({
            let lock = Lock::new(&away, "/lock");
            async move { lock.acquire().await }
        });
        until("it waits", async || lock.contenders().await.unwrap().len() == 2).await;
        // Replies are in request order, so after a few more requests the waiter's watch is set.
        for _ in 0..10 {
            away.exists("/lock").await.unwrap();
        }

        gate.close();
        relay.cut();
        away.status().wait_for(|status| !status.state.is_connected()).await.unwrap();
        let waiting = lock.contenders().await.unwrap().remove(1);
        operator.delete(&waiting.path, Version::Any).await.unwrap();
        first.release().await.unwrap();
        let second = lock.acquire().await.unwrap();
        // The waiter receives the deletion of its own znode and of its predecessor's, in either order.
        gate.open();
        until("it waits again", async || lock.contenders().await.unwrap().len() == 2).await;
        assert!(!waits.is_finished());
        let token = second.token();
        second.release().await.unwrap();
        assert!(waits.await.unwrap().unwrap().token() > token);
    });
}

#[test]
fn an_unreadable_contender_counts() {
    let server = server();
    block_on(async {
        let (client, other) = (connect(&server, options()).await, connect(&server, options()).await);
        client.ensure_path("/lock").await.unwrap();
        let secret = CreateOptions::new(CreateMode::EphemeralSequential).acl(vec![Acl::new(
            Perms::ADMIN,
            "world",
            "anyone",
        )]);
        let holder = other.create("/lock/x-lock-", b"secret", secret).await.unwrap().path;
        let lock = Lock::new(&client, "/lock").data("me");
        assert!(lock.try_acquire().await.unwrap().is_none());
        assert_eq!(lock.contenders().await.unwrap(), [Contender { path: holder, data: Vec::new() }]);
        let waits = tokio::spawn({
            let lock = lock.clone();
            async move { lock.acquire().await }
        });
        until("it waits", async || lock.contenders().await.unwrap().len() == 2).await;
        // Replies come in the order of the requests, so after some more of them the lock has had its answer about the holder.
        for _ in 0..10 {
            client.exists("/lock").await.unwrap();
        }
        // The watch also fires for this znode, and the wait continues.
        client.create("/lock/note", b"", CreateMode::Persistent).await.unwrap();
        for _ in 0..10 {
            client.exists("/lock").await.unwrap();
        }
        assert!(!waits.is_finished(), "{:?}", waits.await);
        other.close().await.unwrap();
        waits.await.unwrap().unwrap().release().await.unwrap();
    });
}

#[test]
fn a_lock_outlives_its_server_but_not_its_session() {
    let mut server = server();
    block_on(async {
        let patient = connect(&server, options().session_timeout(Duration::from_secs(30))).await;
        let hasty = connect(&server, options().session_timeout(HASTY).successor(true)).await;
        patient.create("/data", b"", CreateMode::Persistent).await.unwrap();
        let kept = Lock::new(&patient, "/kept").acquire().await.unwrap();
        let held = Lock::new(&hasty, "/lock").acquire().await.unwrap();
        let next = tokio::spawn({
            let lock = Lock::new(&patient, "/lock");
            async move { lock.acquire().await }
        });
        until("two contend for the lock", async || {
            Lock::new(&patient, "/lock").contenders().await.unwrap().len() == 2
        })
        .await;

        server.kill(1);
        // The client detects the loss in time without reaching a server.
        let Lost::SessionEnded(end) = held.lost().await else { panic!("its znode cannot be seen") };
        assert_eq!(end.cause, EndCause::ExpiredByClock);
        assert!(!next.is_finished());
        server.start(1);
        let next = next.await.unwrap().unwrap();
        assert!(next.token() > held.token());
        hasty.status().wait_for(|status| status.state == State::Connected).await.unwrap();
        // The old holder's session has a successor, which does not write in its name.
        let late = held.multi().set_data("/data", b"late", Version::Any).commit().await;
        assert!(matches!(late, Err(Error::Lost(Lost::SessionEnded(_)))), "{late:?}");
        let again = Lock::new(&hasty, "/lock");
        assert!(again.try_acquire().await.unwrap().is_none());
        next.release().await.unwrap();
        assert!(again.acquire().await.unwrap().token() > held.token());

        // This session's timeout is longer than the outage.
        kept.multi().set_data("/data", b"still", Version::Any).commit().await.unwrap();
        kept.release().await.unwrap();
    });
}

#[test]
fn a_wait_continues_in_the_next_session() {
    let mut server = server();
    block_on(async {
        let holder = connect(&server, options().session_timeout(Duration::from_secs(30))).await;
        let held = Lock::new(&holder, "/lock").acquire().await.unwrap();
        let mut waiting = Vec::new();
        for successor in [true, false] {
            let hasty = options().session_timeout(HASTY).successor(successor);
            let client = connect(&server, hasty).await;
            let task = tokio::spawn({
                let lock = Lock::new(&client, "/lock");
                async move { lock.acquire().await }
            });
            waiting.push((client, task));
        }
        until("all contend for the lock", async || {
            Lock::new(&holder, "/lock").contenders().await.unwrap().len() == 3
        })
        .await;
        server.kill(1);
        let (without, in_vain) = waiting.pop().unwrap();
        let error = in_vain.await.unwrap().unwrap_err();
        assert!(matches!(error, Error::Client(ClientError::SessionEnded(_))), "{error}");
        drop(without);
        let (with, waits) = waiting.pop().unwrap();
        with.session_ended().await;
        server.start(1);
        held.release().await.unwrap();
        let held = waits.await.unwrap().unwrap();
        assert_eq!(with.status().borrow().session.unwrap().number, 1);
        drop(held);
        with.close().await.unwrap();
    });
}

#[test]
fn many_read_or_one_writes() {
    let server = server();
    block_on(async {
        let client = connect(&server, options()).await;
        for layout in [Layout::Curator, Layout::Kazoo] {
            let lock = ReadWriteLock::new(&client, "/table").layout(layout);
            let (one, other) = (lock.read().await.unwrap(), lock.read().await.unwrap());
            assert!(lock.try_write().await.unwrap().is_none());
            let writer = tokio::spawn({
                let lock = lock.clone();
                async move { lock.write().await }
            });
            until("it waits", async || lock.contenders().await.unwrap().len() == 3).await;
            assert!(lock.try_read().await.unwrap().is_none(), "behind the writer");
            let reader = tokio::spawn({
                let lock = lock.clone();
                async move { lock.read().await }
            });
            until("it waits", async || lock.contenders().await.unwrap().len() == 4).await;
            one.release().await.unwrap();
            assert!(!writer.is_finished());
            other.release().await.unwrap();
            let alone = writer.await.unwrap().unwrap();
            assert_eq!(lock.contenders().await.unwrap()[0].path, alone.path());
            assert!(!reader.is_finished());
            alone.release().await.unwrap();
            reader.await.unwrap().unwrap().release().await.unwrap();
        }
    });
}

#[test]
fn a_chroot_that_is_missing_is_created() {
    let server = server();
    block_on(async {
        let client: Client = options().connect(&format!("{}/app/one", server.address(1))).await.unwrap();
        let lock = Lock::new(&client, "/");
        let held = lock.acquire().await.unwrap();
        assert_eq!(lock.contenders().await.unwrap()[0].path, held.path());
        held.release().await.unwrap();
    });
}
