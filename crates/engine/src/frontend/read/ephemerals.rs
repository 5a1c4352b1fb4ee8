//! Encodes the reply to getEphemerals in steps: finds the session's ephemerals, sorts them by path, and writes the paths.

use ostler_tree::{MergeSort, ScanCursor, View, ZnodeKey};
use ostler_types::SessionId;

use super::cursor::{PATH_BYTES_PER_VISIT, Part};

/// Comparisons of paths that take about as long as the visit of a znode. Most are between siblings that were just compared.
const COMPARISONS_PER_VISIT: usize = 2;

/// A position in the reply. It holds four to eight bytes for each ephemeral, and no paths.
#[derive(Clone)]
pub(super) struct EphemeralList {
    session: SessionId,
    prefix: Prefix,
    stage: Stage,
}

/// The start of the paths that are wanted.
#[derive(Clone)]
struct Prefix {
    text: Box<str>,
    /// The parent of the last znode, and the position in `text` at which the names of its children start. That is `None` if the
    /// parent's own path differs.
    last: Option<(Option<ZnodeKey>, Option<usize>)>,
}

impl Prefix {
    fn matches(&mut self, znode: ZnodeKey, view: &View<'_>, part: &mut Part<'_>) -> bool {
        if self.text.is_empty() {
            return true;
        }
        let parent = view.parent(znode);
        let (_, names_at) =
            *self.last.insert(self.last.filter(|last| last.0 == parent).unwrap_or_else(|| {
                let directory = parent.map_or_else(String::new, |parent| path_of(parent, view, part)) + "/";
                let shared = directory.len().min(self.text.len());
                (parent, (directory.as_bytes()[..shared] == self.text.as_bytes()[..shared]).then_some(shared))
            }));
        names_at.is_some_and(|at| view.name_bytes(znode).starts_with(&self.text.as_bytes()[at..]))
    }
}

#[derive(Clone)]
enum Stage {
    Finding { cursor: ScanCursor, found: Vec<ZnodeKey> },
    Sorting(MergeSort<ZnodeKey>),
    Writing(std::vec::IntoIter<ZnodeKey>),
}

impl EphemeralList {
    pub(super) fn new(session: SessionId, prefix: &str) -> EphemeralList {
        // Java's `trim`: control characters too, but none beyond ASCII.
        let is_all = matches!(prefix.trim_matches(|c| c <= ' '), "" | "/");
        let stage = Stage::Finding { cursor: ScanCursor::default(), found: Vec::new() };
        let prefix = Prefix { text: if is_all { "" } else { prefix }.into(), last: None };
        EphemeralList { session, prefix, stage }
    }

    /// Fills a part, and adds the ephemerals that it examines to `counted`. Returns whether the reply is complete.
    pub(super) fn advance(&mut self, view: &View<'_>, part: &mut Part<'_>, counted: &mut usize) -> bool {
        while part.spend(1) {
            match &mut self.stage {
                Stage::Finding { cursor, found } => match view.scan_ephemerals(self.session, cursor) {
                    Some(Some(znode)) => {
                        *counted += 1;
                        if self.prefix.matches(znode, view, part) {
                            found.push(znode);
                        }
                    }
                    Some(None) => {}
                    None => self.stage = Stage::Sorting(MergeSort::new(std::mem::take(found))),
                },
                Stage::Sorting(sort) => {
                    let mut work = 0;
                    let has_more =
                        sort.sort_some(COMPARISONS_PER_VISIT, &mut work, |a, b| view.compare_paths(a, b));
                    part.spend(work.saturating_sub(COMPARISONS_PER_VISIT) / COMPARISONS_PER_VISIT);
                    if !has_more {
                        let sorted = sort.take_items();
                        part.writer.length(Some(sorted.len()));
                        self.stage = Stage::Writing(sorted.into_iter());
                    }
                }
                Stage::Writing(rest) => {
                    if let Some(znode) = rest.next() {
                        let path = path_of(znode, view, part);
                        part.writer.length(Some(path.len()));
                        part.writer.bytes(path.as_bytes());
                    }
                }
            }
            if matches!(&self.stage, Stage::Writing(rest) if rest.len() == 0) {
                return true;
            }
        }
        false
    }
}

/// Builds a path, and charges its length to the part.
fn path_of(znode: ZnodeKey, view: &View<'_>, part: &mut Part<'_>) -> String {
    let path = view.path(znode);
    part.spend(path.len() / PATH_BYTES_PER_VISIT);
    path
}
