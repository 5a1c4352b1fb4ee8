//! The znodes that a request reads, and the client's permissions on them.

use std::collections::BTreeMap;

use ostler_tree::{State, View, ZnodeKey};
use ostler_types::{AuthId, ErrorCode, Perms};
use ostler_wire::keeper::{Read, Reads, ReplyForm};

use super::outline::Outline;
use crate::frontend::FrontendSettings;
use crate::frontend::keeper::znodes;
use crate::frontend::records::is_record;
use ostler_watches::Modes;

/// The inputs of a reply. Results may depend on `state` only through `view`, because a reply is measured before it is sent.
pub(super) struct Source<'s, 'b> {
    pub(super) view: View<'s>,
    pub(super) reads: Reads<'b>,
    form: ReplyForm,
    state: &'s State,
    settings: &'s FrontendSettings,
    /// The identities of the client at the time of its read.
    auth: &'s [AuthId],
}

/// The znode that a read names.
pub(super) enum Target {
    Tree(ZnodeKey),
    /// One of the znodes that announce Keeper's features, with its data.
    Announcement(Vec<u8>),
}

impl<'s, 'b> Source<'s, 'b> {
    pub(super) fn new(
        view: View<'s>,
        state: &'s State,
        settings: &'s FrontendSettings,
        auth: &'s [AuthId],
        outline: &Outline,
        body: &'b [u8],
    ) -> Self {
        let reads = Reads { code: outline.code, body, limits: settings.limits };
        Source { view, reads, form: outline.form, state, settings, auth }
    }

    /// Looks up the znode and checks the READ permission.
    pub(super) fn target(&self, read: &Read<'_>) -> Result<Target, ErrorCode> {
        let path = read.path();
        if matches!(read, Read::Exists { .. }) && path.contains('\0') {
            return Err(ErrorCode::BadArguments);
        }
        if self.form == ReplyForm::ZooKeeper && is_record(path) {
            let is_admin = self.settings.auth.is_admin(self.auth);
            return Err(if is_admin { ErrorCode::Unimplemented } else { ErrorCode::NoAuth });
        }
        match self.view.lookup(path) {
            Some(znode) if self.may_read(znode) => Ok(Target::Tree(znode)),
            Some(_) => Err(ErrorCode::NoAuth),
            None if self.form == ReplyForm::Keeper
                && matches!(read, Read::Exists { .. } | Read::GetData { .. }) =>
            {
                let data = znodes::data_at(path, &self.view, self.settings, self.state);
                data.map(Target::Announcement).ok_or(ErrorCode::NoNode)
            }
            None => Err(ErrorCode::NoNode),
        }
    }

    pub(super) fn may_read(&self, znode: ZnodeKey) -> bool {
        self.view.allows(znode, Perms::READ, self.auth)
    }

    /// The watches that the reads at these offsets set. A read that fails sets none, except for exists of a missing znode.
    pub(super) fn watches(&self, offsets: &[usize]) -> Vec<(Read<'b>, Modes)> {
        // The children of each znode are checked once, however often the request names it.
        let mut checked = BTreeMap::new();
        let mut may_read_children = |parent| {
            let first = self.view.first_child(parent);
            let mut children = std::iter::successors(first, |&child| self.view.next_sibling(child));
            *checked.entry(parent).or_insert_with(|| children.all(|child| self.may_read(child)))
        };
        let reads = offsets.iter().filter_map(|&offset| self.reads.at(offset).ok().flatten());
        let watches = reads.filter_map(|(read, _)| {
            let modes = match (&read, self.target(&read)) {
                (Read::Exists { path, .. }, Ok(_) | Err(ErrorCode::NoNode)) if !is_record(path) => {
                    Modes::DATA
                }
                (Read::GetData { .. }, Ok(_)) => Modes::DATA,
                (Read::List(list), Ok(Target::Tree(parent)))
                    if !list.tells_of_children() || may_read_children(parent) =>
                {
                    Modes::CHILD
                }
                _ => return None,
            };
            Some((read, modes))
        });
        watches.collect()
    }
}
