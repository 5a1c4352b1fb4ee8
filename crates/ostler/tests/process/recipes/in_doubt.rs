//! The connection is lost after the server has created a znode and before the client gets the reply.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use ostler_recipes::{Election, Lock};
use ostler_wire::OpCode;

use super::{connect, options, server};
use crate::relay::{Action, Direction, Relay};
use crate::server::{block_on, until};

/// Starts a relay that cuts the connection between a create and its reply, as long as it can decrement `cuts`.
fn cutter(server: SocketAddr, cuts: Arc<AtomicUsize>) -> Relay {
    Relay::filtered(vec![server], move |_| {
        let (cuts, create_xid) = (cuts.clone(), Mutex::new(None));
        move |direction, frame: &mut Vec<u8>| {
            let field = |at: usize| i32::from_be_bytes(frame[at..at + 4].try_into().unwrap());
            let mut create_xid = create_xid.lock().unwrap();
            if direction == Direction::ToServer && field(8) == OpCode::Create2 as i32 {
                *create_xid = Some(field(4));
            }
            let is_cut = direction == Direction::ToClient
                && *create_xid == Some(field(4))
                && cuts.try_update(Ordering::SeqCst, Ordering::SeqCst, |cuts| cuts.checked_sub(1)).is_ok();
            if is_cut { Action::CutAfter(0) } else { Action::Forward }
        }
    })
}

#[test]
fn a_znode_whose_creation_was_in_doubt_is_found_again() {
    let server = server();
    block_on(async {
        let cuts = Arc::new(AtomicUsize::new(0));
        let cutter = cutter(server.address(1), cuts.clone());
        let observer = connect(&server, options()).await;
        observer.ensure_path("/lock").await.unwrap();
        let client = options().connect(&cutter.address.to_string()).await.unwrap();
        let lock = Lock::new(&client, "/lock");
        let see = Lock::new(&observer, "/lock");

        cuts.store(1, Ordering::SeqCst);
        let held = lock.acquire().await.unwrap();
        assert_eq!(cuts.load(Ordering::SeqCst), 0, "it was cut");
        let there = see.contenders().await.unwrap();
        assert_eq!(there.iter().map(|one| one.path.as_str()).collect::<Vec<_>>(), [held.path()]);
        let (_, stat) = observer.get_data(held.path()).await.unwrap();
        assert_eq!(held.token(), stat.czxid.0);

        // If the attempt is cancelled at that moment, its znode is removed although the client never received the name.
        cuts.store(1, Ordering::SeqCst);
        let waiting = tokio::spawn({
            let lock = lock.clone();
            async move { lock.acquire().await.map(drop) }
        });
        until("it is cut", async || cuts.load(Ordering::SeqCst) == 0).await;
        waiting.abort();
        until("only the holder is left", async || see.contenders().await.unwrap().len() == 1).await;
        held.release().await.unwrap();
        assert_eq!(see.contenders().await.unwrap(), []);
        assert!(Election::new(&observer, "/lock").leader().await.unwrap().is_none());
    });
}
