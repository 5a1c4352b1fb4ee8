//! Requests are executed, and their replies and events are lost with the connection.

use ostler_client::connection::{Client, Error};
use ostler_types::{AddWatchMode, ErrorCode, EventType};
use ostler_wire::multi::WriteOp;
use ostler_wire::{Request, Response};

use super::create;
use super::lossy_setup::LossySetup;
use crate::server::{block_on, wait_for};

async fn wait_for_version(client: &Client, path: &str, version: i32) {
    while client.exists(path, false).await.unwrap().is_none_or(|stat| stat.version < version) {}
}

fn set<'a>(path: &'a str, data: &'a [u8]) -> Request<'a> {
    Request::SetData { path: path.into(), data: Some(data), version: -1 }
}

#[test]
fn lost_reads_show_the_state_at_their_place_and_their_watches_fire() {
    let LossySetup { proxy, link, server, .. } = &LossySetup::start("", &[]);
    block_on(async {
        let (other, (client, mut events)) = (server.client().await, proxy.connect().await);
        for path in ["/a", "/tree"] {
            create(&client, path).await;
        }
        client.add_watch("/tree", AddWatchMode::PersistentRecursive).await.unwrap();
        assert!(matches!(client.exists("/brief", true).await, Ok(None)));

        link.discard();
        for path in ["/brief", "/tree/x"] {
            create(&other, path).await;
            other.delete(path, -1).await.unwrap();
        }
        let get = |watch| Request::GetData { path: "/a".into(), watch };
        let mut pending = Vec::new();
        for request in
            [get(true), set("/a", b"one"), set("/none", b""), get(false), set("/a", b"two"), get(true)]
        {
            pending.push(client.start(&request).await);
        }
        wait_for_version(&other, "/a", 2).await;
        link.cut();

        let mut seen = Vec::new();
        for reply in pending {
            seen.push(match reply.await.map(|reply| reply.response) {
                Ok(Response::DataAndStat { data, .. }) => {
                    format!("get {}", String::from_utf8(data.unwrap()).unwrap())
                }
                Ok(Response::Stat { stat }) => format!("set {}", stat.version),
                other => format!("{other:?}"),
            });
        }
        assert_eq!(seen, ["get ", "set 1", "Err(Server(NoNode))", "get one", "set 2", "get two"]);
        other.set_data("/a", b"", -1).await.unwrap();
        client.sync("/").await.unwrap();
        use EventType::*;
        let expected = [
            (NodeCreated, "/brief"),
            (NodeCreated, "/tree/x"),
            (NodeDeleted, "/tree/x"),
            (NodeDataChanged, "/a"),
            (NodeDataChanged, "/a"),
        ];
        let events: Vec<_> =
            std::iter::from_fn(|| events.try_recv().ok()).map(|event| (event.kind, event.path)).collect();
        assert_eq!(events, expected.map(|(kind, path)| (kind, path.to_owned())));
    });
    assert_eq!(
        ["read", "write"].map(|kind| proxy.metric(&format!("replayed_total{{kind=\"{kind}\"}}"))),
        [2, 3]
    );
}

#[test]
fn the_connection_is_closed_if_a_rejected_write_precedes_an_applied_one() {
    let LossySetup { proxy, link, server, .. } = &LossySetup::start("", &[]);
    block_on(async {
        let other = server.client().await;
        create(&other, "/a").await;
        let mut client =
            ostler_client::connection::raw::RawConnection::connect(proxy.process.address).await.unwrap();
        super::bad_input::open_session(&mut client).await;
        link.discard();
        // The first body cannot be decoded, so it gets no transaction.
        client.send_request(ostler_types::Xid(1), 5, b"\0").await.unwrap();
        let mut frame = Vec::new();
        set("/a", b"").encode(ostler_types::Xid(2), &mut frame);
        client.send(&frame).await.unwrap();
        wait_for_version(&other, "/a", 1).await;
        link.cut();
        assert!(matches!(client.read_frame().await, Ok(None) | Err(_)));
        assert_eq!(other.exists("/a", false).await.unwrap().unwrap().version, 1);
    });
    wait_for("the count", || proxy.closes("outcome_unknown") == 1);
    proxy.process.wait_for_log("the order of the unanswered writes cannot be reproduced");
}

#[test]
fn data_beyond_the_limit_for_holding_passes_through_and_the_session_can_move_afterwards() {
    let LossySetup { proxy, link, .. } =
        &LossySetup::start("jute.maxbuffer=12000000", &["--max-memory", "64"]);
    block_on(async {
        let (client, _) = proxy.connect().await;
        create(&client, "/a").await;
        let data: Vec<u8> = (0..10_000_000_u32).map(|index| (index % 251) as u8).collect();
        let (write, refused) =
            (client.start(&set("/a", &data)).await, client.start(&set("/a", &[0; 13 << 20])).await);
        assert!(client.get_data("/a", false).await.unwrap().0 == Some(data) && write.await.is_ok());
        assert!(matches!(refused.await, Err(Error::Server(ErrorCode::BadArguments))));
        client.sync("/").await.unwrap();
        link.cut();
        assert_eq!(client.exists("/a", false).await.unwrap().unwrap().version, 1);
    });
    wait_for("the buffers to be freed", || proxy.metric("memory_bytes") < 10_000);
}

#[test]
fn a_session_leaves_a_silent_connection_with_the_replies_to_long_multis() {
    let LossySetup { proxy, link, .. } = &LossySetup::start("", &[]);
    block_on(async {
        let (client, _) = proxy.connect().await;
        create(&client, "/a").await;
        link.discard_on_newest_connection();
        let multi =
            Request::Multi(vec![WriteOp::SetData { path: "/a".into(), data: None, version: -1 }; 3_000]);
        let pending = [client.start(&multi).await, client.start(&multi).await];
        for reply in pending {
            assert!(
                matches!(reply.await.unwrap().response, Response::Multi { results } if results.len() == 3_000)
            );
        }
        assert_eq!(client.exists("/a", false).await.unwrap().unwrap().version, 6_000);
    });
    assert!(proxy.metric("moves_total{reason=\"server_silent\"}") > 0);
}

#[test]
fn a_resumed_session_is_not_taken_back_by_its_older_connection() {
    let LossySetup { proxy, link, .. } = &LossySetup::start("", &[]);
    block_on(async {
        let (older, _) = proxy.connect().await;
        // The server's reason for closing the older connection is lost.
        link.discard_on_newest_connection();
        let (newer, _) = proxy.process.connect(40_000, Some(older.session().clone())).await;
        older.ended().await;
        create(&newer, "/kept").await;
    });
}

#[test]
fn an_abandoned_proxy_does_not_apply_a_delete_after_its_client_has_resumed_elsewhere() {
    let LossySetup { proxy, link, server, .. } = &LossySetup::start("", &[]);
    block_on(async {
        let (older, _) = proxy.connect().await;
        create(&older, "/lock").await;
        link.discard();
        let (newer, _) = server.connect(40_000, Some(older.session().clone())).await;
        let delete = older.start(&Request::Delete { path: "/lock".into(), version: -1 }).await;
        link.cut();
        assert!(delete.await.is_err());
        assert!(newer.exists("/lock", false).await.unwrap().is_some());
    });
    wait_for("the count", || proxy.closes("superseded") == 1);
}
