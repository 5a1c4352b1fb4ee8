//! Memory limits with cgroup v2 and transparent huge pages. `.ci/kernel` runs these tests on Debian's kernel.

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
