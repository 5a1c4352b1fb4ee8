//! Keeper's extensions to ZooKeeper's protocol. Some clients use them as ClickHouse does, and query the server's
//! features first on each connection (`docs/reference/protocol.md`, "ClickHouse Keeper's requests"). The mix is derived
//! from [`KeeperOp::ALL`].

use ostler_types::{SessionId, Stat, Zxid};
use ostler_wire::keeper::{
    self, AnyWrite, FEATURE_FLAGS, Feature, KeeperOp, Kinds, List, ListForm, Read, Write, Writes,
};
use ostler_wire::{CreateForm, Limits, Request, Response};

use super::any::RequestGenerator;
use super::{Purpose, RequestTag};
use crate::client::Client;
use crate::promises::CheckResult;
use crate::world::World;

/// State of a client that uses Keeper's extensions.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::client) struct Keeper {
    /// Set once the server has reported that Keeper's writes are enabled.
    may_write: bool,
}

impl RequestGenerator<'_, '_> {
    fn kinds(&mut self) -> Kinds {
        self.random.pick(&[Kinds::All, Kinds::Persistent, Kinds::Ephemeral])
    }

    fn limit(&mut self) -> u32 {
        self.random.pick(&[0, 1, 3, 100, u32::MAX])
    }

    fn list(&mut self, form: ListForm) -> Read<'static> {
        let is_long = form == ListForm::WithStatsAndData;
        let (with_stats, with_data) = (is_long && self.random.chance(70), is_long && self.random.chance(70));
        let kinds = if is_long || form == ListForm::Filtered { self.kinds() } else { Kinds::All };
        let (path, watch) = (self.path().into(), self.random.chance(30));
        Read::List(List { form, path, watch, kinds, with_stats, with_data })
    }

    /// Returns a random read that is allowed in a multiRead.
    fn keepers_read(&mut self) -> Read<'static> {
        let watch = self.random.chance(30);
        match self.random.below(7) {
            0 => Read::Exists { path: self.path().into(), watch },
            1 => Read::GetData { path: self.path().into(), watch },
            2 => self.list(ListForm::Names),
            3 => self.list(ListForm::WithStat),
            4 => self.list(ListForm::Filtered),
            5 => self.list(ListForm::WithStatsAndData),
            _ => Read::ListRecursive { path: self.path().into(), limit: self.limit() },
        }
    }

    /// Returns an expected Stat with some fields set, mostly to plausible values.
    fn expected(&mut self) -> Stat {
        let mut field = |values: &[i32]| if self.random.chance(80) { -1 } else { self.random.pick(values) };
        Stat {
            czxid: Zxid(-1),
            mzxid: Zxid(-1),
            ctime: -1,
            mtime: -1,
            version: field(&[0, 1]),
            cversion: field(&[0, 2]),
            aversion: field(&[0, 1]),
            ephemeral_owner: SessionId(field(&[0, 7]).into()),
            data_length: field(&[0, 5, 6]),
            num_children: field(&[0, 1]),
            pzxid: Zxid(-1),
        }
    }
}

impl<'d> RequestGenerator<'_, 'd> {
    /// Returns a random write for this operation, if it is a single write.
    fn keepers_write(&mut self, op: KeeperOp) -> Option<Write<'d>> {
        let (path, version) = (self.path().into(), self.version());
        Some(match op {
            KeeperOp::CheckNotExists => Write::CheckNotExists { path, version },
            KeeperOp::CreateIfNotExists => {
                let create = self.create(CreateForm::Create);
                Write::CreateIfNotExists(create)
            }
            KeeperOp::RemoveRecursive => Write::RemoveRecursive { path, limit: self.limit() },
            KeeperOp::CheckStat => Write::CheckStat { path, version, stat: self.expected() },
            KeeperOp::TryRemove => Write::TryRemove { path, version },
            KeeperOp::Multi
            | KeeperOp::MultiRead
            | KeeperOp::FilteredList
            | KeeperOp::FilteredListWithStatsAndData
            | KeeperOp::ListRecursive => return None,
        })
    }

    fn any_write(&mut self) -> AnyWrite<'d> {
        let op = self.random.pick(KeeperOp::ALL);
        match self.keepers_write(op) {
            Some(write) => AnyWrite::Keeper(write),
            None => AnyWrite::ZooKeeper(self.write()),
        }
    }
}

impl Client {
    /// Returns whether the client simulates a ClickHouse server. Those never use read-only mode.
    pub(in crate::client) fn is_clickhouse(&self) -> bool {
        self.keeper.is_some() && !self.may_read_only
    }

    /// Returns whether the client receives Keeper's error codes.
    pub(in crate::client) fn has_keepers_codes(&self) -> bool {
        self.keeper.is_some() && !self.doubts.is_asking
    }
}

impl World {
    /// Queries the server's features. Nothing else is sent until the response arrives.
    pub(in crate::client) fn query_features(&mut self, client: usize) {
        if let Some(keeper) = &mut self.clients[client].keeper {
            keeper.may_write = false;
            let get = Request::GetData { path: FEATURE_FLAGS.into(), watch: false };
            self.request(client, Purpose::Features, &get);
        }
    }

    pub(in crate::client) fn check_features(
        &mut self,
        client: usize,
        answer: &Result<Response, i32>,
    ) -> CheckResult {
        let Ok(Response::DataAndStat { data: Some(flags), .. }) = answer else {
            return Err(format!("client {client} failed to read the Keeper features: {answer:?}").into());
        };
        self.clients[client].keeper =
            Some(Keeper { may_write: keeper::has_feature(flags, Feature::TryRemove) });
        if self.clients[client].is_clickhouse() && !self.is_quiet {
            self.register_name(client);
        }
        Ok(())
    }

    /// Sends a random Keeper operation; all are equally likely.
    pub(super) fn ask_keeper(&mut self, client: usize) {
        let op = self.random.pick(KeeperOp::ALL);
        let may_write = self.clients[client].keeper.is_some_and(|keeper| keeper.may_write);
        if op.is_write() && !may_write {
            return;
        }
        let mark = self.next_mark(client).text();
        let mut generator = RequestGenerator { random: &mut self.random, data: mark.as_bytes() };
        let mut frame = Vec::new();
        match op {
            KeeperOp::CheckNotExists
            | KeeperOp::CreateIfNotExists
            | KeeperOp::RemoveRecursive
            | KeeperOp::CheckStat
            | KeeperOp::TryRemove => {
                let write = generator.keepers_write(op).expect("it is a single write");
                Writes::One(write).encode(&mut frame);
            }
            KeeperOp::Multi => {
                let count = generator.random.pick(&[1, 2, 3, 3, 5]);
                Writes::Multi((0..count).map(|_| generator.any_write()).collect()).encode(&mut frame);
            }
            KeeperOp::MultiRead => {
                let reads: Vec<Read<'_>> =
                    (0..generator.random.below(6)).map(|_| generator.keepers_read()).collect();
                keeper::encode_reads(&reads, &mut frame);
            }
            KeeperOp::FilteredList => generator.list(ListForm::Filtered).encode(&mut frame),
            KeeperOp::FilteredListWithStatsAndData => {
                generator.list(ListForm::WithStatsAndData).encode(&mut frame);
            }
            KeeperOp::ListRecursive => {
                let (path, limit) = (generator.path().into(), generator.limit());
                Read::ListRecursive { path, limit }.encode(&mut frame);
            }
        }
        let what = if op.is_write() { purpose(op, &frame) } else { Purpose::KeepersReads(op) };
        self.request_frame(client, what, op.nearest(), frame);
    }
}

/// Classifies a Keeper request, like `Purpose::of`.
fn purpose(op: KeeperOp, frame: &[u8]) -> Purpose {
    let body = &frame[crate::client::BODY_AT..];
    match Writes::decode(op, body, Limits { max_field_bytes: usize::MAX }) {
        Ok(_) => Purpose::Write(RequestTag::of(op.code(), body)),
        Err(_) => Purpose::Refused(ostler_types::ErrorCode::MarshallingError),
    }
}
