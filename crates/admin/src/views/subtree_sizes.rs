//! Finds the largest subtrees by znode count and data size.

use ostler_platform::clock;
use ostler_tree::{SubtreeSize, SubtreeSizes};
use serde::Serialize;

use crate::demand::TEXT_COPIES;
use crate::handle::ServerHandle;
use crate::state_reader::QueryError;

const MAX_SUBTREES: usize = 500;
/// Allowance for the old versions that writes keep for the pin during one step of the scan.
const STEP_BYTES: u64 = 64 << 10;

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Sizes {
    at_ms: i64,
    subtrees: Vec<Subtree>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Subtree {
    path: String,
    znodes: u64,
    bytes: u64,
}

impl Sizes {
    pub(crate) fn measure(server: &ServerHandle) -> Result<Sizes, QueryError> {
        let (permit, tree) = (server.permit(), server.state.pin()?);
        let mut sizes = tree.read(|view| SubtreeSizes::new(view, MAX_SUBTREES))?;
        while tree.read(|view| sizes.step(view))? {
            permit.take(STEP_BYTES)?;
        }
        let subtree = |(znode, SubtreeSize { znodes, bytes })| {
            let path = Some(tree.read(|view| view.path(znode))?)
                .filter(|path| !path.is_empty())
                .unwrap_or_else(|| "/".to_owned());
            permit.take(TEXT_COPIES * path.len() as u64)?;
            Ok(Subtree { path, znodes, bytes })
        };
        Ok(Sizes {
            at_ms: clock::wall_ms(),
            subtrees: sizes.finish().map(subtree).collect::<Result<_, QueryError>>()?,
        })
    }

    pub(crate) fn first(&self, limit: usize) -> Sizes {
        Sizes { at_ms: self.at_ms, subtrees: self.subtrees.iter().take(limit).cloned().collect() }
    }
}
