//! `compat-party drill`, the application of the suite `drill`: two clients run the recipes until they are stopped.

use std::time::Duration;

use ostler_client::Options;
use ostler_recipes::{Cache, Counter, Election, Error, Group, Instance, Lock, Queue, Semaphore, Services};
use tokio::time::sleep;

const PAUSE: Duration = Duration::from_millis(300);

async fn repeat(mut step: impl AsyncFnMut() -> Result<(), Error>) {
    loop {
        if let Err(error) = step().await {
            eprintln!("{error}");
        }
        sleep(PAUSE).await;
    }
}

async fn follow(mut cache: Cache) {
    while cache.next().await.is_ok() {}
}

async fn member(servers: &str, name: &str) -> crate::Outcome {
    let client = Options::new().successor(true).connect(servers).await?;
    let group = Group::new(&client, "/group");
    let _member = group.join(name, name);
    let _instance =
        Services::new(&client, "/services").register(&Instance::new("web", name, "127.0.0.1", 80));
    let _candidate = Election::new(&client, "/election").id(name).join();
    let lock = Lock::new(&client, "/lock");
    let semaphore = Semaphore::new(&client, "/semaphore", 1);
    let counter = Counter::new(&client, "/counter");
    let queue = Queue::new(&client, "/queue");
    let mut jobs = 0;
    let (members, services) = (group.watch().await?, Cache::tree(&client, "/services").await?);
    tokio::join!(
        follow(members),
        follow(services),
        repeat(async || {
            let held = lock.acquire().await?;
            sleep(PAUSE).await;
            held.release().await
        }),
        repeat(async || {
            let held = semaphore.acquire().await?;
            sleep(PAUSE).await;
            held.release().await
        }),
        repeat(async || counter.add(1).await.map(drop)),
        repeat(async || {
            jobs += 1;
            queue.put(format!("{name} {jobs}").as_bytes()).await?;
            queue.take().await?.finish().await
        }),
    );
    Ok(())
}

pub(crate) async fn run() -> crate::Outcome {
    let servers = std::env::var("OSTLER_SERVERS")?;
    tokio::try_join!(member(&servers, "a"), member(&servers, "b"))?;
    Ok(())
}
