//! Creates, updates and deletes znodes through a client session with the caller's identities.

use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use hyper::StatusCode;
use ostler_types::{CreateMode, ErrorCode};
use ostler_wire::multi::WriteOp;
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
    let SetDataBody { path, text, base64, version } = call.body()?;
    valid(&path)?;
    if text.is_none() && base64.is_none() {
        return Err(ApiError::bad_request(
            "missing data: specify text or base64, or \"text\": null for none",
        ));
    }
    let data = bytes(text.flatten(), base64)?;
    check_size(data.as_deref(), context)?;
    let version = version.unwrap_or(ANY_VERSION);
    let request = Request::SetData { path: (&*path).into(), data: data.as_deref(), version };
    let version = match Session::open(caller, &context.server)?.change(&request, &path)? {
        Response::Stat { stat } => stat.version,
        _ => version,
    };
    ApiResponse::json(&Changed { path: &path, version })
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct SetAclBody {
    path: String,
    acl: Vec<AclJson>,
    version: Option<i32>,
}

pub(in super::super) fn set_acl(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    let SetAclBody { path, acl, version } = call.body()?;
    valid(&path)?;
    let version = version.unwrap_or(ANY_VERSION);
    let request = Request::SetAcl { path: (&*path).into(), acl: Some(entries(&acl)?), version };
    let version = match Session::open(caller, &context.server)?.change(&request, &path)? {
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
    #[serde(default)]
    recursive: bool,
}

pub(in super::super) fn delete(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    let DeleteBody { path, version, recursive } = call.body()?;
    valid(&path)?;
    match (recursive, version) {
        (true, Some(_)) => Err(ApiError::bad_request("recursive and version are mutually exclusive")),
        (true, None) => delete_all(&path, caller, context),
        (false, version) => {
            let version = version.unwrap_or(ANY_VERSION);
            Session::open(caller, &context.server)?
                .change(&Request::Delete { path: (&*path).into(), version }, &path)?;
            ApiResponse::json(&json!({ "deleted": 1, "is_complete": true }))
        }
    }
}

/// Deletes `top` and its descendants in batched transactions.
fn delete_all(top: &str, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    if top == "/" {
        return Err(ApiError::bad_request("/ cannot be deleted: delete its children instead"));
    }
    let found = Subtree::walk(context, caller, top, subtree::MAX_ZNODES)?;
    let mut session = Session::open(caller, &context.server)?;
    let began = Instant::now();
    let (mut deleted, mut is_complete) = (0, found.is_complete());
    for batch in batches(found.removable()) {
        // Always delete at least one batch, so that repeating the request makes progress.
        if deleted > 0 && began.elapsed() > TIME_BUDGET {
            is_complete = false;
            break;
        }
        deleted += delete_batch(&mut session, &batch)?;
    }
    ApiResponse::json(&json!({ "deleted": deleted, "is_complete": is_complete }))
}

/// Deletes a batch in one multi, or znode by znode if some were deleted concurrently. Returns the number deleted.
fn delete_batch(session: &mut Session, batch: &[&str]) -> Result<usize> {
    let all = batch.iter().map(|&path| WriteOp::Delete { path: path.into(), version: ANY_VERSION });
    match session.multi(all.collect(), batch[0])? {
        None => Ok(batch.len()),
        Some((_, ErrorCode::NoNode)) => {
            let mut deleted = 0;
            for path in batch {
                let request = Request::Delete { path: (*path).into(), version: ANY_VERSION };
                match session.change(&request, path) {
                    Ok(_) => deleted += 1,
                    Err(error) if error.code == "no_node" => {}
                    Err(error) => return Err(error),
                }
            }
            Ok(deleted)
        }
        Some((at, code)) => Err(ApiError::refused(code, batch[at])),
    }
}

fn batches<'p>(paths: impl Iterator<Item = &'p str>) -> impl Iterator<Item = Vec<&'p str>> {
    let mut paths = paths.peekable();
    std::iter::from_fn(move || {
        let mut batch = vec![paths.next()?];
        let mut bytes = batch[0].len();
        while batch.len() < BATCH
            && let Some(path) = paths.next_if(|path| bytes + path.len() <= BATCH_BYTES)
        {
            bytes += path.len();
            batch.push(path);
        }
        Some(batch)
    })
}
