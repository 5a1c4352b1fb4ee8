//! The znodes that a request reads, and the client's permissions on them.

use std::collections::BTreeMap;

use ostler_tree::{State, View, ZnodeKey};
use ostler_types::{AuthId, ErrorCode, Perms};
use ostler_wire::keeper::{List, ListForm, Read, Reads, ReplyForm};

use crate::frontend::FrontendSettings;
use crate::frontend::extensions::keeper::znodes;
use crate::frontend::extensions::records::is_record;
use crate::frontend::request::{ClientRequest, RequestContext};
use ostler_watches::Modes;

/// The inputs of a reply. Results may depend on `state` only through `view`, because a reply is measured before it is sent.
pub(in crate::frontend) struct Source<'s, 'b> {
    pub(super) view: View<'s>,
    pub(super) reads: Reads<'b>,
    pub(super) form: ReplyForm,
    pub(super) state: &'s State,
    pub(super) settings: &'s FrontendSettings,
    /// The identities of the client at the time of its read.
    pub(super) auth: &'s [AuthId],
}

/// The znode that a read names.
pub(super) enum Target {
    Tree(ZnodeKey),
    /// One of the znodes that announce Keeper's features, with its data.
    Announcement(Vec<u8>),
}

impl<'s, 'b> Source<'s, 'b> {
    #[inline]
    pub(in crate::frontend) fn new(
        cx: &RequestContext<'s>,
        settings: &'s FrontendSettings,
        auth: &'s [AuthId],
        request: &'b ClientRequest<'_>,
        form: ReplyForm,
    ) -> Self {
        Source { view: cx.view, reads: request.reads(settings.limits), form, state: cx.state, settings, auth }
    }

    /// Looks up the znode of a read and checks the READ permission.
    #[inline(always)]
    pub(super) fn target(&self, read: &Read<'_>) -> Result<Target, ErrorCode> {
        let path = read.path();
        if matches!(read, Read::Exists { .. }) && path.contains('\0') {
            return Err(ErrorCode::BadArguments);
        }
        if self.form == ReplyForm::ZooKeeper && is_record(path) {
            let is_admin = self.settings.auth.is_admin(self.auth);
            return Err(if is_admin { ErrorCode::Unimplemented } else { ErrorCode::NoAuth });
        }
        let shows_announcements = || match read {
            Read::Exists { .. } | Read::GetData { .. } => self.form != ReplyForm::ZooKeeper,
            Read::List(List { form: ListForm::Names | ListForm::WithStat, .. }) => {
                self.form == ReplyForm::Single
            }
            Read::List(_) | Read::ListRecursive { .. } => false,
        };
        match self.lookup(path, Perms::READ) {
            Err(ErrorCode::NoNode) if shows_announcements() => {
                self.announcement(path).map(Target::Announcement)
            }
            znode => znode.map(Target::Tree),
        }
    }

    /// Returns the znode at `path` if the client has one of the permissions `wanted` on it.
    #[inline]
    pub(super) fn lookup(&self, path: &str, wanted: Perms) -> Result<ZnodeKey, ErrorCode> {
        let znode = self.view.lookup(path).ok_or(ErrorCode::NoNode)?;
        if self.view.allows(znode, wanted, self.auth) { Ok(znode) } else { Err(ErrorCode::NoAuth) }
    }

    pub(super) fn announcement(&self, path: &str) -> Result<Vec<u8>, ErrorCode> {
        znodes::data_at(path, &self.view, self.settings, self.state).ok_or(ErrorCode::NoNode)
    }

    pub(super) fn may_read(&self, znode: ZnodeKey) -> bool {
        self.view.allows(znode, Perms::READ, self.auth)
    }

    /// The watches that the reads at these offsets set.
    pub(in crate::frontend) fn watches(&self, offsets: &[usize]) -> Vec<(Read<'b>, Modes)> {
        // The children of each znode are checked once, however often the request names it.
        let mut checked = BTreeMap::new();
        let mut may_read_children = |parent| {
            let first = self.view.first_child(parent);
            let mut children = std::iter::successors(first, |&child| self.view.next_sibling(child));
            *checked.entry(parent).or_insert_with(|| children.all(|child| self.may_read(child)))
        };
        let reads = offsets.iter().filter_map(|&offset| self.reads.at(offset).ok().flatten());
        let watches = reads.filter_map(|(read, _)| {
            let result = match (&read, self.target(&read)) {
                (Read::List(list), Ok(Target::Tree(parent)))
                    if list.tells_of_children() && !may_read_children(parent) =>
                {
                    Err(ErrorCode::NoAuth)
                }
                (_, target) => target.map(drop),
            };
            watch_modes(&read, result).map(|modes| (read, modes))
        });
        watches.collect()
    }
}

/// The watch that a read with this result sets if it asks for one. A missing znode is watched for its creation, unless it is virtual.
pub(in crate::frontend) fn watch_modes(read: &Read<'_>, result: Result<(), ErrorCode>) -> Option<Modes> {
    match (read, result) {
        (Read::Exists { path, .. }, Ok(()) | Err(ErrorCode::NoNode)) if !is_record(path) => Some(Modes::DATA),
        (Read::GetData { .. }, Ok(())) => Some(Modes::DATA),
        (Read::List(_), Ok(())) => Some(Modes::CHILD),
        _ => None,
    }
}
