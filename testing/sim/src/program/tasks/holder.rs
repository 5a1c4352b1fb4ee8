//! A task that acquires the lock and writes only while it holds it.

use std::time::Duration;

use ostler_client::{Client, ErrorCode, Version, WriteResult};
use ostler_recipes::{Error, Fence, Lock, Lost};

use super::{FENCED, PAUSE, is_wanted};
use crate::program::program_log::{Answer, Note, ProgramLog, ProgramRequest};

/// The lock's znode.
const LOCK: &str = "/lock";
/// Longest pause between two writes, in milliseconds.
const PAUSE_MS: u64 = 800;

/// Acquires and releases the lock in a loop.
pub(super) async fn hold(client: Client, program_log: ProgramLog) {
    let mut random = program_log.random();
    while is_wanted(&client, &program_log).await {
        let busy = program_log.busy();
        let Ok(held) = Lock::new(&client, LOCK).acquire().await else {
            tokio::time::sleep(PAUSE).await;
            continue;
        };
        program_log.note(Note::Holds { token: held.token() });
        let fence = held.fence();
        let writes = random.between(1, 6);
        let work = async {
            for _ in 0..writes {
                tokio::time::sleep(Duration::from_millis(random.below(PAUSE_MS))).await;
                write(&fence, &program_log).await;
            }
        };
        // The client's status reports how the lock was lost.
        let _ = held.while_held(work).await;
        program_log.note(Note::LetsGo);
        // If the release fails, the lock's znode stays until the session ends.
        let _ = held.release().await;
        // Simulates a late write by code that is unaware of the loss. The fence must reject it.
        tokio::time::sleep(Duration::from_millis(random.below(PAUSE_MS))).await;
        write(&fence, &program_log).await;
        drop(busy);
        tokio::time::sleep(Duration::from_millis(random.below(PAUSE_MS))).await;
    }
}

/// Extracts the fencing token from the data of the fenced znode, if it was written.
pub(crate) fn token(data: &[u8]) -> Option<i64> {
    std::str::from_utf8(data).ok()?.split_once(' ')?.1.parse().ok()
}

/// Writes through the fence. The data contains the fencing token.
async fn write(fence: &Fence, program_log: &ProgramLog) {
    let (mark, losses) = (program_log.next_mark(), program_log.losses());
    let data = format!("{} {}", mark.text(), fence.token());
    let written = fence.multi().set_data(FENCED, data.as_bytes(), Version::Any).commit().await;
    let answer = match written {
        Ok(results) => match results.first() {
            Some(WriteResult::Set(stat)) => Ok(Answer::Wrote(stat.mzxid.0)),
            other => unreachable!("a setData gives {other:?}"),
        },
        Err(Error::Client(error)) => Err(error),
        Err(Error::Lost(Lost::SessionEnded(end))) => Err(ostler_client::Error::SessionEnded(end)),
        Err(_) => Err(ErrorCode::NoNode.into()),
    };
    let losses = program_log.losses() - losses;
    program_log.note(Note::Answered {
        asked: ProgramRequest::FencedWrite(mark),
        answer,
        overtakes: false,
        losses,
    });
}
