//! Pod names and the desired replicas of the StatefulSet.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use hyper::StatusCode;
use ostler_tls::{StoreFile, TlsSettings};
use serde::Deserialize;
use serde_json::Value;

use super::args::PodArgs;
use super::http::{Endpoint, HttpError};
use super::{ReconcileError, Result};

/// A pod of a StatefulSet, by its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Pod {
    set: String,
    pub(super) ordinal: i64,
}

impl Pod {
    /// Returns the id of this pod's server.
    pub(super) fn server(&self) -> i64 {
        self.ordinal + 1
    }

    /// Another pod of the same StatefulSet.
    pub(super) fn sibling(&self, ordinal: i64) -> Pod {
        Pod { set: self.set.clone(), ordinal }
    }
}

impl FromStr for Pod {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Pod, &'static str> {
        let parts = name.rsplit_once('-').filter(|(set, _)| !set.is_empty());
        let pod = parts.and_then(|(set, ordinal)| {
            Some(Pod { set: set.to_owned(), ordinal: ordinal.parse::<u32>().ok()?.into() })
        });
        pod.ok_or("expected the name of a StatefulSet's pod, such as ostler-0")
    }
}

impl fmt::Display for Pod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.set, self.ordinal)
    }
}

/// The fields of a StatefulSet resource that are used here.
#[derive(Debug, Deserialize)]
struct StatefulSetResource {
    metadata: Metadata,
    spec: Spec,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    deletion_timestamp: Option<String>,
}

#[derive(Debug, Deserialize)]
struct Spec {
    replicas: Option<i64>,
    ordinals: Option<Ordinals>,
}

#[derive(Debug, Deserialize)]
struct Ordinals {
    #[serde(default)]
    start: i64,
}

impl StatefulSetResource {
    /// Returns the desired ordinals. `None` if the set is being deleted or scaled to zero: the ensemble stops and its
    /// membership is kept.
    fn pods(&self) -> Option<Range<i64>> {
        let start = self.spec.ordinals.as_ref().map_or(0, |ordinals| ordinals.start);
        let pods = start..start + self.spec.replicas.unwrap_or(1);
        (self.metadata.deletion_timestamp.is_none() && !pods.is_empty()).then_some(pods)
    }
}

/// Kubernetes API client for this pod's StatefulSet.
pub(super) struct StatefulSet<'a>(&'a PodArgs);

impl<'a> StatefulSet<'a> {
    pub(super) fn new(args: &'a PodArgs) -> Self {
        StatefulSet(args)
    }

    /// Fetches the desired ordinals. `None` if all pods are terminating.
    pub(super) async fn pods(&self) -> Result<Option<Range<i64>>> {
        let StatefulSet(args) = self;
        let path = |name: &str| args.credentials.join(name);
        // Read on every call: Kubernetes rotates these files while the pod runs.
        let read = |name: &str| {
            let text = ostler_values::file::read_to_string(&path(name))
                .map_err(|error| unusable(&path(name), &error))?;
            Ok::<_, ReconcileError>(text.trim().to_owned())
        };
        let (token, namespace) = (read("token")?, read("namespace")?);
        let settings =
            TlsSettings { trust_store: Some(StoreFile::new(path("ca.crt"))), ..TlsSettings::default() };
        let tls = settings.client().map_err(|error| unusable(&path("ca.crt"), &error))?.config;
        let server = Endpoint { host: args.api_host.clone(), port: args.api_port, tls: Some(tls) };
        let place = format!("/apis/apps/v1/namespaces/{namespace}/statefulsets/{}", args.pod.set);
        let answer = server.get(&place, Some(&format!("Bearer {token}"))).await;
        let (status, body) = answer.map_err(ReconcileError::Kubernetes)?;
        match status {
            StatusCode::NOT_FOUND => Ok(None),
            StatusCode::OK => match StatefulSetResource::deserialize(&body) {
                Ok(description) => Ok(description.pods()),
                Err(error) => {
                    Err(ReconcileError::Refused(format!("the response is not a StatefulSet ({error})")))
                }
            },
            _ => {
                let why = body.get("message").and_then(Value::as_str).unwrap_or_default();
                Err(refusal(status, why))
            }
        }
    }
}

/// Classifies an error response as permanent or transient.
fn refusal(status: StatusCode, why: &str) -> ReconcileError {
    let message = format!("{status} {why}").trim().to_owned();
    match status {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => ReconcileError::Refused(message),
        // The API server is overloaded or starting.
        _ => ReconcileError::Kubernetes(HttpError::Other(message)),
    }
}

fn unusable(path: &std::path::Path, error: &dyn fmt::Display) -> ReconcileError {
    ReconcileError::File(path.display().to_string(), error.to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pod_names_are_parsed() {
        let pod: Pod = "my-zk-12".parse().unwrap();
        assert_eq!((pod.server(), pod.to_string()), (13, "my-zk-12".to_owned()));
        assert_eq!(pod.sibling(0).to_string(), "my-zk-0");
        for wrong in ["", "ostler", "-1", "ostler-", "ostler-x", "ostler--1x"] {
            assert!(wrong.parse::<Pod>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn only_permission_errors_are_permanent() {
        assert!(matches!(refusal(StatusCode::FORBIDDEN, "no"), ReconcileError::Refused(_)));
        let busy = refusal(StatusCode::TOO_MANY_REQUESTS, "later");
        assert!(matches!(busy, ReconcileError::Kubernetes(_)), "{busy}");
    }

    #[test]
    fn replica_count_applies_unless_all_pods_terminate() {
        let pods = |json: Value| StatefulSetResource::deserialize(&json).unwrap().pods();
        assert_eq!(pods(json!({"metadata": {"name": "x"}, "spec": {"replicas": 3}})), Some(0..3));
        assert_eq!(pods(json!({"metadata": {}, "spec": {}})), Some(0..1));
        assert_eq!(
            pods(json!({"metadata": {}, "spec": {"replicas": 2, "ordinals": {"start": 5}}})),
            Some(5..7)
        );
        assert_eq!(pods(json!({"metadata": {}, "spec": {"replicas": 0}})), None, "stopped, not scaled away");
        let deleted =
            json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}, "spec": {"replicas": 3}});
        assert_eq!(pods(deleted), None);
    }
}
