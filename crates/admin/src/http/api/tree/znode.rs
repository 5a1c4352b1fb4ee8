//! Reads a single znode.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use hyper::StatusCode;
use hyper::header::{CONTENT_DISPOSITION, CONTENT_SECURITY_POLICY, HeaderValue};
use ostler_tree::{Quota, State, ZnodeRef};
use ostler_types::{Acl, Perms, Stat};
use serde::{Deserialize, Serialize};

use super::{Kind, readable};
use crate::http::api::call::{ApiResponse, Call};
use crate::http::{ApiError, Caller, Context, Result, reply};

/// Default limit for the bytes of data in a response.
const DEFAULT_DATA_LIMIT: usize = 64 << 10;

#[derive(Serialize)]
struct Znode {
    path: String,
    #[serde(flatten)]
    kind: Kind,
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<Data>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stat: Option<StatJson>,
    acl: Vec<AclJson>,
    /// The conditions for a change of the ACL, which a caller may make without reading the Stat.
    acl_condition: AclCondition,
    #[serde(skip_serializing_if = "Option::is_none")]
    quota: Option<QuotaJson>,
    may: Vec<&'static str>,
}

#[derive(Serialize)]
struct AclCondition {
    version: i32,
    czxid: String,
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
    fn of(data: &[u8], limit: usize) -> Data {
        let shown = &data[..data.len().min(limit)];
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
struct StatJson {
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

impl From<Stat> for StatJson {
    fn from(stat: Stat) -> StatJson {
        StatJson {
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
pub(super) struct AclJson {
    pub(super) scheme: String,
    /// Empty for the scheme `auth`.
    #[serde(default)]
    pub(super) id: String,
    /// ZooKeeper's letters: `cdrwa`.
    pub(super) perms: String,
}

impl AclJson {
    fn of(entry: &Acl) -> AclJson {
        AclJson { scheme: entry.id.scheme.clone(), id: entry.id.id.clone(), perms: entry.perms.letters() }
    }

    pub(super) fn perms(&self) -> Result<Perms> {
        let wrong = |_| ApiError::bad_request(format!("perms {:?}: expected letters of cdrwa", self.perms));
        Perms::from_letters(&self.perms).map_err(wrong)
    }
}

#[derive(Serialize)]
struct QuotaJson {
    path: String,
    count: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    count_limit: Option<i64>,
    bytes: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    byte_limit: Option<i64>,
}

impl QuotaJson {
    fn of(quota: Quota<'_>) -> QuotaJson {
        let limit = |limit: i64| (limit >= 0).then_some(limit);
        QuotaJson {
            path: quota.subtree.to_owned(),
            count: quota.count,
            count_limit: limit(quota.count_limit),
            bytes: quota.bytes,
            byte_limit: limit(quota.byte_limit),
        }
    }
}

/// Clients read a quota from two znodes, which have ACLs of their own.
fn may_read_quota(state: &State, quota: &Quota<'_>, caller: &Caller) -> bool {
    ["zookeeper_limits", "zookeeper_stats"].iter().all(|name| {
        let znode = state.lookup(&format!("/zookeeper/quota{}/{name}", quota.subtree));
        znode.is_none_or(|znode| state.is_allowed(&znode, Perms::READ, &caller.identities))
    })
}

/// Returns the names of the operations that `caller` may perform on a znode.
fn may(state: &State, znode: &ZnodeRef<'_>, caller: &Caller) -> Vec<&'static str> {
    let allows = |znode: &ZnodeRef<'_>, perm| state.is_allowed(znode, perm, &caller.identities);
    let mut may: Vec<&'static str> = Vec::new();
    let rights = [(Perms::READ, "read"), (Perms::WRITE, "write"), (Perms::CREATE, "create")];
    may.extend(rights.iter().filter(|(perm, _)| allows(znode, *perm)).map(|(_, name)| *name));
    // The parent's ACL controls deletion.
    may.extend(znode.parent().is_some_and(|parent| allows(&parent, Perms::DELETE)).then_some("delete"));
    may.extend(allows(znode, Perms::ADMIN).then_some("admin"));
    may
}

pub(in super::super) fn get(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    let mut query = call.query();
    let (path, limit) = (query.path(None)?, query.number("most_bytes")?.unwrap_or(DEFAULT_DATA_LIMIT));
    query.finish()?;
    let state = context.server.state.read()?;
    let znode = state.lookup(&path).ok_or_else(|| ApiError::no_node(&path))?;
    let may = may(&state, &znode, caller);
    if !may.contains(&"read") && !may.contains(&"admin") {
        readable(&state.view(), &path, caller)?;
    }
    let is_readable = may.contains(&"read");
    let data = znode.data().filter(|_| is_readable).map(|data| Data::of(data, limit));
    let shown = Znode {
        kind: Kind::of(znode.owner()),
        data,
        stat: is_readable.then(|| znode.stat().into()),
        acl: state.acl_shown_to(&znode, &caller.identities).iter().map(AclJson::of).collect(),
        acl_condition: AclCondition { version: znode.stat().aversion, czxid: znode.stat().czxid.to_string() },
        quota: state.quota_of(&path).filter(|quota| may_read_quota(&state, quota, caller)).map(QuotaJson::of),
        may,
        path: path.clone(),
    };
    drop(state);
    ApiResponse::json(&shown)
}

/// Returns the data as a file download. Browsers must not render it, because it could be HTML.
pub(in super::super) fn download(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    let mut query = call.query();
    let path = query.path(None)?;
    query.finish()?;
    let state = context.server.state.read()?;
    let data = state.view().data(readable(&state.view(), &path, caller)?).unwrap_or_default().to_vec();
    drop(state);
    let mut response = reply(StatusCode::OK, "application/octet-stream", data);
    let headers = response.headers_mut();
    headers.insert(CONTENT_DISPOSITION, HeaderValue::from_static("attachment; filename=\"znode\""));
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox; default-src 'none'"));
    Ok(ApiResponse(response))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_utf8_is_returned_as_text() {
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
        let shown = AclJson::of(&entry);
        assert_eq!((shown.perms.as_str(), shown.perms().unwrap()), ("ra", entry.perms));
        assert!(AclJson { perms: "rx".into(), ..shown }.perms().is_err());
    }
}
