//! Rare requests: for znodes with ACLs, containers and TTL znodes, with data of maximum size, and in read-only
//! sessions.

use ostler_types::{AddWatchMode, ErrorCode, Perms};
use ostler_wire::multi::WriteOp;
use ostler_wire::{AclEntry, Create, CreateForm, Request, RequestHeader};

use super::{EPHEMERALS, EXPIRING, GUARDED, LARGE, Purpose, REGISTERS, create};
use crate::promises::watches::Kind;
use crate::world::World;

/// Number of znodes with an ACL.
const SECRETS: u64 = 4;
/// Number of containers, and of TTL znodes.
const CONTAINERS: u64 = 3;
const TTL_ZNODES: u64 = 5;
/// Create flags.
const CONTAINER: i32 = 4;
const TTL: i32 = 5;
const SEQUENTIAL_TTL: i32 = 6;

fn entry(perms: i32, scheme: &'static str, id: &'static str) -> AclEntry<'static> {
    AclEntry { perms: Perms(perms), scheme: Some(scheme.into()), id: Some(id.into()) }
}

/// Returns one of several ACLs. At least one client may change it.
fn some_acl(number: u64) -> Vec<AclEntry<'static>> {
    let user = |perms| entry(perms, "digest", super::super::CREDENTIALS[0].1);
    let other = |perms| entry(perms, "digest", super::super::CREDENTIALS[1].1);
    match number {
        0 | 1 => vec![entry(31, "world", "anyone")],
        2 => vec![user(31)],
        3 => vec![entry(1, "world", "anyone"), user(31)],
        4 => vec![user(1 | 2), other(31)],
        // All permissions except READ.
        5 => vec![entry(30, "world", "anyone")],
        // Refused to a client without an identity.
        6 => vec![entry(31, "auth", ""), entry(16, "world", "anyone"), entry(16, "world", "anyone")],
        // Invalid for every client.
        _ => vec![entry(31, "world", "somebody")],
    }
}

impl World {
    pub(super) fn write_something_special(&mut self, client: usize) {
        match self.random.below(100) {
            0..50 => self.write_guarded(client),
            50..90 => self.write_expiring(client),
            _ => self.write_large(client),
        }
    }

    fn write_guarded(&mut self, client: usize) {
        let mark = self.next_mark(client);
        let text = mark.text();
        let data = text.as_bytes();
        let path = format!("{GUARDED}/{}", self.random.below(SECRETS));
        let acl = some_acl(self.random.below(8));
        match self.random.below(100) {
            0..30 => {
                let create = Create { acl: Some(acl), ..create(&path, data, 0) };
                self.request(client, Purpose::Write(Some(mark)), &Request::Create(create));
            }
            30..55 => {
                // The parent's ACL changes too, so that only some clients may create and delete there. All clients can
                // change it again.
                let of_parent = vec![
                    entry(16 | 1, "world", "anyone"),
                    entry(31, "digest", super::super::CREDENTIALS[0].1),
                ];
                let (path, acl) = match self.random.below(8) {
                    0 => (GUARDED.to_owned(), of_parent),
                    1 => (GUARDED.to_owned(), some_acl(0)),
                    _ => (path, acl),
                };
                let version = self.random.pick(&[-1, -1, -1, 0, 1]);
                let request = Request::SetAcl { path: path.into(), acl: Some(acl), version };
                self.request(client, Purpose::Write(None), &request);
            }
            55..80 => {
                let set = Request::SetData { path: path.into(), data: Some(data), version: -1 };
                self.request(client, Purpose::Write(Some(mark)), &set);
            }
            80..90 => {
                let other = format!("{GUARDED}/{}", self.random.below(SECRETS));
                let ops = vec![
                    WriteOp::Check { path: path.into(), version: -1 },
                    WriteOp::SetData { path: other.into(), data: Some(data), version: -1 },
                ];
                self.request(client, Purpose::Write(Some(mark)), &Request::Multi(ops));
            }
            _ => {
                let delete = Request::Delete { path: path.into(), version: -1 };
                self.request(client, Purpose::Write(None), &delete);
            }
        }
    }

    fn write_expiring(&mut self, client: usize) {
        let mark = self.next_mark(client);
        let text = mark.text();
        let (data, what) = (text.as_bytes(), Purpose::Write(Some(mark)));
        let container = format!("{EXPIRING}/c{}", self.random.below(CONTAINERS));
        let passing = format!("{EXPIRING}/t{}", self.random.below(TTL_ZNODES));
        match self.random.below(100) {
            0..20 => {
                let create = Create { form: CreateForm::Container, ..create(&container, data, CONTAINER) };
                self.request(client, what, &Request::Create(create));
            }
            20..45 => {
                let path = format!("{container}/child");
                self.request(client, what, &Request::Create(create(&path, data, 0)));
            }
            45..65 => {
                let path = format!("{container}/child");
                self.request(
                    client,
                    Purpose::Write(None),
                    &Request::Delete { path: path.into(), version: -1 },
                );
            }
            65..85 => {
                let form = CreateForm::Ttl(self.random.pick(&[200, 1_000, 3_000, 10_000]));
                self.request(client, what, &Request::Create(Create { form, ..create(&passing, data, TTL) }));
            }
            85..93 => {
                let set = Request::SetData { path: passing.into(), data: Some(data), version: -1 };
                self.request(client, what, &set);
            }
            93..96 => {
                let path = format!("{passing}/child");
                self.request(client, what, &Request::Create(create(&path, data, 0)));
            }
            _ => {
                let path = format!("{passing}/child");
                self.request(
                    client,
                    Purpose::Write(None),
                    &Request::Delete { path: path.into(), version: -1 },
                );
            }
        }
    }

    /// Creates a znode that the cleaner must delete soon.
    pub(in crate::client) fn write_short_lived(&mut self, client: usize) {
        let mark = self.next_mark(client);
        let (path, text) = (format!("{EXPIRING}/due-"), mark.text());
        let create = Create { form: CreateForm::Ttl(100), ..create(&path, text.as_bytes(), SEQUENTIAL_TTL) };
        self.request(client, Purpose::Write(Some(mark)), &Request::Create(create));
    }

    /// Writes data of the maximum request size, or one byte more.
    fn write_large(&mut self, client: usize) {
        let mark = self.next_mark(client);
        let path = self.random.pick(&LARGE);
        let set = |data| Request::SetData { path: path.into(), data: Some(data), version: -1 };
        let most = self.max_frame - RequestHeader::BYTES - super::super::body_of(&set(&[])).len();
        let (bytes, is_refused) = match self.random.below(8) {
            0..2 => (most, false),
            2 => (most - 1, false),
            3 => (most + 1, true),
            4 => (most + 20_000, true),
            _ => (self.random.between(most as u64 / 8, most as u64) as usize, false),
        };
        let mut data = mark.text().into_bytes();
        data.push(b' ');
        // Incompressible data.
        let mut filling = crate::Random::new(self.random.number());
        while data.len() < bytes {
            data.extend(filling.number().to_be_bytes());
        }
        data.truncate(bytes);
        if is_refused {
            self.promises.exactly_once.must_be_refused(mark);
            return self.request(client, Purpose::Refused(ErrorCode::BadArguments), &set(&data));
        }
        self.rare("requests with much data");
        self.request(client, Purpose::Write(Some(mark)), &set(&data));
    }

    pub(super) fn read_something_special(&mut self, client: usize) {
        // No watches are added while setWatches is pending.
        let may_watch = !self.clients[client].is_rearming;
        let watch = self.random.chance(50) && may_watch;
        let what = |kind| Purpose::Read { watch: watch.then_some(kind) };
        let guarded = format!("{GUARDED}/{}", self.random.below(SECRETS));
        match self.random.below(100) {
            0..22 => {
                self.request(client, what(Kind::Data), &Request::GetData { path: guarded.into(), watch })
            }
            22..38 => {
                self.request(client, what(Kind::Data), &Request::Exists { path: guarded.into(), watch })
            }
            38..50 => {
                let path = self.random.pick(&[GUARDED, &guarded]);
                self.request(client, Purpose::Read { watch: None }, &Request::GetAcl { path: path.into() });
            }
            50..60 => {
                let path = self.random.pick(&[GUARDED, EXPIRING]);
                self.request(client, what(Kind::Child), &Request::GetChildren2 { path: path.into(), watch });
            }
            60..64 if may_watch => {
                let mode = AddWatchMode::PersistentRecursive;
                let request = Request::AddWatch { path: GUARDED.into(), mode };
                self.request(client, Purpose::Read { watch: Some(Kind::Recursive) }, &request);
            }
            60..90 => {
                let path = match self.random.below(3) {
                    0 => format!("{EXPIRING}/c{}", self.random.below(CONTAINERS)),
                    _ => format!("{EXPIRING}/t{}", self.random.below(TTL_ZNODES)),
                };
                self.request(client, what(Kind::Data), &Request::Exists { path: path.into(), watch });
            }
            _ => {
                let path = self.random.pick(&LARGE);
                let get = Request::GetData { path: path.into(), watch: false };
                self.request(client, Purpose::Read { watch: None }, &get);
            }
        }
    }

    /// Sends a request in a read-only session.
    pub(super) fn only_read(&mut self, client: usize) {
        let refused = Purpose::Refused(ErrorCode::NotReadOnly);
        match self.random.below(100) {
            0..60 => self.read_something(client),
            60..80 => self.read_something_special(client),
            80..88 => {
                let mark = self.next_mark(client);
                let (text, path) = (mark.text(), format!("/r{}", self.random.below(REGISTERS)));
                self.promises.exactly_once.must_be_refused(mark);
                let set = Request::SetData { path: path.into(), data: Some(text.as_bytes()), version: -1 };
                self.request(client, refused, &set);
            }
            88..92 => {
                let mark = self.next_mark(client);
                let (text, path) = (mark.text(), format!("{EPHEMERALS}/{client}-ro"));
                self.promises.exactly_once.must_be_refused(mark);
                self.request(client, refused, &Request::Create(create(&path, text.as_bytes(), 1)));
            }
            92..98 => self.request(client, refused, &Request::Sync { path: Some("/".into()) }),
            // A replicated session cannot be closed without a quorum.
            _ if self.clients[client].session().is_some() => {
                self.request(client, refused, &Request::CloseSession);
            }
            _ => self.request(client, Purpose::Close, &Request::CloseSession),
        }
    }
}
