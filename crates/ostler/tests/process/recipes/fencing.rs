//! Fencing: many clients attempt writes that only the lock holder may make, while servers are killed and sessions
//! expire.

use std::time::Duration;

use ostler_client::CreateMode;
use ostler_recipes::{Error, Fence, Lock};

use super::options;
use crate::ensemble::Ensemble;
use crate::server::{block_on, until};

/// Writes continuously until the fence rejects a write.
async fn write(fence: Fence) {
    let token = fence.token().to_string();
    loop {
        let entry = fence.multi().create("/writes/n-", token.as_bytes(), CreateMode::PersistentSequential);
        if let Err(Error::Lost(_)) = entry.commit().await {
            return;
        }
        // The outcome of the write does not matter.
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

#[test]
fn no_former_holder_writes_after_its_successor() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], super::SETTINGS);
    block_on(async {
        let servers = [1, 2, 3].map(|id| ensemble.address(id).to_string()).join(",");
        let observer = options().connect(&servers).await.unwrap();
        observer.ensure_path("/writes").await.unwrap();
        let tasks: Vec<_> = (0..6)
            .map(|_| {
                let options = options().session_timeout(Duration::from_millis(800)).successor(true);
                let client = options.start(&servers).unwrap();
                tokio::spawn(async move {
                    let lock = Lock::new(&client, "/lock");
                    loop {
                        let held = lock.acquire().await.unwrap();
                        // The writer is unaware that the lock is released.
                        let writer = tokio::spawn(write(held.fence()));
                        tokio::time::sleep(Duration::from_millis(20)).await;
                        held.release().await.unwrap();
                        writer.await.unwrap();
                    }
                })
            })
            .collect();
        let written = async || {
            observer.sync("/").await.ok();
            observer.get_children("/writes").await.map_or(0, |(names, _)| names.len())
        };
        for killed in [1, 2, 3, 1] {
            let before = written().await;
            until("there are more writes", async || written().await > before + 20).await;
            ensemble.kill(killed);
            let before = written().await;
            until("writes continue without the server", async || written().await > before + 20).await;
            ensemble.start(killed);
            let is_back =
                async || ensemble.mode(killed).is_some_and(|mode| mode == "leader" || mode == "follower");
            until("the server is back", is_back).await;
        }
        for task in tasks {
            task.abort();
        }
        let (mut names, _) = observer.get_children("/writes").await.unwrap();
        names.sort_unstable();
        let mut last = 0;
        let mut holders = 0;
        for name in names {
            let (data, _) = observer.get_data(&format!("/writes/{name}")).await.unwrap();
            let token: i64 = String::from_utf8(data).unwrap().parse().unwrap();
            assert!(token >= last, "{name}: {token} after {last}");
            holders += usize::from(token > last);
            last = token;
        }
        assert!(holders > 10, "only {holders} holders");
    });
}
