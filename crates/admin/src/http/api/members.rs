//! `/api/v1/members`: the ensemble's membership, and reconfiguration.

use std::collections::BTreeMap;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use hyper::StatusCode;
use ostler_tree::{Membership, PendingChange};
use ostler_types::member::ServerSpec;
use ostler_types::{ErrorCode, Perms, ServerId};
use ostler_wire::Request;
use serde::{Deserialize, Serialize};

use super::call::{ApiResponse, Call};
use super::local_session::Session;
use crate::health::overview::{Member, Quorum};
use crate::http::{ApiError, Caller, Context, Need, Result};
use crate::views::reconfigurations::ReconfigOutcome;

const CONFIG: &str = "/zookeeper/config";
/// Time that a request waits for its reconfiguration before it returns 202. Most rejections arrive immediately.
const RESPONSE_WAIT: Duration = Duration::from_secs(2);
/// Timeout for a reconfiguration. A new server may have to fetch a large snapshot.
const RECONFIG_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);

#[derive(Serialize)]
struct Page<'a> {
    version: String,
    members: Vec<MemberJson<'a>>,
    quorum: Quorum,
    #[serde(skip_serializing_if = "Option::is_none")]
    change: Option<Change>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_change: Option<ReconfigOutcome>,
    may_change: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    why_not: Option<String>,
}

#[derive(Serialize)]
struct MemberJson<'a> {
    #[serde(flatten)]
    member: &'a Member,
    /// The server specification after `server.N=`.
    #[serde(skip_serializing_if = "Option::is_none")]
    line: Option<String>,
}

/// A reconfiguration in progress.
#[derive(Debug, PartialEq, Serialize)]
struct Change {
    since_ms: i64,
    text: String,
    joining: Vec<i64>,
    leaving: Vec<i64>,
}

/// Returns the reason why `caller` cannot change the membership, if any.
pub(super) fn why_not(caller: &Caller, context: &Context) -> Option<String> {
    if context.server.state.membership().members.is_empty() {
        let text = "The server is standalone: its configuration has no server.N lines, or a single one and \
         reconfigEnabled=false.";
        return Some(text.to_owned());
    }
    let may_see_znodes = context.check(Need::Znodes, caller).is_ok();
    let Ok(state) = context.server.state.read() else { return Some("This server is stopping.".to_owned()) };
    if !state.settings().reconfig_enabled {
        return Some("Set reconfigEnabled=true in the configuration of every server.".to_owned());
    }
    let may_write = may_see_znodes
        && state
            .lookup(CONFIG)
            .is_some_and(|config| state.is_allowed(&config, Perms::WRITE, &caller.identities));
    (!may_write).then(|| {
        format!(
            "Permission denied: changing the membership needs the super user or write access to {CONFIG}."
        )
    })
}

/// Describes the pending reconfiguration, with the progress that the leader reports.
fn change(membership: &Membership, since_ms: i64, behind: impl Fn(i64) -> Option<String>) -> Option<Change> {
    let pending = membership.pending.as_ref()?;
    let ids = |ids: Vec<ServerId>| ids.into_iter().map(ServerId::get).collect::<Vec<i64>>();
    let (joining, leaving) = match &pending.change {
        PendingChange::Reconfig { target, .. } => {
            let (now, then) = (membership.by_id(&membership.members), membership.by_id(target));
            let is_new = |id: &ServerId| now.get(id).is_none_or(|member| member.spec != then[id].spec);
            let joining = then.keys().copied().filter(is_new).collect();
            (ids(joining), ids(now.keys().copied().filter(|id| !then.contains_key(id)).collect()))
        }
        PendingChange::Replace { server, .. } => (ids(vec![membership.id_of(*server)]), Vec::new()),
    };
    let joins = joining.iter().map(|&id| {
        let how = behind(id).unwrap_or_else(|| "it is not running or is unreachable".to_owned());
        format!("server {id} is joining: {how}")
    });
    let leaves = leaving.iter().map(|id| format!("server {id} is leaving"));
    let text = joins.chain(leaves).collect::<Vec<_>>().join("; ");
    Some(Change { since_ms, text, joining, leaving })
}

pub(super) fn get(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    call.query().finish()?;
    show(StatusCode::OK, caller, context)
}

fn show(status: StatusCode, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    let overview = context.overview();
    let why_not = why_not(caller, context);
    let last_change = context.reconfigurations.last();
    let membership = &context.server.state.membership();
    let since_ms =
        context.reconfigurations.since_ms(membership.pending.as_ref().map(|pending| pending.begun));
    let lines = membership.by_id(&membership.members);
    let line = |id: i64| {
        lines.iter().find(|(known, _)| known.get() == id).map(|(_, member)| member.spec.to_string())
    };
    let page = Page {
        version: format!("{:x}", membership.version.0),
        members: overview.members.iter().map(|member| MemberJson { member, line: line(member.id) }).collect(),
        quorum: overview.quorum,
        change: change(membership, since_ms, |id| overview.progress.get(&id).cloned()),
        last_change,
        may_change: why_not.is_none(),
        why_not,
    };
    ApiResponse::with_status(status, &page)
}

/// The body of a reconfiguration request. The fields match the arguments of `ostler reconfig`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ReconfigBody {
    #[serde(default)]
    joining: Vec<String>,
    #[serde(default)]
    leaving: Vec<i64>,
    members: Option<Vec<String>>,
    version: Option<String>,
}

/// The lists of a reconfig request: joining servers, leaving servers and the complete membership.
type ReconfigLists = (Option<String>, Option<String>, Option<String>);

impl ReconfigBody {
    fn lists(&self) -> Result<ReconfigLists> {
        let list = |items: Vec<String>| (!items.is_empty()).then(|| items.join(","));
        let lines = self.joining.iter().chain(self.members.iter().flatten());
        if let Some(line) = lines.clone().find(|line| !line.starts_with("server.") || line.contains(',')) {
            return Err(ApiError::bad_request(format!("{line:?}: expected server.N=host:2888:3888;2181")));
        }
        match &self.members {
            Some(members) if self.joining.is_empty() && self.leaving.is_empty() => {
                Ok((None, None, list(members.clone())))
            }
            Some(_) => Err(ApiError::bad_request("members cannot be combined with joining or leaving")),
            None if self.joining.is_empty() && self.leaving.is_empty() => {
                Err(ApiError::bad_request("nothing to change: specify joining, leaving or members"))
            }
            None => {
                let leaving = self.leaving.iter().map(i64::to_string).collect();
                Ok((list(self.joining.clone()), list(leaving), None))
            }
        }
    }

    /// Whether a joining server has only a TLS client port. ZooKeeper's protocol allows that only in a complete member
    /// list.
    fn needs_all_members(&self) -> bool {
        self.joining.iter().filter_map(|line| member(line)).any(|(_, spec)| spec.client.is_none())
    }

    /// Returns the complete member list after the requested servers have left and joined.
    fn all_members(&self, membership: &Membership) -> Result<String> {
        let now = membership.by_id(&membership.members).into_iter();
        let mut specs: BTreeMap<ServerId, ServerSpec> =
            now.map(|(id, member)| (id, member.spec.clone())).collect();
        specs.retain(|id, _| !self.leaving.contains(&id.get()));
        for line in &self.joining {
            let wrong =
                || ApiError::bad_request(format!("{line:?}: expected server.N={}", ServerSpec::EXPECTED));
            specs.extend([member(line).ok_or_else(wrong)?]);
        }
        Ok(specs.iter().map(|(id, spec)| format!("server.{id}={spec}")).collect::<Vec<_>>().join(","))
    }

    fn version(&self) -> Result<i64> {
        let Some(version) = &self.version else { return Ok(-1) };
        let wrong =
            |_| ApiError::bad_request(format!("version {version:?}: expected the version that GET returns"));
        i64::from_str_radix(version, 16).map_err(wrong)
    }
}

/// Parses a `server.N=...` line.
fn member(line: &str) -> Option<(ServerId, ServerSpec)> {
    let (id, spec) = line.strip_prefix("server.")?.split_once('=')?;
    Some((id.trim().parse().ok()?, ServerSpec::parse(spec.trim())?))
}

fn refused(code: ErrorCode) -> ApiError {
    let error = |status, word: &'static str, remedy: &str| {
        ApiError::new(status, word, format!("The change was refused: {code}."), remedy)
    };
    match code {
        ErrorCode::NoAuth => ApiError::refused(code, CONFIG),
        ErrorCode::BadVersion => {
            error(StatusCode::CONFLICT, "bad_version", "The membership has changed. Read it again and retry.")
        }
        ErrorCode::ReconfigInProgress => {
            error(StatusCode::CONFLICT, "change_in_progress", "Wait for the change in progress to finish.")
        }
        ErrorCode::NewConfigNoQuorum => error(
            StatusCode::CONFLICT,
            "no_quorum",
            "Start the servers of the new membership first: a majority of them must be running.",
        ),
        ErrorCode::ReconfigDisabled => {
            let remedy = "Set reconfigEnabled=true in the configuration of every server.";
            error(StatusCode::FORBIDDEN, "not_allowed", remedy)
        }
        _ => error(
            StatusCode::BAD_REQUEST,
            "bad_request",
            "Each server line needs a quorum, an election and a client port, addresses must be unique, and \
             at least one voter must remain.",
        ),
    }
}

/// Starts a reconfiguration. It may complete much later; `last_change` reports the outcome.
pub(super) fn set(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    let body: ReconfigBody = call.body()?;
    let ((mut joining, mut leaving, mut members), mut config_id) = (body.lists()?, body.version()?);
    if let Some(why) = why_not(caller, context) {
        return Err(caller.refusal(&why));
    }
    if body.needs_all_members() {
        if context.server.secure_port.is_none() {
            let text = "a joining server has no client port: add ;CLIENTPORT to its line. The port is \
             optional only if clients connect with TLS (secureClientPort)";
            return Err(ApiError::bad_request(text));
        }
        let membership = &context.server.state.membership();
        (joining, leaving, members) = (None, None, Some(body.all_members(membership)?));
        // Require the current version, because a concurrent reconfiguration would make this list stale.
        config_id = if config_id == -1 { membership.version.0 } else { config_id };
    }
    let mut session = Session::open(caller, &context.server)?;
    let changes = context.reconfigurations.clone();
    let (sender, end) = channel();
    let work = move || {
        let request = Request::Reconfig {
            joining: joining.as_deref().map(Into::into),
            leaving: leaving.as_deref().map(Into::into),
            new_members: members.as_deref().map(Into::into),
            config_id,
        };
        let error = match session.call(&request, Instant::now() + RECONFIG_TIMEOUT) {
            Ok(Ok(_)) => None,
            Ok(Err(code)) => Some(refused(code)),
            Err(error) => Some(ApiError::unknown(error)),
        };
        changes.ended(error.as_ref().map(ApiError::json));
        // The HTTP request may already have returned.
        let _ = sender.send(error);
    };
    let isolated = move || ostler_platform::side_task::catch(work);
    let spawned = std::thread::Builder::new().name("ostler-reconfig".to_owned()).spawn(isolated);
    spawned.map_err(|error| ApiError::not_serving(format!("Failed to start the change: {error}.")))?;
    let ended = end.recv_timeout(RESPONSE_WAIT);
    context.caches.overview.invalidate();
    match ended {
        Ok(Some(error)) => Err(error),
        Ok(None) => show(StatusCode::OK, caller, context),
        Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => {
            show(StatusCode::ACCEPTED, caller, context)
        }
    }
}

#[cfg(test)]
mod tests {
    use ostler_tree::{Member as TreeMember, PendingReconfig};
    use ostler_types::{Generation, Sequence, SessionId, Slot, WriteId, Zxid};

    use ostler_types::LogIndex;

    use super::*;

    fn members(all: &[(u8, &str)]) -> BTreeMap<Slot, TreeMember> {
        let spec = |host: &str| ServerSpec::parse(&format!("{host}:1:2;3")).unwrap();
        all.iter().map(|&(slot, host)| (Slot(slot), TreeMember { node: None, spec: spec(host) })).collect()
    }

    #[test]
    fn a_change_lists_joining_and_leaving_servers() {
        let id = WriteId { session: SessionId(1), generation: Generation(1), sequence: Sequence(1) };
        let target = members(&[(1, "a"), (3, "other"), (4, "d"), (5, "e")]);
        let membership = Membership {
            version: Zxid(1),
            members: members(&[(1, "a"), (2, "b"), (3, "c")]),
            pending: Some(PendingReconfig {
                begun: LogIndex(9),
                change: PendingChange::Reconfig { id, target },
            }),
            ..Membership::default()
        };
        let behind = |id| (id == 4).then(|| "it is 60 log entries behind".to_owned());
        let change = change(&membership, 7, behind).unwrap();
        assert_eq!((change.joining, change.leaving, change.since_ms), (vec![3, 4, 5], vec![2], 7));
        assert!(
            change.text.contains("server 4 is joining: it is 60 log entries behind; server 5"),
            "{}",
            change.text
        );
        assert!(change.text.ends_with("; server 2 is leaving"), "{}", change.text);
    }

    #[test]
    fn a_request_is_incremental_or_lists_all_members() {
        let lists = |json: &str| {
            serde_json::from_str::<ReconfigBody>(json).unwrap().lists().map_err(|error| error.code)
        };
        let line = "server.4=d:1:2;3";
        assert_eq!(
            lists(&format!(r#"{{"joining": ["{line}"], "leaving": [1, 2]}}"#)),
            Ok((Some(line.to_owned()), Some("1,2".to_owned()), None))
        );
        assert_eq!(lists(&format!(r#"{{"members": ["{line}"]}}"#)), Ok((None, None, Some(line.to_owned()))));
        for wrong in ["{}", r#"{"members": [], "leaving": [1]}"#, r#"{"joining": ["4=d:1:2;3"]}"#] {
            assert_eq!(lists(wrong), Err("bad_request"), "{wrong}");
        }
        let version = |text: &str| {
            ReconfigBody { version: Some(text.into()), ..serde_json::from_str("{}").unwrap() }.version()
        };
        assert_eq!(version("1000000ab"), Ok(0x1_0000_00ab));
        assert!(version("x").is_err());
    }

    #[test]
    fn a_server_without_a_client_port_joins_with_a_list_of_all() {
        let membership = Membership { members: members(&[(1, "a"), (2, "b")]), ..Membership::default() };
        let body = |json: &str| serde_json::from_str::<ReconfigBody>(json).unwrap();
        let with_tls = body(r#"{"joining": ["server.3=c:1:2:observer"], "leaving": [1]}"#);
        assert!(with_tls.needs_all_members());
        let all = "server.2=b:1:2:participant;0.0.0.0:3,server.3=c:1:2:observer";
        assert_eq!(with_tls.all_members(&membership).unwrap(), all);
        assert!(!body(r#"{"joining": ["server.3=c:1:2;3"]}"#).needs_all_members());
        let wrong = body(r#"{"joining": ["server.3=c:1:2", "server.4=d"]}"#);
        assert_eq!(wrong.all_members(&membership).unwrap_err().code, "bad_request");
    }
}
