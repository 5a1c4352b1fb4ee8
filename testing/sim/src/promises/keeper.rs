//! All reads in one request of ClickHouse Keeper's protocol show the same state (`docs/reference/protocol.md`,
//! "ClickHouse Keeper's requests").

use std::collections::BTreeSet;

use ostler_types::{SessionId, Stat, Zxid};
use ostler_wire::Limits;
use ostler_wire::jute::{DecodeError, Reader};
use ostler_wire::keeper::{Kinds, List, ListForm, Read};

use super::model::{Model, NO_AUTH, READ, Znode};
use super::view::{self, View};
use super::watches::Kind;
use super::{CheckResult, violation};

const BAD_ARGUMENTS: i32 = -8;
const NO_NODE: i32 = -101;

/// The result of a read.
#[derive(Clone, Debug, PartialEq, Eq)]
enum ReadResult {
    Error(i32),
    Stat(Stat),
    Data(Option<Vec<u8>>, Stat),
    /// Sorted, with the parent's Stat if the response contains it.
    Children(Vec<Child>, Option<Stat>),
    /// Shallowest first.
    Paths(Vec<String>),
}

/// A child's name, with its Stat and data if requested.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Child {
    name: String,
    stat: Option<Stat>,
    data: Option<Option<Vec<u8>>>,
}

fn stat(reader: &mut Reader<'_>) -> Result<Stat, DecodeError> {
    Ok(Stat {
        czxid: Zxid(reader.long()?),
        mzxid: Zxid(reader.long()?),
        ctime: reader.long()?,
        mtime: reader.long()?,
        version: reader.int()?,
        cversion: reader.int()?,
        aversion: reader.int()?,
        ephemeral_owner: SessionId(reader.long()?),
        data_length: reader.int()?,
        num_children: reader.int()?,
        pzxid: Zxid(reader.long()?),
    })
}

fn data(reader: &mut Reader<'_>) -> Result<Option<Vec<u8>>, DecodeError> {
    Ok(reader.buffer()?.map(<[u8]>::to_vec))
}

fn strings(reader: &mut Reader<'_>) -> Result<Vec<String>, DecodeError> {
    reader.vector(|reader| reader.string().map(Into::into))
}

/// The result of a read that has succeeded.
fn result(read: &Read<'_>, reader: &mut Reader<'_>) -> Result<ReadResult, DecodeError> {
    Ok(match read {
        Read::Exists { .. } => ReadResult::Stat(stat(reader)?),
        Read::GetData { .. } => ReadResult::Data(data(reader)?, stat(reader)?),
        Read::ListRecursive { .. } => ReadResult::Paths(strings(reader)?),
        Read::List(List { form, .. }) => {
            let names = strings(reader)?;
            let parent = if *form == ListForm::Names { None } else { Some(stat(reader)?) };
            let (mut stats, mut all_data) = (Vec::new(), Vec::new());
            if *form == ListForm::WithStatsAndData {
                (stats, all_data) = (reader.vector(stat)?, reader.vector(data)?);
            }
            let (mut stats, mut all_data) = (stats.into_iter(), all_data.into_iter());
            let child = |name| Child { name, stat: stats.next(), data: all_data.next() };
            let mut children: Vec<Child> = names.into_iter().map(child).collect();
            children.sort_by(|one, other| one.name.cmp(&other.name));
            ReadResult::Children(children, parent)
        }
    })
}

/// The results of a multiRead.
fn results(reads: &[Read<'_>], body: &[u8]) -> Result<Vec<ReadResult>, DecodeError> {
    let mut reader = Reader::new(body, Limits { max_field_bytes: usize::MAX });
    let mut shown = Vec::new();
    for read in reads {
        let (code, _is_end, error) = (reader.int()?, reader.boolean()?, reader.int()?);
        if code != read.code() {
            return Err(DecodeError::OperationNotAllowed(code));
        }
        shown.push(if error == 0 { result(read, &mut reader)? } else { ReadResult::Error(error) });
    }
    Ok(shown)
}

/// Returns the expected result of a read at `zxid`. A recursive list has all paths, regardless of the limit.
fn due(read: &Read<'_>, zxid: i64, by: view::Reader<'_>, model: &Model) -> Result<ReadResult, i32> {
    let may_read = |znode: &Znode| model.rules.skips_acl || znode.may_read(READ, by.who);
    let znode = match model.znodes.at(read.path(), zxid) {
        _ if matches!(read, Read::Exists { .. }) && read.path().contains('\0') => return Err(BAD_ARGUMENTS),
        None => return Err(NO_NODE),
        Some(znode) if !may_read(znode) => return Err(NO_AUTH),
        Some(znode) => znode,
    };
    let bytes = |znode: &Znode| znode.data.as_ref().map(|data| data.to_vec());
    let below = model.znodes.below_at(read.path(), zxid);
    Ok(match read {
        Read::Exists { .. } => ReadResult::Stat(znode.stat),
        Read::GetData { .. } => ReadResult::Data(bytes(znode), znode.stat),
        Read::List(list) => {
            let from = if read.path() == "/" { 1 } else { read.path().len() + 1 };
            let children: Vec<_> = below.filter(|(path, _)| !path[from..].contains('/')).collect();
            if list.tells_of_children() && !children.iter().all(|(_, child)| may_read(child)) {
                return Err(NO_AUTH);
            }
            let is_wanted = |child: &Znode| match list.kinds {
                Kinds::All => true,
                Kinds::Persistent => child.stat.ephemeral_owner == SessionId::NONE,
                Kinds::Ephemeral => child.stat.ephemeral_owner != SessionId::NONE,
            };
            let wanted = children.into_iter().filter(|(_, child)| is_wanted(child));
            let shown = wanted.map(|(path, child)| Child {
                name: path[from..].to_owned(),
                stat: list.with_stats.then_some(child.stat),
                data: list.with_data.then(|| bytes(child)),
            });
            ReadResult::Children(shown.collect(), (list.form != ListForm::Names).then_some(znode.stat))
        }
        Read::ListRecursive { path: top, .. } => {
            // Descendants of an unreadable znode are hidden too.
            let mut shown = BTreeSet::new();
            for (path, _) in below.filter(|(_, znode)| may_read(znode)) {
                let parent = path.rfind('/').map_or("", |slash| &path[..slash]);
                if parent == top.trim_end_matches('/') || shown.contains(parent) {
                    shown.insert(path);
                }
            }
            let mut paths: Vec<String> = shown.into_iter().map(str::to_owned).collect();
            paths.sort_by_key(|path| depth(path));
            ReadResult::Paths(paths)
        }
    })
}

fn depth(path: &str) -> usize {
    path.matches('/').count()
}

/// Returns whether `shown` is a prefix of `all`, ignoring the order of znodes at equal depth.
fn is_beginning(shown: &[String], all: &[String], limit: u32) -> bool {
    let due = all.len().min(limit as usize);
    let different: BTreeSet<&String> = shown.iter().collect();
    shown.len() == due
        && different.len() == due
        && shown.iter().zip(all).all(|(path, other)| depth(path) == depth(other))
        && shown.iter().all(|path| all.contains(path))
}

/// The watch that a read has set, if any.
fn watch(read: &Read<'_>, shown: &ReadResult) -> Option<Kind> {
    match (read, shown) {
        (Read::Exists { watch: true, .. }, ReadResult::Error(NO_NODE)) => Some(Kind::Exist),
        (_, ReadResult::Error(_)) => None,
        (Read::Exists { watch: true, .. } | Read::GetData { watch: true, .. }, _) => Some(Kind::Data),
        (Read::List(List { watch: true, .. }), _) => Some(Kind::Child),
        _ => None,
    }
}

impl View {
    /// Checks the response to a request's reads. Returns the watches that they have set.
    pub(crate) fn read_as_keeper(
        &mut self,
        by: view::Reader<'_>,
        (reads, is_multi): (&[Read<'_>], bool),
        zxid: i64,
        answer: Result<&[u8], i32>,
        model: &Model,
    ) -> Result<Vec<(Kind, String)>, super::Violation> {
        let client = by.client;
        let shown = match answer {
            Err(error) if is_multi => {
                return violation!(View, "client {client} requests {reads:?} and receives {error}");
            }
            Err(error) => Ok(vec![ReadResult::Error(error)]),
            Ok(body) if is_multi => results(reads, body),
            Ok(body) => {
                let mut reader = Reader::new(body, Limits { max_field_bytes: usize::MAX });
                reads.iter().map(|read| result(read, &mut reader)).collect()
            }
        };
        let shown =
            shown.map_err(|error| format!("client {client} cannot read an answer to {reads:?}: {error}"))?;
        let mut watches = Vec::new();
        for (read, shown) in reads.iter().zip(&shown) {
            self.check(by, read, shown, zxid, model)?;
            watches.extend(watch(read, shown).map(|kind| (kind, read.path().to_owned())));
        }
        Ok(watches)
    }

    fn check(
        &mut self,
        by: view::Reader<'_>,
        read: &Read<'_>,
        shown: &ReadResult,
        zxid: i64,
        model: &Model,
    ) -> CheckResult {
        self.checks += 1;
        let due = due(read, zxid, by, model).unwrap_or_else(ReadResult::Error);
        let is_true = match (read, shown, &due) {
            (Read::ListRecursive { limit, .. }, ReadResult::Paths(shown), ReadResult::Paths(all)) => {
                is_beginning(shown, all, *limit)
            }
            (_, shown, due) => shown == due,
        };
        if is_true {
            return Ok(());
        }
        violation!(
            View,
            "client {} requests {read:?} and receives, at {zxid:#x}, {shown:?} but the model has {due:?}",
            by.client
        )
    }
}
