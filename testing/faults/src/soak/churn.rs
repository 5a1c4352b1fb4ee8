//! Short sessions at a fixed rate. Each uses new paths, and some a new user and ACL, so that a table with such keys must forget them.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::task::spawn_local;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use zookeeper_client as zk;

use super::traffic::{ROOT, Shared};

/// Limits the backlog during a fault, so that the warm-up already sees the highest number of connections.
const MAX_BUSY: usize = 48;
const SESSION_TIMEOUT: Duration = Duration::from_secs(2);
/// A client that a fault has held up for this long gives up.
const VISIT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_STAY_MS: u64 = 400;
/// The name under which all complete visits are counted.
pub const SESSIONS: &str = "short sessions";
/// The optional parts of a visit, each with the number of visits of which one has it.
const PARTS: [(Part, u8); 6] = [
    (Part::Expiries, 10),
    (Part::Logins, 3),
    (Part::Ephemerals, 2),
    (Part::Containers, 8),
    (Part::ChildWatches, 8),
    (Part::PersistentWatches, 4),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    /// The client disconnects without closing the session, which then expires.
    Expiries,
    Logins,
    Ephemerals,
    Containers,
    ChildWatches,
    PersistentWatches,
}

/// Never returns.
pub async fn run(endpoints: &[(&'static str, SocketAddr)], per_second: u32, seed: u64, shared: &Shared) {
    let (mut rng, mut ticks) =
        (fastrand::Rng::with_seed(seed), interval(Duration::from_secs(1) / per_second));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    for number in 0..u64::MAX {
        ticks.tick().await;
        let mut state = shared.lock();
        if state.is_active && state.busy < MAX_BUSY {
            state.busy += 1;
            let parts = PARTS
                .iter()
                .filter(|&&(_, one_in)| rng.u8(..one_in) == 0)
                .map(|&(part, _)| part)
                .collect::<Vec<_>>();
            let (endpoint, rng, shared) =
                (endpoints[rng.usize(..endpoints.len())], rng.fork(), shared.clone());
            spawn_local(async move {
                // Faults make some fail. The workloads check the guarantees, and the report that each kind of visit succeeds at times.
                let result = timeout(VISIT_TIMEOUT, visit(endpoint, number, &parts, rng, &shared)).await;
                let mut state = shared.lock();
                state.busy -= 1;
                let kinds = parts.iter().map(|part| format!("{part:?}")).chain([endpoint.0.to_owned()]);
                for name in kinds.map(|kind| format!("{SESSIONS} ({kind})")).chain([SESSIONS.to_owned()]) {
                    *state.visits.entry(name).or_default() += u64::from(matches!(result, Ok(Ok(()))));
                }
            });
        }
    }
}

async fn visit(
    (name, address): (&str, SocketAddr),
    number: u64,
    parts: &[Part],
    mut rng: fastrand::Rng,
    shared: &Shared,
) -> Result<(), zk::Error> {
    let mut connector = zk::Client::connector().with_session_timeout(SESSION_TIMEOUT);
    let has = |part| parts.contains(&part);
    if has(Part::Expiries) {
        connector = connector.with_detached();
    }
    let client = shared
        .time(format!("connect, {name}"), async move || connector.connect(&address.to_string()).await)
        .await?;
    let mut acl = vec![zk::Acl::new(zk::Permission::READ, zk::AuthId::anyone())];
    if has(Part::Logins) {
        client.auth("digest", format!("user-{number}:secret").as_bytes()).await?;
        acl.push(zk::Acl::new(
            zk::Permission::ALL,
            zk::AuthId::new("digest", &format!("owner-{number}:hash")),
        ));
    }
    let _configuration = client.get_and_watch_data(ROOT).await?;
    // Some statistics are kept for each child of the root.
    let mut path = format!("{}/member-{number}", if rng.u8(..4) == 0 { "" } else { ROOT });
    if has(Part::Containers) {
        // A container is deleted only after it has had a child, so a fault must not come between the two.
        let (mut multi, open) = (client.new_multi_writer(), zk::Acls::anyone_all());
        multi.add_create(&path, &[], &zk::CreateMode::Container.with_acls(open))?;
        multi.add_create(&format!("{path}/first"), &[], &zk::CreateMode::Ephemeral.with_acls(open))?;
        multi.commit().await?;
        path += "/second";
    }
    let _fired = client.check_and_watch_stat(&path).await?;
    if has(Part::Ephemerals) {
        client
            .create(
                &path,
                &vec![0; rng.usize(..500)],
                &zk::CreateMode::Ephemeral.with_acls(zk::Acls::new(&acl)),
            )
            .await?;
    }
    // The session ends with its remaining watches in place.
    let _children =
        if has(Part::ChildWatches) { Some(client.list_and_watch_children(ROOT).await?) } else { None };
    let _persistent = if has(Part::PersistentWatches) {
        Some(client.watch(&path, zk::AddWatchMode::PersistentRecursive).await?)
    } else {
        None
    };
    sleep(Duration::from_millis(rng.u64(..MAX_STAY_MS))).await;
    let mut state = client.state_watcher();
    drop(client);
    while !state.state().is_terminated() {
        state.changed().await;
    }
    Ok(())
}
