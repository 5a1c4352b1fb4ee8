//! Memory limits with cgroup v2 and transparent huge pages. `.ci/kernel` runs these tests on Debian's kernel.

use std::sync::Arc;

use ostler_types::{CreateMode, open_acl};

use crate::container::Container;
use crate::memory::{create, fill};
use crate::server::{Server, block_on, until, write_config};

#[test]
#[ignore = "needs the virtual machine of .ci/kernel"]
fn deletes_end_a_shortage_although_huge_pages_are_the_default() {
    let Some(container) = Container::or_skip(96 << 20) else { return };
    let dir = tempfile::tempdir().unwrap();
    let server = container.start(&write_config(dir.path(), ""));
    block_on(async {
        let client = server.client().await;
        let count = fill(&client).await;
        assert_eq!(container.stat("anon_thp"), 0);
        let scattered = || (0..count).filter(|number| number % 4 > 0);
        for number in scattered() {
            client.delete(&format!("/n-{number}"), -1).await.unwrap();
        }
        for number in scattered().take(count / 2) {
            until("memory for a create", async || create(&client, number).await.is_ok()).await;
        }
    });
    assert_eq!(container.kills(), 0);
}

#[test]
#[ignore = "needs the virtual machine of .ci/kernel"]
fn the_setting_replaces_a_limit_outside_the_namespace() {
    const WARNING: &str = "set ostler.memoryLimit";
    let Some(container) = Container::or_skip(80 << 20) else { return };
    let dir = tempfile::tempdir().unwrap();
    let start = |settings| {
        Server::spawn(container.command_in_namespace().arg("serve").arg(write_config(dir.path(), settings)))
    };
    assert!(start("").stop().contains(WARNING));
    let server = start("memoryLimit=80M");
    block_on(async { assert!(fill(&server.client().await).await > 0) });
    server.kill();
    assert!(!start("memoryLimit=80M").stop().contains(WARNING));
    assert_eq!(container.kills(), 0);
}

#[test]
#[ignore = "needs the virtual machine of .ci/kernel"]
fn pipelined_writes_do_not_fill_the_container_with_socket_buffers() {
    static VALUE: [u8; 50_000] = [b'x'; 50_000];
    let Some(container) = Container::or_skip(64 << 20).map(Arc::new) else { return };
    let dir = tempfile::tempdir().unwrap();
    let server = container.start(&write_config(dir.path(), ""));
    let samples = block_on(async {
        server.client().await.create("/a", &VALUE, &open_acl(), CreateMode::Persistent).await.unwrap();
        let mut clients = Vec::new();
        for _ in 0..50 {
            clients.push(Arc::new(server.client().await));
        }
        let mut writes = tokio::task::JoinSet::new();
        for client in clients.iter().cycle().take(600) {
            let (client, container) = (client.clone(), container.clone());
            writes.spawn(
                async move { client.set_data("/a", &VALUE, -1).await.map(|_| container.stat("sock")) },
            );
        }
        writes.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()
    });
    let most =
        samples.unwrap_or_else(|error| panic!("{error}\n{}", server.stop())).into_iter().max().unwrap();
    assert!(most < 6 << 20, "{most} bytes");
    assert_eq!(container.kills(), 0);
}
