//! Writes files as ClickHouse Keeper does, after its public source (`src/Coordination`: KeeperSnapshotManager.cpp,
//! Changelog.cpp, KeeperStateMachine.cpp, KeeperCommon.cpp). None of them was recorded from a server.

use std::hash::Hasher;

use ostler_types::SessionId;
use ostler_wire::Request;

/// A znode as Keeper has it.
#[derive(Clone, Debug, Default)]
pub struct Node {
    pub path: &'static str,
    pub data: &'static str,
    /// ACL id.
    pub acl: u32,
    pub czxid: i64,
    pub mzxid: i64,
    pub pzxid: i64,
    pub ctime: i64,
    pub mtime: i64,
    pub version: i32,
    pub cversion: i32,
    pub aversion: i32,
    pub owner: i64,
    pub children: i32,
    /// The number of the next sequential child.
    pub next: i64,
    pub ttl_ms: Option<i64>,
}

/// An ACL with its id. Each entry has permissions, scheme and id.
pub type List = (u32, Vec<(i32, &'static str, &'static str)>);

/// Its id, its timeout, and the logins of its client.
pub type Session = (i64, i64, Vec<(&'static str, &'static str)>);

/// The contents of a snapshot.
#[derive(Clone, Debug, Default)]
pub struct Content {
    pub index: u64,
    pub term: u64,
    pub zxid: i64,
    pub next_session: i64,
    pub lists: Vec<List>,
    pub nodes: Vec<Node>,
    /// Id, timeout, and identities.
    pub sessions: Vec<Session>,
}

/// Keeper's digest, of version 4 or 5.
pub fn digest(version: u8, nodes: &[Node]) -> u64 {
    let of = |node: &Node| {
        let mut bytes = [node.path.as_bytes(), node.data.as_bytes()].concat();
        let mut put = |field: &[u8]| bytes.extend_from_slice(field);
        [node.czxid, node.mzxid, node.ctime, node.mtime].iter().for_each(|long| put(&long.to_le_bytes()));
        [node.version, node.cversion, node.aversion].iter().for_each(|int| put(&int.to_le_bytes()));
        put(&node.owner.to_le_bytes());
        put(&node.children.to_le_bytes());
        put(&node.pzxid.to_le_bytes());
        if version >= 5 {
            put(&[u8::from(node.ttl_ms.is_some())]);
            node.ttl_ms.iter().for_each(|ttl_ms| put(&ttl_ms.to_le_bytes()));
        }
        sum(&bytes)
    };
    nodes.iter().map(of).fold(0, u64::wrapping_add)
}

/// SipHash-2-4.
#[expect(deprecated, reason = "its successor in std does not guarantee an algorithm")]
fn sum(bytes: &[u8]) -> u64 {
    let mut hash = std::hash::SipHasher::new();
    hash.write(bytes);
    hash.finish()
}

/// Writes a buffer with a varint length prefix.
fn buffer(out: &mut Vec<u8>, bytes: &[u8]) {
    let mut length = bytes.len();
    while length >= 0x80 {
        out.push(length as u8 | 0x80);
        length >>= 7;
    }
    out.push(length as u8);
    out.extend_from_slice(bytes);
}

fn list(out: &mut Vec<u8>, list: &[(i32, &str, &str)]) {
    out.extend_from_slice(&list.len().to_le_bytes());
    for (perms, scheme, id) in list {
        out.extend_from_slice(&perms.to_le_bytes());
        buffer(out, scheme.as_bytes());
        buffer(out, id.as_bytes());
    }
}

/// A snapshot of any version, not compressed.
pub fn snapshot(version: u8, content: &Content) -> Vec<u8> {
    let mut out = vec![version];
    let numbers = [content.index, content.term, 0].map(u64::to_le_bytes).concat();
    // A kind, the numbers, and members: none here.
    buffer(&mut out, &[&[1], &numbers[..], &[0; 25]].concat());
    if version >= 5 {
        out.extend_from_slice(&content.zxid.to_le_bytes());
        let digest_version = if version >= 8 { 5 } else { 4 };
        out.push(digest_version);
        out.extend_from_slice(&digest(digest_version, &content.nodes).to_le_bytes());
    }
    out.extend_from_slice(&content.next_session.to_le_bytes());
    let number = |out: &mut Vec<u8>, number: u32| match version {
        7.. => out.extend_from_slice(&number.to_le_bytes()),
        _ => out.extend_from_slice(&u64::from(number).to_le_bytes()),
    };
    if version >= 1 {
        out.extend_from_slice(&content.lists.len().to_le_bytes());
        for (id, entries) in &content.lists {
            number(&mut out, *id);
            list(&mut out, entries);
        }
    }
    out.extend_from_slice(&content.nodes.len().to_le_bytes());
    for node in &content.nodes {
        buffer(&mut out, node.path.as_bytes());
        buffer(&mut out, node.data.as_bytes());
        if version == 0 {
            let found = content.lists.iter().find(|(id, _)| *id == node.acl);
            list(&mut out, found.map_or(&[], |(_, list)| list));
        } else {
            number(&mut out, node.acl);
        }
        if version < 6 {
            out.push(0);
        }
        for long in [node.czxid, node.mzxid, node.ctime, node.mtime] {
            out.extend_from_slice(&long.to_le_bytes());
        }
        for int in [node.version, node.cversion, node.aversion] {
            out.extend_from_slice(&int.to_le_bytes());
        }
        out.extend_from_slice(&node.owner.to_le_bytes());
        if version < 6 {
            out.extend_from_slice(&(node.data.len() as i32).to_le_bytes());
        }
        out.extend_from_slice(&node.children.to_le_bytes());
        out.extend_from_slice(&node.pzxid.to_le_bytes());
        match version {
            7.. => out.extend_from_slice(&node.next.to_le_bytes()),
            _ => out.extend_from_slice(&(node.next as i32).to_le_bytes()),
        }
        if matches!(version, 4 | 5) {
            out.extend_from_slice(&[0; 8]);
        }
        if version >= 8 {
            out.push(u8::from(node.ttl_ms.is_some()));
            node.ttl_ms.iter().for_each(|ttl_ms| out.extend_from_slice(&ttl_ms.to_le_bytes()));
        }
    }
    out.extend_from_slice(&content.sessions.len().to_le_bytes());
    for (id, timeout_ms, identities) in &content.sessions {
        out.extend_from_slice(&id.to_le_bytes());
        out.extend_from_slice(&timeout_ms.to_le_bytes());
        if version >= 1 {
            out.extend_from_slice(&identities.len().to_le_bytes());
            for (scheme, id) in identities {
                buffer(&mut out, scheme.as_bytes());
                buffer(&mut out, id.as_bytes());
            }
        }
    }
    // Keeper's members.
    buffer(&mut out, &[7; 40]);
    out
}

/// A record of the log. Kind 1 has requests.
pub fn record(index: u64, term: u64, kind: i32, payload: &[u8]) -> Vec<u8> {
    let mut record = vec![2];
    record.extend_from_slice(&index.to_le_bytes());
    record.extend_from_slice(&term.to_le_bytes());
    record.extend_from_slice(&kind.to_le_bytes());
    record.extend_from_slice(&payload.len().to_le_bytes());
    record.extend_from_slice(payload);
    [&sum(&record).to_le_bytes()[..], &record].concat()
}

/// The frame of a request that ZooKeeper has too: length, xid, operation and body.
pub fn frame(request: &Request<'_>) -> Vec<u8> {
    let mut frame = Vec::new();
    request.encode(ostler_types::Xid(3), &mut frame);
    frame
}

/// The frame of any request.
pub fn raw_frame(op: i32, body: &[u8]) -> Vec<u8> {
    let length = body.len() as i32 + 8;
    [&length.to_be_bytes()[..], &[0, 0, 0, 3], &op.to_be_bytes(), body].concat()
}

/// An entry with one request. Early versions of Keeper write fewer trailing fields, the newest more.
pub fn single(session: SessionId, time_ms: i64, zxid: i64, digest: (u8, u64), frame: &[u8]) -> Vec<u8> {
    let mut out = session.0.to_le_bytes().to_vec();
    out.extend_from_slice(frame);
    out.extend_from_slice(&time_ms.to_le_bytes());
    out.extend_from_slice(&zxid.to_le_bytes());
    out.push(digest.0);
    out.extend_from_slice(&digest.1.to_le_bytes());
    out
}

/// An entry with several requests: session, time, and frame of each.
pub fn batch(zxid: i64, digest: (u8, u64), requests: &[(SessionId, i64, Vec<u8>)]) -> Vec<u8> {
    let mut out = (i64::MIN + 1).to_le_bytes().to_vec();
    // One extra field, as a newer version would write.
    out.extend_from_slice(&49_u32.to_le_bytes());
    out.extend_from_slice(&zxid.to_le_bytes());
    out.push(digest.0);
    out.extend_from_slice(&digest.1.to_le_bytes());
    out.extend_from_slice(&[0; 12]);
    out.extend_from_slice(&(requests.len() as u32).to_le_bytes());
    out.extend_from_slice(&[0xee; 4]);
    for (at, (session, time_ms, frame)) in requests.iter().enumerate() {
        for long in [session.0, 3, *time_ms] {
            out.extend_from_slice(&long.to_le_bytes());
        }
        // Every second request has a trace.
        let trace: &[u8] = if at % 2 == 1 { b"\x01uuid\n12\n\n1\n" } else { b"\0" };
        out.extend_from_slice(trace);
        let body = &frame[8..];
        out.extend_from_slice(&(body.len() as u32).to_le_bytes());
        out.extend_from_slice(body);
    }
    out
}
