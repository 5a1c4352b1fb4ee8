//! Creates, updates and deletes znodes through a client session with the caller's identities.

use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use hyper::StatusCode;
use ostler_types::{CreateMode, ErrorCode, Zxid};
use ostler_wire::multi::{OpResult, WriteOp};
use ostler_wire::{AclEntry, Create, CreateForm, Request, Response};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::json;

use super::super::local_session::Session;
use super::super::query::valid;
use super::subtree::{self, Subtree};
use super::znode::AclJson;
use crate::http::api::call::{ApiResponse, Call};
use crate::http::{ApiError, Caller, Context, Result};

/// Limits for one delete transaction: the number of znodes, and the total bytes of their paths.
const BATCH: usize = 1_000;
const BATCH_BYTES: usize = 256 << 10;
/// Time budget for a recursive delete. The client repeats the request to continue.
const TIME_BUDGET: Duration = Duration::from_secs(10);
/// Allowance for the fields of a request other than the data.
const REQUEST_OVERHEAD: usize = 4 << 10;
/// The version that matches any version on the wire.
const ANY_VERSION: i32 = -1;

/// Decodes the znode data of a request. `None` is null data.
fn bytes(text: Option<String>, base64: Option<String>) -> Result<Option<Vec<u8>>> {
    match (text, base64) {
        (Some(_), Some(_)) => Err(ApiError::bad_request("text and base64 are mutually exclusive")),
        (Some(text), None) => Ok(Some(text.into_bytes())),
        (None, Some(base64)) => {
            let wrong = |error| ApiError::bad_request(format!("base64: {error}"));
            BASE64.decode(base64).map(Some).map_err(wrong)
        }
        (None, None) => Ok(None),
    }
}

#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
enum CreateKind {
    #[default]
    Persistent,
    Container,
    Ttl,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct CreateBody {
    path: String,
    text: Option<String>,
    base64: Option<String>,
    #[serde(default)]
    kind: CreateKind,
    ttl_ms: Option<i64>,
    #[serde(default)]
    sequential: bool,
    acl: Option<Vec<AclJson>>,
}

impl CreateBody {
    fn mode(&self) -> Result<(CreateForm, CreateMode)> {
        match (self.kind, self.ttl_ms, self.sequential) {
            (CreateKind::Persistent, None, false) => Ok((CreateForm::Create, CreateMode::Persistent)),
            (CreateKind::Persistent, None, true) => {
                Ok((CreateForm::Create, CreateMode::PersistentSequential))
            }
            (CreateKind::Container, None, false) => Ok((CreateForm::Container, CreateMode::Container)),
            (CreateKind::Ttl, Some(ttl_ms), false) => {
                Ok((CreateForm::Ttl(ttl_ms), CreateMode::PersistentWithTtl))
            }
            (CreateKind::Ttl, Some(ttl_ms), true) => {
                Ok((CreateForm::Ttl(ttl_ms), CreateMode::PersistentSequentialWithTtl))
            }
            (CreateKind::Ttl, None, _) => Err(ApiError::bad_request("the kind ttl needs ttl_ms")),
            (_, Some(_), _) => Err(ApiError::bad_request("ttl_ms needs the kind ttl")),
            (CreateKind::Container, None, true) => {
                Err(ApiError::bad_request("a container cannot be sequential"))
            }
        }
    }
}

/// Rejects data that exceeds the request size limit of the client ports.
fn check_size(data: Option<&[u8]>, context: &Context) -> Result<()> {
    let limit = context.server.config.requests.max_frame_bytes.get() as usize;
    if data.unwrap_or_default().len() + REQUEST_OVERHEAD <= limit {
        return Ok(());
    }
    let message = format!("Data too large: the limit for a znode is about {limit} bytes (jute.maxbuffer).");
    let remedy = "Split the data, or raise jute.maxbuffer on all servers and clients.";
    Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", message, remedy))
}

fn entries(acl: &[AclJson]) -> Result<Vec<AclEntry<'_>>> {
    acl.iter().map(entry).collect()
}

fn entry(entry: &AclJson) -> Result<AclEntry<'_>> {
    let AclJson { scheme, id, .. } = entry;
    Ok(AclEntry { perms: entry.perms()?, scheme: Some(scheme.into()), id: Some(id.into()) })
}

pub(in super::super) fn create(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    let new: CreateBody = call.body()?;
    // The name of a sequential znode may consist of the sequence number alone.
    if !new.sequential || !new.path.ends_with('/') {
        valid(&new.path)?;
    }
    let (form, mode) = new.mode()?;
    let flags = mode as i32;
    let data = bytes(new.text, new.base64)?;
    check_size(data.as_deref(), context)?;
    let open = [AclJson { scheme: "world".into(), id: "anyone".into(), perms: "cdrwa".into() }];
    let acl = Some(entries(new.acl.as_deref().unwrap_or(&open))?);
    let request =
        Request::Create(Create { form, path: (&*new.path).into(), data: data.as_deref(), acl, flags });
    let path = match Session::open(caller, &context.server)?.change(&request, &new.path)? {
        Response::Path { path } | Response::PathAndStat { path, .. } => path,
        _ => new.path.clone(),
    };
    ApiResponse::with_status(StatusCode::CREATED, &json!({ "path": path }))
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct SetDataBody {
    path: String,
    /// An explicit null sets the data to null. Omitting both `text` and `base64` is an error.
    #[serde(default, deserialize_with = "given")]
    text: Option<Option<String>>,
    base64: Option<String>,
    version: Option<i32>,
    czxid: Option<HexZxid>,
}

/// A zxid as responses show it.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "String")]
struct HexZxid(Zxid);

impl TryFrom<String> for HexZxid {
    type Error = &'static str;

    fn try_from(text: String) -> Result<HexZxid, &'static str> {
        text.strip_prefix("0x").and_then(Zxid::from_hex).map(HexZxid).ok_or("expected a zxid such as 0x1f")
    }
}

/// Executes one write, if `czxid` has created the znode.
fn change_same(
    session: &mut Session,
    path: &str,
    HexZxid(czxid): HexZxid,
    write: WriteOp<'_>,
) -> Result<Option<OpResult>> {
    let results = session.multi(vec![(path, Some(czxid), write)])?;
    Ok(results.map_err(|(_, code)| ApiError::refused(code, path))?.pop())
}

/// Distinguishes an explicit null from a missing field.
fn given<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Option<String>>, D::Error> {
    Option::deserialize(field).map(Some)
}

#[derive(Serialize)]
struct Changed<'a> {
    path: &'a str,
    version: i32,
}

pub(in super::super) fn set(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    let SetDataBody { path, text, base64, version, czxid } = call.body()?;
    valid(&path)?;
    if text.is_none() && base64.is_none() {
        return Err(ApiError::bad_request(
            "missing data: specify text or base64, or \"text\": null for none",
        ));
    }
    let data = bytes(text.flatten(), base64)?;
    check_size(data.as_deref(), context)?;
    let version = version.unwrap_or(ANY_VERSION);
    let (mut session, data) = (Session::open(caller, &context.server)?, data.as_deref());
    let version = match czxid {
        Some(czxid) => match change_same(
            &mut session,
            &path,
            czxid,
            WriteOp::SetData { path: (&*path).into(), data, version },
        )? {
            Some(OpResult::SetData { stat }) => stat.version,
            _ => version,
        },
        None => match session.change(&Request::SetData { path: (&*path).into(), data, version }, &path)? {
            Response::Stat { stat } => stat.version,
            _ => version,
        },
    };
    ApiResponse::json(&Changed { path: &path, version })
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct SetAclBody {
    path: String,
    acl: Vec<AclJson>,
    version: Option<i32>,
    czxid: Option<HexZxid>,
}

pub(in super::super) fn set_acl(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    let SetAclBody { path, acl, version, czxid } = call.body()?;
    valid(&path)?;
    let version = version.unwrap_or(ANY_VERSION);
    let request = Request::SetAcl { path: (&*path).into(), acl: Some(entries(&acl)?), version };
    // Opening the session has brought this server up to date. No multi can set an ACL, so the check is a step of its own.
    let mut session = Session::open(caller, &context.server)?;
    if let Some(HexZxid(czxid)) = czxid
        && context.server.state.read()?.lookup(&path).is_some_and(|znode| znode.stat().czxid != czxid)
    {
        return Err(ApiError::refused(ErrorCode::BadVersion, &path));
    }
    let version = match session.change(&request, &path)? {
        Response::Stat { stat } => stat.aversion,
        _ => version,
    };
    ApiResponse::json(&Changed { path: &path, version })
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct DeleteBody {
    path: String,
    version: Option<i32>,
    czxid: Option<HexZxid>,
    #[serde(default)]
    recursive: bool,
    /// That of the preview.
    zxid: Option<HexZxid>,
}

pub(in super::super) fn delete(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    let DeleteBody { path, version, czxid, recursive, zxid } = call.body()?;
    valid(&path)?;
    if recursive && (version.is_some() || czxid.is_some()) {
        return Err(ApiError::bad_request("recursive excludes version and czxid: use zxid"));
    } else if recursive {
        return delete_all(&path, zxid.map(|it| it.0), caller, context);
    } else if zxid.is_some() {
        return Err(ApiError::bad_request("zxid needs recursive: use czxid"));
    }
    let (mut session, version) = (Session::open(caller, &context.server)?, version.unwrap_or(ANY_VERSION));
    match czxid {
        Some(czxid) => {
            drop(change_same(&mut session, &path, czxid, WriteOp::Delete { path: (&*path).into(), version })?)
        }
        None => drop(session.change(&Request::Delete { path: (&*path).into(), version }, &path)?),
    }
    ApiResponse::json(&json!({ "deleted": 1, "is_complete": true }))
}

/// Deletes `top` and its descendants in batched transactions. With `shown`, it deletes no znode that was created after that zxid.
fn delete_all(top: &str, shown: Option<Zxid>, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    if top == "/" {
        return Err(ApiError::bad_request("/ cannot be deleted: delete its children instead"));
    }
    // Opening the session brings this server up to date.
    let mut session = Session::open(caller, &context.server)?;
    let found = Subtree::walk(context, caller, top, subtree::MAX_ZNODES)?;
    if shown.is_some_and(|shown| found.newest > shown) {
        return Err(subtree_changed(top));
    }
    let began = Instant::now();
    let (mut deleted, mut is_complete) = (0, found.is_complete());
    for batch in batches(found.removable().map(|(path, czxid)| (path, shown.and(czxid)))) {
        // Always delete at least one batch, so that repeating the request makes progress.
        if deleted > 0 && began.elapsed() > TIME_BUDGET {
            is_complete = false;
            break;
        }
        deleted += delete_batch(&mut session, &batch).map_err(|error| match error.code {
            "not_empty" | "bad_version" if shown.is_some() => subtree_changed(top),
            _ => error,
        })?;
    }
    ApiResponse::json(&json!({ "deleted": deleted, "is_complete": is_complete }))
}

fn subtree_changed(top: &str) -> ApiError {
    let message = format!(
        "{top} has new znodes since the preview. The deletion has stopped, and they were not deleted."
    );
    ApiError::new(
        StatusCode::CONFLICT,
        "subtree_changed",
        message,
        "Check the new preview, and confirm again.",
    )
}

/// A path, and the transaction that must have created its znode.
type Doomed<'p> = (&'p str, Option<Zxid>);

/// Deletes a batch in one multi, or znode by znode if some were deleted concurrently. Returns the number deleted.
fn delete_batch(session: &mut Session, batch: &[Doomed<'_>]) -> Result<usize> {
    let all = batch
        .iter()
        .map(|&(path, czxid)| (path, czxid, WriteOp::Delete { path: path.into(), version: ANY_VERSION }));
    match session.multi(all.collect())? {
        Ok(_) => Ok(batch.len()),
        Err((_, ErrorCode::NoNode)) if batch.len() == 1 => Ok(0),
        Err((_, ErrorCode::NoNode)) => batch.chunks(1).map(|one| delete_batch(session, one)).sum(),
        Err((at, code)) => Err(ApiError::refused(code, batch[at].0)),
    }
}

fn batches<'p>(znodes: impl Iterator<Item = Doomed<'p>>) -> impl Iterator<Item = Vec<Doomed<'p>>> {
    let mut znodes = znodes.peekable();
    std::iter::from_fn(move || {
        let mut batch = vec![znodes.next()?];
        let mut bytes = batch[0].0.len();
        while batch.len() < BATCH
            && let Some(znode) = znodes.next_if(|(path, _)| bytes + path.len() <= BATCH_BYTES)
        {
            bytes += znode.0.len();
            batch.push(znode);
        }
        Some(batch)
    })
}
