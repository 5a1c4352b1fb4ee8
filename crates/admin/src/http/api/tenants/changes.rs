//! Adds, changes and removes tenants, each with one multi in a client session of the caller.

use std::collections::BTreeMap;

use hyper::StatusCode;
use ostler_tree::acl::Network;
use ostler_tree::{State, TENANTS_ROOT, Tenant, TenantError, TenantWrite};
use ostler_types::{AuthId, CreateMode, ErrorCode, Perms, split_acl_entries};
use ostler_wire::multi::WriteOp;
use ostler_wire::{AclEntry, Create, CreateForm};
use serde::Deserialize;
use serde_json::json;

use super::super::local_session::Session;
use super::{Resource, describe};
use crate::http::api::call::{ApiResponse, Call};
use crate::http::{ApiError, Caller, Context, Result};

/// Number of times that a change is planned while concurrent changes make its multi fail.
const ATTEMPTS: usize = 20;

/// Missing fields keep their values.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ChangeBody {
    name: String,
    subtree: Option<String>,
    weight: Option<u32>,
    identities: Option<Vec<String>>,
    networks: Option<Vec<String>>,
    /// Null removes a limit.
    #[serde(default)]
    limits: BTreeMap<Resource, Option<u64>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RemoveBody {
    name: String,
}

/// The affected tenant, and the operations of the multi.
type Plan = (Tenant, Vec<TenantWrite>);

pub(in super::super) fn add(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    let body: ChangeBody = call.body()?;
    let subtree =
        body.subtree.as_deref().ok_or_else(|| ApiError::bad_request("the body: missing field `subtree`"))?;
    let tenant = execute(caller, context, |state| {
        if state.tenants().get(&body.name).is_some() {
            let message = format!("Tenant {} already exists.", body.name);
            let remedy = "Choose another name, or change that tenant.";
            return Err(ApiError::new(StatusCode::CONFLICT, "tenant_exists", message, remedy));
        }
        Ok(body.plan(Tenant::new(&body.name, subtree), state)?)
    })?;
    ApiResponse::with_status(StatusCode::CREATED, &describe(&tenant, caller, context)?)
}

pub(in super::super) fn set(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    let body: ChangeBody = call.body()?;
    let tenant = execute(caller, context, |state| {
        let tenant = existing(state, &body.name)?;
        if body.subtree.as_deref().is_some_and(|subtree| subtree != &*tenant.subtree) {
            return Err(ApiError::bad_request(
                "the subtree cannot be changed: remove the tenant and add it again",
            ));
        }
        Ok(body.plan(tenant.clone(), state)?)
    })?;
    ApiResponse::json(&describe(&tenant, caller, context)?)
}

pub(in super::super) fn remove(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    let RemoveBody { name } = call.body()?;
    let tenant = execute(caller, context, |state| {
        existing(state, &name).map(|tenant| (tenant.clone(), state.plan_tenant_removal(tenant)))
    })?;
    ApiResponse::json(&json!({ "name": name, "subtree": &*tenant.subtree }))
}

impl ChangeBody {
    fn plan(&self, mut tenant: Tenant, state: &State) -> Result<Plan, TenantError> {
        tenant.weight = self.weight.unwrap_or(tenant.weight);
        if let Some(texts) = &self.identities {
            tenant.identities = identities(texts)?;
        }
        if let Some(texts) = &self.networks {
            tenant.networks = networks(texts)?;
        }
        let mut size = state.size_limits(&tenant.subtree);
        for (resource, &limit) in &self.limits {
            match resource {
                Resource::Znodes => size.znodes = limit,
                Resource::Bytes => size.bytes = limit,
                Resource::Sessions => tenant.max_sessions = limit,
                Resource::Watches => tenant.max_watches = limit,
                Resource::WritesPerSecond => tenant.max_writes_per_second = limit,
            }
        }
        state.plan_tenant(&tenant, size).map(|writes| (tenant, writes))
    }
}

/// Each text may be a comma-separated list. A list stored as one identity would be valid, and match no client.
fn identities(texts: &[String]) -> Result<Vec<AuthId>, TenantError> {
    let parse = |text: &str| {
        let starts_another = |word: &str| Tenant::parse_identity(word).is_ok();
        if text.split([' ', ';']).skip(1).any(starts_another) {
            let expected = "commas between identities";
            return Err(TenantError::Invalid { what: "identity", value: text.to_owned(), expected });
        }
        Tenant::parse_identity(text)
    };
    texts.iter().flat_map(|text| split_acl_entries(text)).map(str::trim).map(parse).collect()
}

fn networks(texts: &[String]) -> Result<Vec<Network>, TenantError> {
    texts.iter().flat_map(|text| text.split(',')).map(str::trim).map(Tenant::parse_network).collect()
}

impl From<TenantError> for ApiError {
    fn from(error: TenantError) -> ApiError {
        let (status, code) = match error {
            TenantError::Invalid { .. } => (StatusCode::BAD_REQUEST, "bad_request"),
            TenantError::Unsupported => (StatusCode::CONFLICT, "upgrade_needed"),
            _ => (StatusCode::CONFLICT, "tenant_conflict"),
        };
        ApiError::new(status, code, error.to_string(), error.remedy())
    }
}

fn existing<'s>(state: &'s State, name: &str) -> Result<&'s Tenant> {
    state.tenants().get(name).map(|tenant| &**tenant).ok_or_else(|| {
        let message = format!("Tenant {name} not found.");
        ApiError::new(StatusCode::NOT_FOUND, "no_tenant", message, "`ostler tenant list` shows the tenants.")
    })
}

fn execute(caller: &Caller, context: &Context, plan: impl Fn(&State) -> Result<Plan>) -> Result<Tenant> {
    // Opening a session passes through the log, so the state then has every change that was acknowledged earlier.
    let mut session = Session::open(caller, &context.server)?;
    let mut refusal: Option<(Vec<TenantWrite>, ErrorCode, String)> = None;
    for _ in 0..ATTEMPTS {
        let (tenant, writes) = plan(&*context.server.state.read()?)?;
        if refusal.as_ref().is_some_and(|(tried, ..)| *tried == writes) {
            break;
        }
        match session.multi(writes.iter().map(|write| (TENANTS_ROOT, None, operation(write))).collect())? {
            Ok(_) => return Ok(tenant),
            Err((at, code)) => {
                let path = operation(&writes[at]).path().to_owned();
                refusal = Some((writes, code, path));
            }
        }
    }
    let (_, code, path) = refusal.expect("at least one attempt has failed");
    Err(ApiError::refused(code, &path))
}

fn operation(write: &TenantWrite) -> WriteOp<'_> {
    match write {
        TenantWrite::Create { path, data } => WriteOp::Create(Create {
            form: CreateForm::Create,
            path: path.into(),
            data: Some(data.as_bytes()),
            acl: Some(vec![AclEntry {
                perms: Perms::ALL,
                scheme: Some("world".into()),
                id: Some("anyone".into()),
            }]),
            flags: CreateMode::Persistent as i32,
        }),
        TenantWrite::SetData { path, data, version } => {
            WriteOp::SetData { path: path.into(), data: Some(data.as_bytes()), version: *version }
        }
        TenantWrite::Delete { path, version } => WriteOp::Delete { path: path.into(), version: *version },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_clients_is_never_stored_as_one() {
        let ids = |text: &str| {
            identities(&[text.to_owned()])
                .map(|all| all.into_iter().map(|id| id.id.to_string()).collect::<Vec<_>>())
        };
        assert_eq!(ids("sasl:bob,sasl:ann").unwrap(), ["bob", "ann"]);
        assert_eq!(ids("x509:CN=a b,O=c, sasl:ann").unwrap(), ["CN=a b,O=c", "ann"]);
        for wrong in ["sasl:bob,ann", "sasl:bob sasl:ann", "sasl:bob;sasl:ann"] {
            assert!(ids(wrong).is_err(), "{wrong}");
        }
        assert_eq!(networks(&["10.0.0.0/8, ::1".to_owned()]).unwrap().len(), 2);
    }
}
