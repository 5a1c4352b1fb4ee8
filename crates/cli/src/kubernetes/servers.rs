//! Reads the membership from the servers' HTTP API and plans the next change towards the desired pods.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use hyper::StatusCode;
use ostler_types::quorum::Quorum;
use serde::Deserialize;
use serde_json::{Value, json};

use super::args::PodArgs;
use super::http::{Endpoint, HttpError};
use super::pods::Pod;
use super::{ReconcileError, Result};

const MEMBERS: &str = "/api/v1/members";

/// Response of `GET /api/v1/members`.
#[derive(Debug, Deserialize)]
pub(super) struct Ensemble {
    version: String,
    members: Vec<Member>,
    /// The membership change in progress, if any.
    change: Option<Value>,
}

#[derive(Debug, Deserialize)]
struct Member {
    id: i64,
    /// The value of `server.N=`. `None` for a server that is still joining.
    line: Option<String>,
    state: String,
}

/// Difference between the current members and the desired pods.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Difference {
    /// New pods, and the lines of their servers.
    pub(super) joining: Vec<(Pod, String)>,
    pub(super) removal: Option<Step>,
}

/// The state of this pod's server.
pub(super) enum Role {
    Leads,
    Follows,
    /// It is not ready.
    Waits,
}

/// One membership change.
#[derive(Debug, PartialEq)]
pub(super) enum Step {
    Add(i64, String),
    Remove(Vec<i64>),
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::Add(server, _) => {
                write!(f, "scale-up: adding server {server} to the ensemble")
            }
            Step::Remove(servers) => {
                let numbers: Vec<_> = servers.iter().map(i64::to_string).collect();
                write!(f, "scale-down: removing server {} from the ensemble", numbers.join(", "))
            }
        }
    }
}

impl Ensemble {
    fn lines(&self) -> BTreeMap<i64, &str> {
        self.members.iter().filter_map(|member| Some((member.id, member.line.as_deref()?))).collect()
    }

    /// Returns the ordinals that the members have if they are pods.
    pub(super) fn ordinals(&self) -> Vec<i64> {
        self.members.iter().map(|member| member.id - 1).filter(|&ordinal| ordinal >= 0).collect()
    }

    pub(super) fn is_changing(&self) -> bool {
        self.change.is_some()
    }

    /// Whether `server` is serving, which means that its view of the membership is current.
    fn is_served_by(&self, server: i64) -> bool {
        self.members.iter().any(|member| member.id == server && member.state == "serving")
    }

    /// Compares the members with the desired ordinals. `me` is a pod whose server is a member. Servers outside its
    /// StatefulSet are ignored.
    pub(super) fn diff_with(&self, me: &Pod, domain: &str, pods: &Range<i64>) -> Result<Difference> {
        let lines = self.lines();
        let own = lines.get(&me.server()).copied().unwrap_or_default();
        let Some(ports) = own.strip_prefix(&format!("{me}.{domain}")).filter(|rest| rest.starts_with(':'))
        else {
            return Err(ReconcileError::MemberMismatch(me.server(), own.to_owned()));
        };
        let new = pods.clone().map(|ordinal| me.sibling(ordinal));
        let new = new.filter(|pod| !lines.contains_key(&pod.server()));
        let joining: Vec<_> = new
            .map(|pod| {
                let line = format!("{pod}.{domain}{ports}");
                (pod, line)
            })
            .collect();
        let is_gone = |&(&server, line): &(&i64, &&str)| {
            let pod = me.sibling(server - 1);
            !pods.contains(&pod.ordinal) && line.starts_with(&format!("{pod}.{domain}:"))
        };
        let leaving: Vec<i64> = lines.iter().filter(is_gone).map(|(&server, _)| server).collect();
        // While pods still have to join, defer removals until the remaining members form a majority.
        let is_early = !joining.is_empty() && !Quorum::of(lines.len()).is_met_without(leaving.len());
        let removal = (!leaving.is_empty() && !is_early).then_some(Step::Remove(leaving));
        Ok(Difference { joining, removal })
    }

    /// Builds the request that applies `step`, conditional on the version that was compared.
    pub(super) fn after(&self, step: &Step) -> Value {
        let mut lines = self.lines();
        match step {
            Step::Add(server, line) => _ = lines.insert(*server, line),
            Step::Remove(servers) => lines.retain(|server, _| !servers.contains(server)),
        }
        let members = lines.iter().map(|(server, line)| format!("server.{server}={line}"));
        json!({ "members": members.collect::<Vec<_>>(), "version": self.version })
    }
}

/// Client for the admin HTTP API of the pods' servers.
pub(super) struct Servers<'a>(&'a PodArgs);

impl<'a> Servers<'a> {
    pub(super) fn new(args: &'a PodArgs) -> Self {
        Servers(args)
    }

    fn own(&self) -> Endpoint {
        Endpoint { host: "127.0.0.1".to_owned(), port: self.0.admin_port, tls: None }
    }

    fn of(&self, pod: &Pod) -> Endpoint {
        Endpoint { host: format!("{pod}.{}", self.0.service), port: self.0.admin_port, tls: None }
    }

    pub(super) async fn role(&self) -> Role {
        match self.own().get("/readyz", None).await {
            Ok((_, body)) if matches!(body["role"].as_str(), Some("leader" | "standalone")) => Role::Leads,
            Ok((StatusCode::OK, _)) => Role::Follows,
            _ => Role::Waits,
        }
    }

    /// Fetches the membership from this pod's server.
    pub(super) async fn own_view(&self) -> Result<Ensemble, HttpError> {
        view(&self.own()).await
    }

    /// Whether the server of a pod runs, member or not.
    pub(super) async fn is_up(&self, pod: &Pod) -> bool {
        matches!(self.of(pod).get("/livez", None).await, Ok((StatusCode::OK, _)))
    }

    /// Whether the pod's server is serving with a membership that excludes `server`.
    pub(super) async fn has_removed(&self, pod: &Pod, server: i64) -> bool {
        let view = view(&self.of(pod)).await;
        view.is_ok_and(|ensemble| {
            ensemble.is_served_by(pod.server()) && !ensemble.lines().contains_key(&server)
        })
    }

    /// Starts a membership change. Fails if another is in progress.
    pub(super) async fn change(&self, identity: &str, wanted: &Value) -> Result<()> {
        let answer = self.own().post(MEMBERS, &format!("digest {identity}"), wanted).await;
        let (status, body) = answer.map_err(|error| ReconcileError::ChangeFailed(error.to_string()))?;
        if status.is_success() {
            return Ok(());
        }
        let text = |name: &str| body["error"][name].as_str().unwrap_or_default();
        Err(ReconcileError::ChangeFailed(format!("{} {}", text("message"), text("remedy"))))
    }
}

async fn view(server: &Endpoint) -> Result<Ensemble, HttpError> {
    let (_, body) = server.get(MEMBERS, None).await?;
    Ensemble::deserialize(&body).map_err(|error| HttpError::Other(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PORTS: &str = ":2888:3888:participant;0.0.0.0:2181";

    fn ensemble(servers: &[i64]) -> Ensemble {
        let line = |server: i64| format!("zk-{}.pods{PORTS}", server - 1);
        let member = |&server: &i64| json!({"id": server, "line": line(server), "state": "serving"});
        let members: Vec<_> = servers.iter().map(member).collect();
        Ensemble::deserialize(json!({"version": "10a", "members": members})).unwrap()
    }

    /// Returns the ids of the servers to add and to remove.
    fn difference(servers: &[i64], pods: Range<i64>) -> (Vec<i64>, Vec<i64>) {
        let me = Pod::sibling(&"zk-0".parse().unwrap(), servers[0] - 1);
        let Difference { joining, removal } = ensemble(servers).diff_with(&me, "pods", &pods).unwrap();
        let leaving = match removal {
            Some(Step::Remove(servers)) => servers,
            _ => Vec::new(),
        };
        (joining.iter().map(|(pod, _)| pod.server()).collect(), leaving)
    }

    #[test]
    fn members_follow_the_pods() {
        assert_eq!(difference(&[1, 2, 3], 0..3), (vec![], vec![]));
        assert_eq!(difference(&[1, 2, 3], 0..5), (vec![4, 5], vec![]));
        assert_eq!(difference(&[1, 2, 3, 4, 5], 0..3), (vec![], vec![4, 5]));
        assert_eq!(difference(&[1, 2, 3, 4, 5], 0..1), (vec![], vec![2, 3, 4, 5]));
        assert_eq!(difference(&[1, 2, 3, 5], 0..4), (vec![4], vec![5]));
    }

    #[test]
    fn new_ordinals_join_before_old_ones_are_removed() {
        assert_eq!(difference(&[1, 2, 3], 3..6), (vec![4, 5, 6], vec![]));
        assert_eq!(difference(&[1, 2, 3, 4], 3..6), (vec![5, 6], vec![]));
        assert_eq!(difference(&[1, 2, 3, 4, 5, 6], 3..6), (vec![], vec![1, 2, 3]));
    }

    #[test]
    fn a_request_has_all_members_and_the_version_they_were_read_in() {
        let ensemble = ensemble(&[1, 2]);
        let me: Pod = "zk-1".parse().unwrap();
        let joining = ensemble.diff_with(&me, "pods", &(0..3)).unwrap().joining;
        let (pod, line) = &joining[0];
        assert_eq!((pod.to_string(), line.clone()), ("zk-2".to_owned(), format!("zk-2.pods{PORTS}")));
        let all = |servers: &[i64]| {
            let lines = servers.iter().map(|server| format!("server.{server}=zk-{}.pods{PORTS}", server - 1));
            json!({"members": lines.collect::<Vec<_>>(), "version": "10a"})
        };
        assert_eq!(ensemble.after(&Step::Add(3, line.clone())), all(&[1, 2, 3]));
        assert_eq!(ensemble.after(&Step::Remove(vec![1])), all(&[2]));
    }

    #[test]
    fn servers_outside_the_stateful_set_are_ignored() {
        let mut mixed = ensemble(&[1, 2, 3, 9]);
        mixed.members[3].line = Some(format!("vm1.example.com{PORTS}"));
        let me: Pod = "zk-0".parse().unwrap();
        assert_eq!(mixed.diff_with(&me, "pods", &(0..3)).unwrap(), Difference::default());
        let elsewhere = mixed.diff_with(&me, "other", &(0..3)).unwrap_err().to_string();
        assert!(elsewhere.contains("member 1") && elsewhere.contains("ostler reconfig"), "{elsewhere}");
    }
}
