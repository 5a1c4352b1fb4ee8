//! Tasks that use one-shot watches and a persistent watch.

use std::time::Duration;

use ostler_client::{AddWatchMode, Client, Error, OneshotWatch, Watched};
use ostler_types::ErrorCode;
use ostler_wire::Request;

use super::{NAMES, PAUSE, REGISTERS, full, is_over, is_wanted};
use crate::Random;
use crate::program::program_log::{Note, ProgramLog, Wait};

/// Timeout for an event, in milliseconds. It does not apply while the program is paused.
const TIMEOUT_MS: u64 = 15_000;

/// Sets one-shot watches in a loop, and waits for each.
pub(super) async fn watch_once(client: Client, program_log: ProgramLog) {
    let mut random = program_log.random();
    while is_wanted(&client, &program_log).await {
        let set = {
            let _busy = program_log.busy();
            set_one(&client, &mut random, program_log.shown()).await
        };
        let Ok((wait, path, since, mut watch)) = set else {
            tokio::time::sleep(PAUSE).await;
            continue;
        };
        let id = program_log.next_watch();
        program_log.note(Note::Watches { id, wait, path: full(&path), since });
        let timeout = Duration::from_millis(random.between(1, TIMEOUT_MS));
        let fired = tokio::select! {
            biased;
            fired = &mut watch => Some(fired),
            // Watches that remain at the end are checked then.
            () = wait_until_resumed(&program_log, timeout) => None,
        };
        program_log.note(match fired {
            Some(Ok(event)) => Note::Event { id, event },
            Some(Err(end)) => Note::WatchEnded { id, end },
            None => Note::Unwatched { id },
        });
    }
}

/// Waits for `at_least`, and further while new requests are paused.
async fn wait_until_resumed(program_log: &ProgramLog, at_least: Duration) {
    tokio::time::sleep(at_least).await;
    while program_log.is_quiet() {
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
pub(super) async fn watch_all(client: Client, program_log: ProgramLog) {
    let mut random = program_log.random();
    while is_wanted(&client, &program_log).await {
        let set = {
            let _busy = program_log.busy();
            client.add_resumable_watch(NAMES, AddWatchMode::PersistentRecursive).await
        };
        let Ok(mut watcher) = set else {
            tokio::time::sleep(PAUSE).await;
            continue;
        };
        let id = program_log.next_watch();
        program_log.note(Note::Watches { id, wait: Wait::Below, path: full(NAMES), since: 0 });
        catch_up(&client, &program_log, id).await;
        let discard_data =
            wait_until_resumed(&program_log, Duration::from_millis(random.between(1, 4 * TIMEOUT_MS)));
        tokio::pin!(discard_data);
        loop {
            let told = tokio::select! {
                biased;
                told = watcher.next() => told,
                () = &mut discard_data => None,
            };
            match told {
                Some(Watched::Event(event)) => program_log.note(Note::Event { id, event }),
                Some(Watched::Missed) => {
                    program_log.note(Note::Missed { id });
                    catch_up(&client, &program_log, id).await;
                }
                None => break,
            }
        }
        program_log.note(match watcher.ended() {
            Some(end) => Note::WatchEnded { id, end: end.clone() },
            None => Note::Unwatched { id },
        });
    }
}

/// Rereads enough of the subtree to determine the zxid of the read.
async fn catch_up(client: &Client, program_log: &ProgramLog, id: u64) {
    let _busy = program_log.busy();
    while !is_over(client) {
        let path = full(NAMES).into();
        if let Ok(reply) = client.call(&Request::Exists { path, watch: false }).await {
            return program_log.note(Note::CaughtUp { id, zxid: reply.zxid.0 });
        }
        tokio::time::sleep(PAUSE).await;
    }
}
