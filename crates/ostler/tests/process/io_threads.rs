//! A server with more I/O threads than its default maximum.

use ostler_types::{CreateMode, open_acl};

use crate::server::{Server, block_on};

const THREADS: usize = 20;

#[test]
fn the_configured_threads_serve_clients_and_their_watches() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &format!("ostler.ioThreads={THREADS}"));
    block_on(async {
        let mut watchers = Vec::new();
        for _ in 0..2 * THREADS {
            let (client, events) = server.connect(30_000, None).await;
            assert_eq!(client.exists("/a", true).await.unwrap(), None);
            watchers.push((client, events));
        }
        server.client().await.create("/a", b"", &open_acl(), CreateMode::Persistent).await.unwrap();
        for (client, events) in &mut watchers {
            assert_eq!(events.recv().await.unwrap().path, "/a");
            client.set_data("/a", b"", -1).await.unwrap();
        }
    });
    let tasks = std::fs::read_dir(format!("/proc/{}/task", server.pid())).unwrap().flatten();
    let names = tasks.filter_map(|task| std::fs::read_to_string(task.path().join("comm")).ok());
    assert_eq!(names.filter(|name| name.starts_with("ostler-io-")).count(), THREADS);
    server.stop();
}
