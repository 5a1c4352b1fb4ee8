//! Reads a single znode.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use hyper::StatusCode;
use hyper::header::{CONTENT_DISPOSITION, CONTENT_SECURITY_POLICY, HeaderValue};
use ostler_tree::{Quota, State, ZnodeRef};
use ostler_types::{Acl, Perms, Stat};
use serde::{Deserialize, Serialize};

use super::super::error::{ApiError, Result};
use super::super::who::Who;
use super::super::{Answer, Call};
use super::{Kind, readable, settled};
use crate::http::{Context, reply};

/// Default limit for the bytes of data in a response.
const SHOWN: usize = 64 << 10;

#[derive(Serialize)]
struct Znode {
    path: String,
    #[serde(flatten)]
    kind: Kind,
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<Data>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stat: Option<StatShown>,
    acl: Vec<AclShown>,
    #[serde(skip_serializing_if = "Option::is_none")]
    quota: Option<QuotaShown>,
    may: Vec<&'static str>,
}

/// The data of a znode, possibly truncated.
#[derive(Debug, PartialEq, Serialize)]
struct Data {
    /// Size of the complete data.
    bytes: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    base64: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_cut: bool,
}

impl Data {
    fn of(data: &[u8], most: usize) -> Data {
        let shown = &data[..data.len().min(most)];
        let is_cut = shown.len() < data.len();
        let text = match std::str::from_utf8(shown) {
            Ok(text) => Some(text),
            // Truncation may have split a UTF-8 character.
            Err(error) if is_cut && error.error_len().is_none() => {
                std::str::from_utf8(&shown[..error.valid_up_to()]).ok()
            }
            Err(_) => None,
        };
        let base64 = text.is_none().then(|| BASE64.encode(shown));
        Data { bytes: data.len(), text: text.map(str::to_owned), base64, is_cut }
    }
}

#[derive(Serialize)]
struct StatShown {
    czxid: String,
    mzxid: String,
    pzxid: String,
    ctime_ms: i64,
    mtime_ms: i64,
    version: i32,
    cversion: i32,
    aversion: i32,
    data_length: i32,
    num_children: i32,
}

impl From<Stat> for StatShown {
    fn from(stat: Stat) -> StatShown {
        StatShown {
            czxid: stat.czxid.to_string(),
            mzxid: stat.mzxid.to_string(),
            pzxid: stat.pzxid.to_string(),
            ctime_ms: stat.ctime,
            mtime_ms: stat.mtime,
            version: stat.version,
            cversion: stat.cversion,
            aversion: stat.aversion,
            data_length: stat.data_length,
            num_children: stat.num_children,
        }
    }
}

/// An entry of an access control list.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AclShown {
    pub(super) scheme: String,
    /// Empty for the scheme `auth`.
    #[serde(default)]
    pub(super) id: String,
    /// ZooKeeper's letters: `cdrwa`.
    pub(super) perms: String,
}

impl AclShown {
    fn of(entry: &Acl) -> AclShown {
        AclShown { scheme: entry.id.scheme.clone(), id: entry.id.id.clone(), perms: entry.perms.letters() }
    }

    pub(super) fn perms(&self) -> Result<Perms> {
        let wrong = |_| ApiError::bad_request(format!("perms {:?}: expected letters of cdrwa", self.perms));
        Perms::from_letters(&self.perms).map_err(wrong)
    }
}

#[derive(Serialize)]
struct QuotaShown {
    path: String,
    count: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    count_limit: Option<i64>,
    bytes: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    byte_limit: Option<i64>,
}

impl QuotaShown {
    fn of(quota: Quota<'_>) -> QuotaShown {
        let limit = |limit: i64| (limit >= 0).then_some(limit);
        QuotaShown {
            path: quota.subtree.to_owned(),
            count: quota.count,
            count_limit: limit(quota.count_limit),
            bytes: quota.bytes,
            byte_limit: limit(quota.byte_limit),
        }
    }
}

/// Clients read a quota from two znodes, which have ACLs of their own.
fn may_read_quota(state: &State, quota: &Quota<'_>, who: &Who) -> bool {
    ["zookeeper_limits", "zookeeper_stats"].iter().all(|name| {
        let znode = state.lookup(&format!("/zookeeper/quota{}/{name}", quota.subtree));
        znode.is_none_or(|znode| state.is_allowed(&znode, Perms::READ, &who.identities))
    })
}

/// Returns the names of the operations that `who` may perform on a znode.
fn may(state: &State, znode: &ZnodeRef<'_>, who: &Who) -> Vec<&'static str> {
    let allows = |znode: &ZnodeRef<'_>, perm| state.is_allowed(znode, perm, &who.identities);
    let mut may: Vec<&'static str> = Vec::new();
    let rights = [(Perms::READ, "read"), (Perms::WRITE, "write"), (Perms::CREATE, "create")];
    may.extend(rights.iter().filter(|(perm, _)| allows(znode, *perm)).map(|(_, name)| *name));
    // The parent's ACL controls deletion.
    may.extend(znode.parent().is_some_and(|parent| allows(&parent, Perms::DELETE)).then_some("delete"));
    may.extend(allows(znode, Perms::ADMIN).then_some("admin"));
    may
}

pub(in super::super) fn get(call: &Call, who: &Who, context: &Context) -> Result<Answer> {
    let mut query = call.query();
    let (path, most) = (query.path(None)?, query.number("most_bytes")?.unwrap_or(SHOWN));
    query.finish()?;
    let state = settled(context, &path);
    let znode = state.lookup(&path).ok_or_else(|| ApiError::no_node(&path))?;
    let may = may(&state, &znode, who);
    if !may.contains(&"read") && !may.contains(&"admin") {
        readable(&state, &path, who)?;
    }
    let is_readable = may.contains(&"read");
    let data = znode.data().filter(|_| is_readable).map(|data| Data::of(data, most));
    let shown = Znode {
        kind: Kind::of(&znode),
        data,
        stat: is_readable.then(|| znode.stat().into()),
        acl: state.acl_shown_to(&znode, &who.identities).iter().map(AclShown::of).collect(),
        quota: state.quota_of(&path).filter(|quota| may_read_quota(&state, quota, who)).map(QuotaShown::of),
        may,
        path: path.clone(),
    };
    drop(state);
    Answer::json(&shown)
}

/// Returns the data as a file download. Browsers must not render it, because it could be HTML.
pub(in super::super) fn download(call: &Call, who: &Who, context: &Context) -> Result<Answer> {
    let mut query = call.query();
    let path = query.path(None)?;
    query.finish()?;
    let state = settled(context, &path);
    let data = readable(&state, &path, who)?.data().unwrap_or_default().to_vec();
    drop(state);
    let mut response = reply(StatusCode::OK, "application/octet-stream", data);
    let headers = response.headers_mut();
    headers.insert(CONTENT_DISPOSITION, HeaderValue::from_static("attachment; filename=\"znode\""));
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox; default-src 'none'"));
    Ok(Answer(response))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_are_text_if_they_can_be() {
        let whole = |data: &[u8]| Data::of(data, 100);
        assert_eq!(whole("é<".as_bytes()).text.as_deref(), Some("é<"));
        assert_eq!(whole(b"\xff\0").base64.as_deref(), Some("/wA="));
        assert_eq!(whole(b"").text.as_deref(), Some(""));
        let cut = Data::of("aéé".as_bytes(), 4);
        assert_eq!((cut.text.as_deref(), cut.is_cut, cut.bytes), (Some("aé"), true, 5));
        assert_eq!(Data::of(b"a\xffb", 2).base64.as_deref(), Some("Yf8="));
    }

    #[test]
    fn permissions_are_letters() {
        let entry = Acl::new(Perms::READ | Perms::ADMIN, "ip", "10.0.0.0/8");
        let shown = AclShown::of(&entry);
        assert_eq!((shown.perms.as_str(), shown.perms().unwrap()), ("ra", entry.perms));
        assert!(AclShown { perms: "rx".into(), ..shown }.perms().is_err());
    }
}
