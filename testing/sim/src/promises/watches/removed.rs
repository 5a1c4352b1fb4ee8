//! checkWatches and removeWatches report correctly whether a watch exists, except for one-shot watches on a znode that the client
//! may not read. A removed watch has no more events.

use ostler_types::WatcherKind;

use super::{Kind, Table, Watches};
use crate::promises::model::Model;
use crate::promises::{CheckResult, violation};

const NO_WATCHER: i32 = -121;

/// Returns whether a request for watches of kind `asked` covers this kind.
fn covers(asked: WatcherKind, kind: Kind) -> bool {
    match asked {
        WatcherKind::Children => kind == Kind::Child,
        WatcherKind::Data => matches!(kind, Kind::Data | Kind::Exist),
        WatcherKind::Any => true,
        WatcherKind::Persistent => kind == Kind::Persistent,
        WatcherKind::PersistentRecursive => kind == Kind::Recursive,
    }
}

impl Table {
    /// The kinds of the watches on a path.
    fn kinds(&self, path: &str) -> Vec<Kind> {
        let others = [
            (Kind::Child, self.child.contains(path)),
            (Kind::Persistent, self.persistent.contains(path)),
            (Kind::Recursive, self.recursive.contains(path)),
        ];
        let others = others.into_iter().filter_map(|(kind, is_there)| is_there.then_some(kind));
        self.data.get(path).copied().into_iter().chain(others).collect()
    }

    fn remove(&mut self, path: &str, asked: WatcherKind) {
        if covers(asked, Kind::Data) {
            self.data.remove(path);
        }
        for (kind, paths) in [
            (Kind::Child, &mut self.child),
            (Kind::Persistent, &mut self.persistent),
            (Kind::Recursive, &mut self.recursive),
        ] {
            if covers(asked, kind) {
                paths.remove(path);
            }
        }
        self.used_up.retain(|(kind, of)| of != path || !covers(asked, *kind));
    }
}

impl Watches {
    /// Checks the response to a checkWatches or removeWatches.
    pub(crate) fn asked(
        &mut self,
        client: usize,
        table: &mut Table,
        (path, asked, is_removal): (&str, WatcherKind, bool),
        (zxid, answer): (i64, Result<(), i32>),
        model: &Model,
    ) -> CheckResult {
        self.checks += 1;
        let kinds = table.kinds(path);
        let is_unreadable = table.is_unreadable(path, zxid, model);
        let is_found = |kind| {
            covers(asked, kind) && (!is_unreadable || matches!(kind, Kind::Persistent | Kind::Recursive))
        };
        let due = if kinds.iter().copied().any(is_found) { Ok(()) } else { Err(NO_WATCHER) };
        let may_be_revived =
            table.is_proxied && table.used_up.iter().any(|(kind, of)| of == path && is_found(*kind));
        if answer != due && !(may_be_revived && answer.is_ok()) {
            return violation!(
                Watches,
                "client {client} asks for watches of kind {asked:?} on {path} and receives {answer:?}, where it has {kinds:?}"
            );
        }
        if is_removal && answer.is_ok() {
            table.remove(path, asked);
        }
        Ok(())
    }
}
