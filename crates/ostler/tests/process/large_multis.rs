//! Multis of ClickHouse that exceed `jute.maxbuffer`, on real servers.

use ostler_client::connection::{Client, Error, WriteOp};
use ostler_types::{ErrorCode, open_acl};
use ostler_wire::keeper::FEATURE_FLAGS;
use ostler_wire::{AclEntry, Create, CreateForm};

use crate::ensemble::Ensemble;
use crate::ensemble_disks::compare;
use crate::server::{block_on, wait_for};
use crate::session_proxy::{SessionProxy, create};

const CREATES: usize = 30_000;

/// Sends a multi of 6 MB that creates children of a new `parent`, as ClickHouse. Returns `false` if it is refused for its size.
async fn mutate(client: &Client, parent: &str) -> bool {
    client.get_data(FEATURE_FLAGS, false).await.unwrap();
    create(client, parent).await;
    let acl = open_acl();
    let creates = (0..CREATES).map(|number| {
        let (path, acl) = (format!("{parent}/{number:0150}").into(), Some(vec![AclEntry::from(&acl[0])]));
        WriteOp::Create(Create { form: CreateForm::Create, path, data: Some(b""), acl, flags: 0 })
    });
    let result = client.multi(creates.collect()).await.map(|results| results.len());
    assert!(matches!(result, Ok(CREATES) | Err(Error::Server(ErrorCode::BadArguments))), "{result:?}");
    // This client never reconnects, so its session has survived.
    let children = client.get_all_children_number(parent).await.unwrap();
    assert_eq!(children as usize, *result.as_ref().unwrap_or(&0));
    result.is_ok()
}

#[test]
fn they_succeed_directly_and_through_the_proxy_and_reach_a_server_that_was_down() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], "");
    let leader = ensemble.wait_until_all_serve();
    let follower = leader % 3 + 1;
    // A member reports its memory on each new link, and the followers may serve before they have theirs.
    wait_for("all links", || {
        (1..=3).all(|id| ensemble.log(id).matches("peer connection established").count() >= 2)
    });
    let proxy = SessionProxy::ready(&[1, 2, 3].map(|id| ensemble.address(id)), &[]);
    block_on(async {
        assert!(mutate(&proxy.connect().await.0, "/proxied").await);
        ensemble.kill(follower);
        assert!(mutate(&ensemble.client(leader).await, "/direct").await);
        ensemble.start(follower);
        ensemble.wait_until_all_serve();
        compare(&ensemble).await;
    });
}

#[test]
fn they_are_refused_with_the_cause_if_any_member_may_not_take_them() {
    for (own, of_third, cause) in [
        ("jute.maxbuffer=1048575", "jute.maxbuffer=1048575", "raise jute.maxbuffer on all servers"),
        ("", "ostler.memoryLimit=96MiB", "a member lacks the memory"),
    ] {
        let mut ensemble = Ensemble::new(3);
        ensemble.form_with(&[1, 2, 3], |id| if id == 3 { of_third } else { own });
        // Since all serve, this one has a link to server 3.
        let through = if ensemble.wait_until_all_serve() == 2 { 2 } else { 1 };
        assert!(!block_on(async { mutate(&ensemble.client(through).await, "/refused").await }), "{cause}");
        ensemble.wait_for_log(through, cause);
    }
}
