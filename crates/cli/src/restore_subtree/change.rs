//! Submits the restore steps to the servers.

use ostler_client::connection::{Client, Error};
use ostler_types::{Acl, CreateMode, ErrorCode, Perms, Zxid};
use ostler_wire::multi::WriteOp;
use ostler_wire::put_back::{self, Act, MOST_BYTES, MOST_STEPS, PATH, PIECES, Step};
use ostler_wire::{AclEntry, Create, CreateForm};
use sha1::{Digest, Sha1};

use super::{RestoreError, Result};
use crate::random_text::random_text;

/// Size of one staged piece; below any server's `jute.maxbuffer`.
const PIECE_BYTES: usize = 256 << 10;

/// An ACL that grants nothing, so only the super user has access. An empty ACL is invalid.
fn deny_all_acl() -> [Acl; 1] {
    [Acl::new(Perms(0), "world", "anyone")]
}

/// Returns a short hash that identifies the steps and the znode versions they were computed against.
pub(super) fn id(steps: &[Step<'_>]) -> String {
    Sha1::digest(put_back::encode(steps)).iter().take(6).map(|byte| format!("{byte:02x}")).collect()
}

/// Splits the steps into transactions. There is only one unless they exceed the limits.
pub(super) fn parts<'s, 'a>(steps: &'s [Step<'a>]) -> Vec<&'s [Step<'a>]> {
    parts_of(steps, MOST_STEPS, MOST_BYTES)
}

fn parts_of<'s, 'a>(steps: &'s [Step<'a>], most_steps: usize, most_bytes: usize) -> Vec<&'s [Step<'a>]> {
    let (mut parts, mut begin, mut bytes) = (Vec::new(), 0, 0);
    for (at, step) in steps.iter().enumerate() {
        let more = put_back::encode(std::slice::from_ref(step)).len();
        if at > begin && (at - begin == most_steps || bytes + more > most_bytes) {
            parts.push(&steps[begin..at]);
            (begin, bytes) = (at, 0);
        }
        bytes += more;
    }
    parts.push(&steps[begin..]);
    parts
}

/// Applies the transactions and returns the zxid of the last. Returns `None`, with nothing changed, if the znodes were
/// modified after they were read.
pub(super) async fn apply(client: &Client, parts: &[&[Step<'_>]]) -> Result<Option<Zxid>> {
    let mut newest = None;
    for (done, part) in parts.iter().enumerate() {
        newest = apply_part(client, part).await?;
        if newest.is_none() && done > 0 {
            return Err(RestoreError::Partial { done, all: parts.len() });
        }
    }
    Ok(newest)
}

/// Creates the pieces in a new container, and returns the container and the common prefix of their paths.
///
/// Any client may create and delete children of `/zookeeper`, and the owner of the pieces' parent could replace steps that then run
/// as the super user. So the container has a random name, and is created together with the first piece: it cannot be deleted and
/// replaced while it has a child.
async fn stage(client: &Client, pieces: &[&[u8]]) -> Result<(String, String)> {
    let container = format!("{PIECES}-{}", random_text().map_err(RestoreError::Random)?);
    let (begin, acl) = (format!("{container}/"), deny_all_acl());
    let create = |form, path: String, data, mode: CreateMode| {
        let acl = Some(acl.iter().map(AclEntry::from).collect());
        WriteOp::Create(Create { form, path: path.into(), data, acl, flags: mode as i32 })
    };
    let mut writes = vec![create(CreateForm::Container, container.clone(), None, CreateMode::Container)];
    for (number, &piece) in pieces.iter().enumerate() {
        writes.push(create(
            CreateForm::Create,
            put_back::piece(&begin, number),
            Some(piece),
            CreateMode::Ephemeral,
        ));
        client.multi(std::mem::take(&mut writes)).await.map_err(RestoreError::Request)?;
    }
    Ok((container, begin))
}

/// The thresholds are those of semantics, "Counters".
fn sets_high_counter(step: &Step<'_>) -> bool {
    match step.act {
        Act::Create { version, aversion, .. } => version.min(aversion) < 0,
        Act::SetData { version, .. } | Act::SetAcl { aversion: version, .. } => version < 0,
        Act::Count { next } => !(0..2_000_000_000).contains(&next),
        Act::Delete { .. } => false,
    }
}

async fn apply_part(client: &Client, steps: &[Step<'_>]) -> Result<Option<Zxid>> {
    let bytes = put_back::encode(steps);
    let pieces: Vec<&[u8]> = bytes.chunks(PIECE_BYTES).collect();
    let (container, begin) = stage(client, &pieces).await?;
    let version = if steps.iter().any(sets_high_counter) { put_back::HIGH_COUNTERS } else { -1 };
    let done = match client.set_data(PATH, begin.as_bytes(), version).await {
        Ok(stat) => Some(stat.mzxid),
        Err(Error::Server(
            ErrorCode::BadVersion
            | ErrorCode::NodeExists
            | ErrorCode::NoNode
            | ErrorCode::NotEmpty
            | ErrorCode::NoChildrenForEphemerals,
        )) => None,
        Err(Error::Server(ErrorCode::QuotaExceeded)) => return Err(RestoreError::Quota),
        Err(Error::Server(ErrorCode::Unimplemented)) => return Err(RestoreError::NoTtl),
        Err(error @ Error::OutcomeUnknown(_)) => return Err(RestoreError::Unknown(error)),
        Err(error) => return Err(RestoreError::Request(error)),
    };
    for path in (0..pieces.len()).map(|number| put_back::piece(&begin, number)).chain([container]) {
        // Leftover pieces are deleted with the session, and the servers then delete the container.
        let _ = client.delete(&path, -1).await;
    }
    Ok(done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_divided_only_if_they_are_too_many() {
        let step = |path: &'static str| Step { path: path.into(), act: Act::Count { next: 1 } };
        let steps = [step("/a"), step("/b"), step("/c"), step("/d"), step("/e")];
        let lengths = |most_steps, most_bytes| {
            parts_of(&steps, most_steps, most_bytes).iter().map(|part| part.len()).collect::<Vec<_>>()
        };
        let bytes = put_back::encode(&steps[..1]).len();
        assert_eq!(lengths(5, 5 * bytes), [5]);
        assert_eq!(lengths(2, 5 * bytes), [2, 2, 1]);
        assert_eq!(lengths(5, 3 * bytes), [3, 2]);
        assert_eq!(lengths(5, 1), [1; 5], "one is always taken");
        assert_eq!(parts(&[]).len(), 1);
        assert_ne!(id(&steps), id(&steps[1..]));
    }
}
