//! The requests of clients.

use ostler_types::{AddWatchMode, ErrorCode, SessionId, Stat};
use ostler_wire::keeper::KeeperOp;
use ostler_wire::multi::{ReadOp, WriteOp};
use ostler_wire::{AclEntry, Create, CreateForm, Limits, OpCode, Request, Response};

use super::{Client, Link};
use crate::Micros;
use crate::promises::watches::Kind;
use crate::world::World;

mod any;
mod bursts;
mod clickhouse;
mod counters;
mod floods;
mod keeper;
mod members;
mod operator;
mod probes;
mod special;
mod tenants;

use any::ANYTHING;
pub(super) use counters::HIGH;
pub(super) use floods::Role;
pub(super) use keeper::Keeper;

/// Create flags.
pub(super) const EPHEMERAL: i32 = 1;
const SEQUENTIAL: i32 = 2;
/// Parent znodes of the workload.
const PARENTS: [&str; 5] = ["/seq", "/names", EPHEMERALS, GUARDED, EXPIRING];
pub(crate) const EPHEMERALS: &str = "/eph";
/// Parent of the znodes with restrictive ACLs.
pub(crate) const GUARDED: &str = "/guarded";
/// Parent of containers and TTL znodes.
const EXPIRING: &str = "/fleeting";
/// Two znodes with as much data as fits into a request.
const LARGE: [&str; 2] = ["/large", "/larger"];
/// Number of znodes that all clients write.
const REGISTERS: u64 = 4;
const REGISTER_PATHS: [&str; REGISTERS as usize] = ["/r0", "/r1", "/r2", "/r3"];
/// Two znodes that are only written together.
pub(super) const PAIR: [&str; 2] = ["/one", "/other"];
/// Percentage of requests that are drawn from the whole protocol.
const ANY_PERCENT: u64 = 12;
/// Percentage of requests that concern tenants, in runs that have them.
const TENANT_PERCENT: u64 = 10;
/// Number of znode names that are repeatedly created and deleted.
const NAMES: u64 = 6;
/// Index of the client that mostly reads.
const READER: usize = 3;
/// Maximum number of ephemerals that a client creates in one session.
const OWN: usize = 5;

/// Unique tag of a request, embedded in the data that it writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RequestTag {
    pub(crate) client: usize,
    pub(crate) connection: u32,
    /// Position of the request on its connection.
    pub(crate) number: u32,
}

impl RequestTag {
    /// Returns the prefix of the tagged data. Any further data follows after a space.
    pub(crate) fn text(self) -> String {
        format!("{}.{}.{}", self.client, self.connection, self.number)
    }

    fn parse(data: &[u8]) -> Option<RequestTag> {
        let marked = data.split(|&byte| byte == b' ').next()?;
        let mut numbers = std::str::from_utf8(marked).ok()?.split('.');
        Some(RequestTag {
            client: numbers.next()?.parse().ok()?,
            connection: numbers.next()?.parse().ok()?,
            number: numbers.next()?.parse().ok()?,
        })
    }

    /// Extracts the tag from an encoded write.
    pub(crate) fn of(op: i32, body: &[u8]) -> Option<RequestTag> {
        let limits = Limits { max_field_bytes: usize::MAX };
        match Request::decode(OpCode::from_code(op)?, body, limits).ok()? {
            Request::Create(Create { data, .. }) | Request::SetData { data, .. } => RequestTag::parse(data?),
            Request::Multi(ops) => ops.iter().find_map(|op| match op {
                WriteOp::Create(Create { data, .. }) | WriteOp::SetData { data, .. } => {
                    RequestTag::parse((*data)?)
                }
                WriteOp::Delete { .. } | WriteOp::Check { .. } => None,
            }),
            _ => None,
        }
    }
}

/// The purpose of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A write.
    Write(Option<RequestTag>),
    /// A request that every server must refuse, with this error.
    Refused(ErrorCode),
    /// A read, which may set a watch.
    Read { watch: Option<Kind> },
    /// Check or remove the client's watches on a path.
    Watches,
    /// Wait for all earlier writes.
    Sync,
    /// Change the membership.
    Reconfigure,
    /// Close the session.
    Close,
    /// Query the outcomes of writes in doubt.
    Doubts,
    /// Read the servers' records of sessions.
    Records,
    /// Kill another client's session.
    Kill(SessionId),
    /// Restore a subtree, if this server already knows that all servers support it.
    PutBack,
    /// Query the supported Keeper features.
    Features,
    /// Query the request size limit.
    Limit,
    /// A read of Keeper's protocol.
    KeepersReads(KeeperOp),
}

impl Purpose {
    /// Classifies an arbitrary request.
    fn of(request: &Request<'_>) -> Purpose {
        let read = |is_watching: bool, kind| Purpose::Read { watch: is_watching.then_some(kind) };
        match request {
            Request::Create(_)
            | Request::Delete { .. }
            | Request::SetData { .. }
            | Request::SetAcl { .. }
            | Request::Multi(_) => {
                let (op, body) = (request.op(), super::body_of(request));
                // A multi is more restricted than its operations are on their own.
                match Request::decode(op, &body, Limits { max_field_bytes: usize::MAX }) {
                    Ok(_) => Purpose::Write(RequestTag::of(op.code(), &body)),
                    Err(_) => Purpose::Refused(ErrorCode::MarshallingError),
                }
            }
            Request::Reconfig { .. } => Purpose::Reconfigure,
            Request::CloseSession => Purpose::Close,
            Request::Sync { .. } => Purpose::Sync,
            Request::Exists { watch, .. } | Request::GetData { watch, .. } => read(*watch, Kind::Data),
            Request::GetChildren { watch, .. } | Request::GetChildren2 { watch, .. } => {
                read(*watch, Kind::Child)
            }
            Request::AddWatch { mode: AddWatchMode::Persistent, .. } => read(true, Kind::Persistent),
            Request::AddWatch { mode: AddWatchMode::PersistentRecursive, .. } => read(true, Kind::Recursive),
            Request::CheckWatches { .. } | Request::RemoveWatches { .. } => Purpose::Watches,
            Request::GetAcl { .. }
            | Request::GetAllChildrenNumber { .. }
            | Request::GetEphemerals { .. }
            | Request::MultiRead(_)
            | Request::WhoAmI
            | Request::SetWatches(_)
            | Request::SetWatches2 { .. }
            | Request::Ping
            | Request::Auth { .. }
            | Request::Sasl { .. } => Purpose::Read { watch: None },
            Request::Check | Request::DeleteContainer | Request::CreateSession => {
                Purpose::Refused(ErrorCode::Unimplemented)
            }
        }
    }
}

/// The znodes that a client knows.
#[derive(Debug, Default)]
pub(crate) struct Workload {
    /// Number of shared znodes whose creation the client has requested.
    begun: usize,
    /// Existing sequential znodes that may be deleted.
    numbered: Vec<String>,
    /// The client's ephemerals.
    owned: Vec<String>,
    /// The register that was read last, and its version.
    version: Option<(String, i32)>,
    ephemerals: u64,
    /// Remaining steps of the race with the cleaner.
    race: u32,
}

impl Workload {
    /// Makes the client create the shared znodes again.
    pub(super) fn begin_again(&mut self) {
        self.begun = 0;
    }

    /// Records the response to one of the client's writes.
    pub(super) fn answered(&mut self, answer: &Result<Response, i32>, request: &Request<'_>) {
        if let (Ok(Response::Path { path }), Request::Create(create)) = (answer, request)
            && !path.starts_with(ANYTHING)
        {
            if create.flags & EPHEMERAL != 0 {
                self.owned.push(path.clone());
            } else if create.flags & SEQUENTIAL != 0 {
                self.numbered.push(path.clone());
            }
        }
    }

    pub(super) fn read(&mut self, request: &Request<'_>, answer: &Result<Response, i32>) {
        if let (Request::GetData { path, .. }, Ok(Response::DataAndStat { stat: Stat { version, .. }, .. })) =
            (request, answer)
            && !path.starts_with(ANYTHING)
        {
            self.version = Some((path.to_string(), *version));
        }
    }
}

/// Returns whether the request creates a sequential znode under a permanent parent.
pub(super) fn is_sequential(request: &Request<'_>) -> bool {
    matches!(request, Request::Create(create)
        if [SEQUENTIAL, EPHEMERAL | SEQUENTIAL].contains(&create.flags) && !create.path.starts_with(ANYTHING))
}

pub(super) fn create<'a>(path: &'a str, data: &'a [u8], flags: i32) -> Create<'a> {
    let acl = Some(vec![AclEntry {
        perms: ostler_types::Perms::ALL,
        scheme: Some("world".into()),
        id: Some("anyone".into()),
    }]);
    Create { form: CreateForm::Create, path: path.into(), data: Some(data), acl, flags }
}

impl World {
    /// Sends requests until the client's pipeline is full.
    pub(super) fn work(&mut self, client: usize) {
        while !self.is_quiet
            && self.clients[client].next_request <= self.now
            && !self.clients[client].awaits_answer()
            && matches!(self.clients[client].link, Link::Up { .. })
        {
            let is_read_only = self.clients[client].is_read_only;
            let pause: Micros = if is_read_only {
                self.only_read(client);
                self.random.between(0, 200_000)
            } else if self.begin(client) {
                1_000
            } else if self.clients[client].work.race > 0 {
                self.race_the_cleaner(client);
                bursts::STEP_US
            } else if self.may_burst(client) {
                1_000
            } else {
                self.send_next_request(client);
                if self.random.chance(6) {
                    self.random.between(0, 2_000_000)
                } else {
                    self.random.between(0, 60_000)
                }
            };
            self.clients[client].next_request = self.now + pause;
        }
    }

    /// Makes the client of this socket send a read now, unless it is busy.
    pub(crate) fn read_now(&mut self, socket: usize) {
        let (client, socket) = (self.sockets[socket].client, self.client_side(socket));
        let is_free = |state: &Client| {
            matches!(state.link, Link::Up { socket: own } if own == socket)
                && state.idler.is_none()
                && !state.has_role()
                && !state.awaits_answer()
        };
        if !self.is_quiet
            && self.clients.get(client).is_some_and(is_free)
            && self.stalled_until(client) <= self.now
        {
            if self.random.chance(70) {
                self.read_something(client)
            } else {
                self.read_something_special(client)
            }
        }
    }

    /// Makes the client of this socket send several requests of the usual mix at once, if it is working.
    pub(crate) fn pipeline_now(&mut self, socket: usize) {
        let client = self.sockets[socket].client;
        let is_free = |state: &Client| {
            let is_working = state.idler.is_none() && !state.is_read_only && !state.is_away();
            state.link == Link::Up { socket } && is_working && !state.has_blocking_request()
        };
        for _ in 0..self.random.pick(&[3, 8, 24]) {
            if is_free(&self.clients[client]) && self.stalled_until(client) <= self.now && !self.begin(client)
            {
                self.send_next_request(client);
            }
        }
    }

    pub(super) fn next_mark(&mut self, client: usize) -> RequestTag {
        self.clients[client].mark.number += 1;
        self.clients[client].mark
    }

    /// Creates the next shared znode. Returns false if none is left.
    fn begin(&mut self, client: usize) -> bool {
        let begun = self.clients[client].work.begun;
        let mut single = [&PARENTS[..], &REGISTER_PATHS, &LARGE, &any::BASE_ZNODES, &clickhouse::BASE_ZNODES]
            .into_iter()
            .flatten();
        let count = single.clone().count();
        if begun > count {
            return false;
        }
        let mark = self.next_mark(client);
        let text = mark.text();
        let data = text.as_bytes();
        let what = Purpose::Write(Some(mark));
        if let Some(path) = single.nth(begun) {
            self.request(client, what, &Request::Create(create(path, data, 0)));
        } else {
            let ops = PAIR.map(|path| WriteOp::Create(create(path, data, 0)));
            self.request(client, what, &Request::Multi(ops.to_vec()));
        }
        self.clients[client].work.begun += 1;
        true
    }

    fn send_next_request(&mut self, client: usize) {
        if self.options.has_high_counters() && client != READER && self.use_high_counters(client) {
            return;
        }
        // One client rarely writes, so its reads are not delayed by its own writes.
        let writes = if client == READER { 4 } else { 44 };
        // No watches are added or removed while setWatches is pending.
        if client != READER && self.random.chance(ANY_PERCENT) && !self.clients[client].is_rearming {
            let is_keepers = self.clients[client].keeper.is_some();
            return match self.random.below(10) {
                0 => self.operate(client),
                1..5 if is_keepers => self.ask_keeper(client),
                _ => self.ask_anything(client),
            };
        }
        if self.options.has_tenants()
            && self.random.chance(TENANT_PERCENT)
            && !self.clients[client].is_rearming
        {
            return self.use_tenants(client);
        }
        let is_special = self.random.chance(25);
        match self.random.below(100) {
            kind if kind < writes && is_special => self.write_something_special(client),
            kind if kind < writes => self.write_something(client),
            0..88 if is_special => self.read_something_special(client),
            0..88 => self.read_something(client),
            88..96 => {
                self.request(client, Purpose::Sync, &Request::Sync { path: Some("/".into()) });
                let path = format!("/r{}", self.random.below(REGISTERS));
                self.request(
                    client,
                    Purpose::Read { watch: None },
                    &Request::GetData { path: path.into(), watch: false },
                );
            }
            96..99 => {
                let (path, mode, kind) = if self.random.chance(50) {
                    ("/r1", AddWatchMode::Persistent, Kind::Persistent)
                } else {
                    (
                        self.random.pick(&["/names", EPHEMERALS]),
                        AddWatchMode::PersistentRecursive,
                        Kind::Recursive,
                    )
                };
                if !self.clients[client].is_rearming {
                    let request = Request::AddWatch { path: path.into(), mode };
                    self.request(client, Purpose::Read { watch: Some(kind) }, &request);
                }
            }
            _ => {
                if self.random.chance(40) {
                    self.close_session(client);
                }
            }
        }
    }

    /// Closes the session, and sends another write after the close request.
    pub(super) fn close_session(&mut self, client: usize) {
        if let Some(session) = self.clients[client].session() {
            self.promises.session_ends.asked(session);
        }
        self.request(client, Purpose::Close, &Request::CloseSession);
        let mark = self.next_mark(client);
        let text = mark.text();
        let set = Request::SetData { path: "/r0".into(), data: Some(text.as_bytes()), version: -1 };
        // This write gets no response.
        let state = &mut self.clients[client];
        let xid = state.next_xid();
        self.send(client, xid, &set);
    }

    fn write_something(&mut self, client: usize) {
        let mark = self.next_mark(client);
        let text = mark.text();
        let data = text.as_bytes();
        let what = Purpose::Write(Some(mark));
        let register = format!("/r{}", self.random.below(REGISTERS));
        match self.random.below(100) {
            0..28 => {
                let set = Request::SetData { path: register.into(), data: Some(data), version: -1 };
                self.request(client, what, &set);
            }
            28..40 => {
                let Some((path, version)) = self.clients[client].work.version.clone() else { return };
                let set = Request::SetData { path: path.into(), data: Some(data), version };
                self.request(client, what, &set);
            }
            40..52 => {
                let mut ops: Vec<WriteOp<'_>> = PAIR
                    .iter()
                    .map(|&path| WriteOp::SetData { path: path.into(), data: Some(data), version: -1 })
                    .collect();
                // Some multis fail halfway.
                if self.random.chance(40) {
                    ops.insert(1, WriteOp::Check { path: PAIR[0].into(), version: 1 << 30 });
                }
                self.request(client, what, &Request::Multi(ops));
            }
            52..64 => {
                let create = create("/seq/n-", data, SEQUENTIAL);
                self.request(client, what, &Request::Create(create));
            }
            64..72 => {
                let Some(path) = self.clients[client].work.numbered.pop() else { return };
                self.request(
                    client,
                    Purpose::Write(None),
                    &Request::Delete { path: path.into(), version: -1 },
                );
            }
            72..80 => {
                let path = format!("/names/{}", self.random.below(NAMES));
                self.request(client, what, &Request::Create(create(&path, data, 0)));
            }
            80..88 => {
                let path = format!("/names/{}", self.random.below(NAMES));
                self.request(
                    client,
                    Purpose::Write(None),
                    &Request::Delete { path: path.into(), version: -1 },
                );
            }
            88..96 => {
                if self.clients[client].work.owned.len() >= OWN {
                    let path = self.clients[client].work.owned.remove(0);
                    let delete = Request::Delete { path: path.into(), version: -1 };
                    return self.request(client, Purpose::Write(None), &delete);
                }
                self.clients[client].work.ephemerals += 1;
                let path = format!("{EPHEMERALS}/{client}-{}", self.clients[client].work.ephemerals);
                self.request(client, what, &Request::Create(create(&path, data, EPHEMERAL)));
            }
            _ => {
                let path = format!("{EPHEMERALS}/s-");
                self.request(client, what, &Request::Create(create(&path, data, EPHEMERAL | SEQUENTIAL)));
            }
        }
    }

    fn read_something(&mut self, client: usize) {
        // No watches are added while setWatches is pending.
        let watch = self.random.chance(40) && !self.clients[client].is_rearming;
        let path = match self.random.below(10) {
            0..5 => format!("/r{}", self.random.below(REGISTERS)),
            5..7 => format!("/names/{}", self.random.below(NAMES)),
            7 => {
                let of = self.random.below(self.clients.len() as u64) as usize;
                let last = self.clients[of].work.ephemerals.max(1);
                format!("{EPHEMERALS}/{of}-{}", self.random.between(last.saturating_sub(3).max(1), last))
            }
            _ => self.random.pick(&PARENTS).to_owned(),
        };
        let data = Purpose::Read { watch: watch.then_some(Kind::Data) };
        match self.random.below(10) {
            0..4 => self.request(client, data, &Request::GetData { path: path.into(), watch }),
            4..6 => self.request(client, data, &Request::Exists { path: path.into(), watch }),
            6..8 => {
                let path = self.random.pick(&PARENTS);
                let what = Purpose::Read { watch: watch.then_some(Kind::Child) };
                self.request(client, what, &Request::GetChildren2 { path: path.into(), watch });
            }
            _ => {
                let ops = PAIR.map(|path| ReadOp::GetData { path: path.into() });
                self.request(client, Purpose::Read { watch: None }, &Request::MultiRead(ops.to_vec()));
            }
        }
    }
}
