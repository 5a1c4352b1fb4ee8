//! Tasks that use one-shot watches and a persistent watch.

use std::time::Duration;

use ostler_client::{AddWatchMode, Client, Error, OneshotWatch, Watched};
use ostler_types::ErrorCode;
use ostler_wire::Request;

use super::{NAMES, PAUSE, REGISTERS, full, is_over, is_wanted};
use crate::Random;
use crate::program::desk::{Desk, Note, Wait};

/// Timeout for an event, in milliseconds. It does not apply while the program is paused.
const PATIENCE_MS: u64 = 15_000;

/// Sets one-shot watches in a loop, and waits for each.
pub(super) async fn watch_once(client: Client, desk: Desk) {
    let mut random = desk.random();
    while is_wanted(&client, &desk).await {
        let set = {
            let _busy = desk.busy();
            set_one(&client, &mut random, desk.shown()).await
        };
        let Ok((wait, path, since, mut watch)) = set else {
            tokio::time::sleep(PAUSE).await;
            continue;
        };
        let id = desk.next_watch();
        desk.note(Note::Watches { id, wait, path: full(&path), since });
        let patience = Duration::from_millis(random.between(1, PATIENCE_MS));
        let fired = tokio::select! {
            biased;
            fired = &mut watch => Some(fired),
            // Watches that remain at the end are checked then.
            () = until_loud(&desk, patience) => None,
        };
        desk.note(match fired {
            Some(Ok(event)) => Note::Event { id, event },
            Some(Err(end)) => Note::WatchEnded { id, end },
            None => Note::Unwatched { id },
        });
    }
}

/// Waits for `at_least`, and further while new requests are paused.
async fn until_loud(desk: &Desk, at_least: Duration) {
    tokio::time::sleep(at_least).await;
    while desk.is_quiet() {
        tokio::time::sleep(PAUSE).await;
    }
}

/// Sets a watch and reports it. `seen` is the highest zxid that the client has seen.
async fn set_one(
    client: &Client,
    random: &mut Random,
    seen: i64,
) -> Result<(Wait, String, i64, OneshotWatch), Error> {
    let name = format!("{NAMES}/{}", random.below(4));
    let path = if random.chance(50) { name } else { random.pick(&REGISTERS).to_owned() };
    if random.chance(30) {
        let (_, stat, watch) = client.get_children_and_watch(NAMES).await?;
        return Ok((Wait::Children, NAMES.to_owned(), stat.pzxid.0, watch));
    }
    if random.chance(50) {
        match client.get_data_and_watch(&path).await {
            Ok((_, stat, watch)) => return Ok((Wait::Data, path, stat.mzxid.0, watch)),
            Err(Error::Server { code: ErrorCode::NoNode, .. }) => {}
            Err(error) => return Err(error),
        }
    }
    match client.exists_and_watch(&path).await? {
        (Some(stat), watch) => Ok((Wait::Data, path, stat.mzxid.0, watch)),
        (None, watch) => Ok((Wait::Creation, path, seen, watch)),
    }
}

/// Watches a subtree with a persistent watch.
pub(super) async fn watch_all(client: Client, desk: Desk) {
    let mut random = desk.random();
    while is_wanted(&client, &desk).await {
        let set = {
            let _busy = desk.busy();
            client.add_watch(NAMES, AddWatchMode::PersistentRecursive).await
        };
        let Ok(mut watcher) = set else {
            tokio::time::sleep(PAUSE).await;
            continue;
        };
        let id = desk.next_watch();
        desk.note(Note::Watches { id, wait: Wait::Below, path: full(NAMES), since: 0 });
        catch_up(&client, &desk, id).await;
        let give_up = until_loud(&desk, Duration::from_millis(random.between(1, 4 * PATIENCE_MS)));
        tokio::pin!(give_up);
        loop {
            let told = tokio::select! {
                biased;
                told = watcher.next() => told,
                () = &mut give_up => None,
            };
            match told {
                Some(Watched::Event(event)) => desk.note(Note::Event { id, event }),
                Some(Watched::Missed) => {
                    desk.note(Note::Missed { id });
                    catch_up(&client, &desk, id).await;
                }
                None => break,
            }
        }
        desk.note(match watcher.ended() {
            Some(end) => Note::WatchEnded { id, end: end.clone() },
            None => Note::Unwatched { id },
        });
    }
}

/// Rereads enough of the subtree to determine the zxid of the read.
async fn catch_up(client: &Client, desk: &Desk, id: u64) {
    let _busy = desk.busy();
    while !is_over(client) {
        let path = full(NAMES).into();
        if let Ok(reply) = client.call(&Request::Exists { path, watch: false }).await {
            return desk.note(Note::CaughtUp { id, zxid: reply.zxid.0 });
        }
        tokio::time::sleep(PAUSE).await;
    }
}
