//! The part of `ostler-recipes` in a case: `compat-party HOST:PORT CASE PATH ROUNDS PARTIES`.

mod drill;

use std::fmt::Debug;
use std::process::ExitCode;
use std::time::Duration;

use ostler_client::{Client, CreateMode, Version};
use ostler_recipes::{
    Counter, CounterFormat, DoubleBarrier, Election, ElectionLayout, Error, Held, Instance, Layout, Lock,
    Queue, ReadWriteLock, Semaphore, Services,
};

/// Tasks of each party that contend.
const CONTENDERS: usize = 2;

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

struct Case {
    client: Client,
    name: String,
    path: String,
    rounds: usize,
    /// Of all parties.
    contenders: usize,
}

/// Leaves a witness while inside, and looks who else is. A writer (`w`) must be alone.
async fn visit(client: &Client, path: &str, kind: &str, limit: usize) -> Outcome {
    let inside = format!("{path}-inside");
    client.ensure_path(&inside).await?;
    let name = format!("{inside}/{kind}-");
    let mine = client.create(&name, b"", CreateMode::EphemeralSequential).await?;
    let (there, _) = client.get_children(&inside).await?;
    if there.len() > limit || (there.len() > 1 && there.iter().any(|name| name.starts_with('w'))) {
        return Err(format!("inside at the same time: {there:?}").into());
    }
    tokio::time::sleep(Duration::from_millis(1)).await;
    Ok(client.delete(&mine.path, Version::Any).await?)
}

/// Says that one more has come this far.
async fn mark(client: &Client, path: &str) -> Outcome {
    client.ensure_path(path).await?;
    client.create(&format!("{path}/"), b"", CreateMode::PersistentSequential).await?;
    Ok(())
}

async fn marks(client: &Client, path: &str) -> Outcome<usize> {
    client.sync(path).await?;
    Ok(client.get_children(path).await?.0.len())
}

/// Waits until so many have come this far.
async fn meet(client: &Client, path: &str, count: usize) -> Outcome {
    mark(client, path).await?;
    while marks(client, path).await? < count {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}

fn expect<T: PartialEq + Debug>(what: &str, found: T, expected: T) -> Outcome {
    if found == expected { Ok(()) } else { Err(format!("{what}: {found:?}, not {expected:?}").into()) }
}

impl Case {
    async fn repeat(
        &self,
        kind: &str,
        limit: usize,
        acquire: impl AsyncFn() -> Result<Held, Error>,
    ) -> Outcome {
        for _ in 0..self.rounds {
            let held = acquire().await?;
            visit(&self.client, &self.path, kind, limit).await?;
            held.release().await?;
        }
        Ok(())
    }

    /// What one contender does.
    async fn work(&self) -> Outcome {
        const MANY: usize = 1000;
        let Case { client, name, path, rounds, contenders } = self;
        meet(client, &format!("{path}-ready"), *contenders).await?;
        match name.as_str() {
            "lock" | "lock-kazoo-patterns" => {
                let lock = Lock::new(client, path);
                self.repeat("w", MANY, async || lock.acquire().await).await
            }
            "lock-kazoo" => {
                let lock = Lock::new(client, path).layout(Layout::Kazoo);
                self.repeat("w", MANY, async || lock.acquire().await).await
            }
            "read-write-curator" | "read-write-kazoo" => {
                let layout = if name.ends_with("kazoo") { Layout::Kazoo } else { Layout::Curator };
                let lock = ReadWriteLock::new(client, path).layout(layout);
                self.repeat("r", MANY, async || lock.read().await).await?;
                self.repeat("w", MANY, async || lock.write().await).await
            }
            "election-latch" | "election-selector" | "election-kazoo" => {
                let layout = match name.as_str() {
                    "election-latch" => ElectionLayout::CuratorLatch,
                    "election-selector" => ElectionLayout::CuratorSelector,
                    _ => ElectionLayout::Kazoo,
                };
                let election = Election::new(client, path).layout(layout).id("ostler");
                self.repeat("w", MANY, async || election.campaign().await).await
            }
            "semaphore-curator" | "semaphore-kazoo" => {
                let layout = if name.ends_with("kazoo") { Layout::Kazoo } else { Layout::Curator };
                let semaphore = Semaphore::new(client, path, 2).layout(layout);
                self.repeat("s", 2, async || semaphore.acquire().await).await
            }
            "double-barrier" => {
                for number in 0..*rounds {
                    let here = format!("{path}/{number}");
                    mark(client, &format!("{here}-before")).await?;
                    let entered = DoubleBarrier::new(client, &here, *contenders).enter().await?;
                    expect("entered", marks(client, &format!("{here}-before")).await?, *contenders)?;
                    meet(client, &format!("{here}-entered"), *contenders).await?;
                    mark(client, &format!("{here}-after")).await?;
                    entered.leave().await?;
                    expect("left", marks(client, &format!("{here}-after")).await?, *contenders)?;
                }
                Ok(())
            }
            "counter" => {
                let counter = Counter::new(client, path).format(CounterFormat::Int);
                for _ in 0..*rounds {
                    counter.add(1).await?;
                }
                meet(client, &format!("{path}-done"), *contenders).await?;
                expect("sum", counter.get().await?, i64::try_from(rounds * contenders)?)
            }
            "queue-kazoo" => {
                let queue = Queue::new(client, path);
                for _ in 0..*rounds {
                    queue.put(b"job").await?;
                }
                for _ in 0..*rounds {
                    let entry = queue.take().await?;
                    expect("entry", entry.data(), b"job")?;
                    entry.finish().await?;
                }
                meet(client, &format!("{path}-done"), *contenders).await?;
                expect("left over", queue.len().await?, 0)
            }
            "service" => {
                let services = Services::new(client, path);
                let id =
                    format!("ostler-{}", client.status().borrow().session.map_or(0, |session| session.id.0));
                let mut here = services.register(&Instance::new("web", &id, "ostler", 80));
                here.announced().await?;
                meet(client, &format!("{path}-registered"), *contenders).await?;
                let instances = services.instances("web").await?;
                let curators = instances.iter().filter(|other| other.address.as_deref() == Some("curator"));
                expect(
                    "instances of curator's",
                    curators.filter(|other| other.port == Some(81)).count(),
                    CONTENDERS,
                )?;
                meet(client, &format!("{path}-done"), *contenders).await
            }
            _ => Err(format!("no case {name} here").into()),
        }
    }
}

async fn run() -> Outcome {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if arguments == ["drill"] {
        return drill::run().await;
    }
    let [connect, name, path, rounds, parties] = &arguments[..] else {
        return Err("usage: compat-party HOST:PORT CASE PATH ROUNDS PARTIES".into());
    };
    let mut tasks = Vec::new();
    for _ in 0..CONTENDERS {
        let case = Case {
            client: Client::connect(connect).await?,
            name: name.clone(),
            path: path.clone(),
            rounds: rounds.parse()?,
            contenders: CONTENDERS * parties.parse::<usize>()?,
        };
        tasks.push(tokio::task::spawn_local(async move {
            case.work().await?;
            Ok::<_, Box<dyn std::error::Error + Send + Sync>>(case.client.close().await?)
        }));
    }
    for task in tasks {
        task.await??;
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    match tokio::task::LocalSet::new().run_until(run()).await {
        Ok(()) => {
            println!("done");
            ExitCode::SUCCESS
        }
        Err(error) => {
            println!("{error}");
            ExitCode::FAILURE
        }
    }
}
