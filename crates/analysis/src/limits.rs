//! The list of approaching limits (docs/reference/health.md, "Approaching limits").

mod kind;
mod line;
#[cfg(test)]
mod tests;
mod trend;
mod urgency;

use ostler_diagnosis::counted;
use ostler_diagnosis::health::sentence;
use serde::{Deserialize, Serialize};

pub use self::kind::LimitKind;
pub use self::trend::Trends;
pub use self::urgency::rank_notes;

/// Maximum number of entries of one kind.
pub const PER_KIND: usize = 10;
/// Servers compute the time that is left of one certificate up to this many seconds apart.
const SAME_EXPIRY_S: u64 = 5;

/// Whatever comes near a limit.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Subject {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// The address and the port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    /// The identities of a session, or the subject of a certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identity: Option<String>,
}

/// An entry of one server.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub struct Limit {
    pub kind: LimitKind,
    /// Empty if it is redacted.
    #[serde(flatten)]
    pub subject: Subject,
    /// In the unit of the kind.
    pub left: u64,
    /// At the current rate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seconds_left: Option<u64>,
    /// A counter that stands still, or is years from its limit. It is no warning: only the API and the metrics have it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_distant: bool,
}

/// An entry with its texts, for JSON.
#[derive(Clone, Debug, Serialize)]
pub struct Described {
    #[serde(flatten)]
    limit: Limit,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    servers: Vec<i64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_redacted: bool,
    title: &'static str,
    unit: &'static str,
    text: String,
    remedy: String,
}

impl Limit {
    pub fn new(kind: LimitKind, subject: Subject, left: u64) -> Limit {
        Limit { kind, subject, left, seconds_left: kind.is_certificate().then_some(left), is_distant: false }
    }

    /// Returns the entry for any caller. A handshake shows the server's certificate anyway.
    #[must_use]
    pub fn redacted(&self) -> Limit {
        let is_public = matches!(self.kind, LimitKind::ServerCertificate | LimitKind::AuthorityCertificate);
        Limit { subject: if is_public { self.subject.clone() } else { Subject::default() }, ..*self }
    }

    pub fn is_redacted(&self) -> bool {
        self.subject == Subject::default()
    }

    /// Names the subject, what is left, and the time.
    pub fn clause(&self) -> String {
        let (Subject { path, session, client, identity }, left) = (&self.subject, self.left);
        let znode = path.as_deref().unwrap_or("a znode");
        let origin = Vec::from_iter([client, identity].into_iter().flatten().map(String::as_str)).join(", ");
        let session = session.as_ref().map_or("a client".to_owned(), |id| format!("session {id} ({origin})"));
        let owner = identity.as_ref().map(|name| format!(" {name}")).unwrap_or_default();
        let size = if left == 0 { "too large".to_owned() } else { format!("{left} bytes below the limit") };
        let end = if left == 0 { "has expired".to_owned() } else { format!("expires in {}", duration(left)) };
        let state = match self.kind {
            LimitKind::SequenceNumbers if left == 0 => format!("the sequence numbers of {znode} are used up"),
            LimitKind::SequenceNumbers => {
                format!("{znode} has {} left", counted(left as usize, "sequence number"))
            }
            LimitKind::BlockNumbers if left == 0 => format!("{znode} has passed block number 999,999,999"),
            LimitKind::BlockNumbers => format!("{znode} has {} left", counted(left as usize, "block number")),
            LimitKind::Xids => format!("{session} has {} left", counted(left as usize, "xid")),
            LimitKind::ValueSize => format!("the value of {znode} is {size}"),
            LimitKind::ListSize => format!("the list of the children of {znode} is {size}"),
            LimitKind::RequestSize => format!("a request or reply of {session} for {znode} was {size}"),
            LimitKind::Silence if left == 0 => format!("{session} was silent for its whole timeout"),
            LimitKind::Silence => format!("{session} was silent until {left} ms before its timeout"),
            LimitKind::ServerCertificate => format!("the server certificate{owner} {end}"),
            LimitKind::AuthorityCertificate => format!("the certificate of the authority{owner} {end}"),
            LimitKind::ClientCertificate => {
                let client = client
                    .as_ref()
                    .map_or("a client".to_owned(), |address| format!("the client at {address}"));
                format!(
                    "the certificate{owner} of {client} {end}{}",
                    if left == 0 { " or is no longer trusted" } else { "" }
                )
            }
            LimitKind::OldPassword => format!("{session} has logged in with an old password"),
        };
        match self.seconds_left.filter(|_| !self.kind.is_certificate()) {
            Some(seconds) => format!("{state}: about {} at the current rate", duration(seconds)),
            None => state,
        }
    }

    /// Returns the most telling name of the subject.
    pub fn name(&self) -> Option<&str> {
        let Subject { path, session, client, identity } = &self.subject;
        [path, identity, client, session].into_iter().find_map(Option::as_deref)
    }

    /// Returns what is left and the time, in a few words.
    pub fn margin(&self) -> String {
        let margin = match (self.kind, self.left) {
            (LimitKind::OldPassword, _) => "still in use".to_owned(),
            (LimitKind::BlockNumbers, 0) => "past 999,999,999".to_owned(),
            (LimitKind::SequenceNumbers | LimitKind::Xids, 0) => "used up".to_owned(),
            (LimitKind::BlockNumbers | LimitKind::SequenceNumbers | LimitKind::Xids, left) => {
                format!("{left} left")
            }
            (LimitKind::ValueSize | LimitKind::ListSize | LimitKind::RequestSize, 0) => {
                "too large".to_owned()
            }
            (LimitKind::ValueSize | LimitKind::ListSize | LimitKind::RequestSize, left) => {
                format!("{left} bytes left")
            }
            (LimitKind::Silence, left) => format!("{left} ms were left"),
            (LimitKind::ClientCertificate, 0) => return "expired or not trusted".to_owned(),
            (LimitKind::AuthorityCertificate | LimitKind::ServerCertificate, 0) => {
                return "expired".to_owned();
            }
            (
                LimitKind::AuthorityCertificate | LimitKind::ServerCertificate | LimitKind::ClientCertificate,
                left,
            ) => {
                return format!("expires in {}", duration(left));
            }
        };
        self.seconds_left.map(|seconds| format!("{margin}, about {}", duration(seconds))).unwrap_or(margin)
    }

    /// Returns the part of the subject that is equal on all servers, and over time. A certificate outlasts its connections.
    pub fn lasting_subject(&self) -> Subject {
        let client =
            self.subject.client.as_deref().map(|client| match (self.kind, client.rsplit_once(':')) {
                (LimitKind::ClientCertificate, Some((host, _port))) => host,
                _ => client,
            });
        Subject { client: client.map(str::to_owned), ..self.subject.clone() }
    }

    pub fn described(self, servers: Vec<i64>) -> Described {
        let (text, remedy, is_redacted) =
            (sentence(&self.clause()), self.kind.note().advice(), self.is_redacted());
        Described {
            title: self.kind.title(),
            unit: self.kind.unit(),
            limit: self,
            servers,
            is_redacted,
            text,
            remedy,
        }
    }
}

/// Joins the lists of several servers: each subject once with its servers, by kind. The kinds, and the entries of each, begin with the
/// most urgent.
pub fn merge<S: Ord>(entries: impl IntoIterator<Item = (Limit, S)>) -> Vec<(Limit, Vec<S>)> {
    let mut entries = Vec::from_iter(entries);
    // The end of its sequence numbers stops a partition with any release of ClickHouse.
    let ending =
        entries.iter().filter(|(limit, _)| limit.kind == LimitKind::SequenceNumbers && !limit.is_distant);
    let ending = Vec::from_iter(ending.filter_map(|(limit, _)| limit.subject.path.clone()));
    entries.retain(|(Limit { kind, subject, .. }, _)| {
        *kind != LimitKind::BlockNumbers || subject.path.as_ref().is_none_or(|path| !ending.contains(path))
    });
    entries.sort_by_cached_key(|(limit, _)| {
        (limit.is_distant, limit.urgency(), limit.left, limit.subject.clone())
    });
    let mut kinds: Vec<Vec<(Limit, Vec<S>)>> = Vec::new();
    for (limit, server) in entries {
        let Some(merged) = kinds.iter_mut().find(|merged| merged[0].0.kind == limit.kind) else {
            kinds.push(vec![(limit, vec![server])]);
            continue;
        };
        let is_certificate = limit.kind == LimitKind::ClientCertificate;
        // Without names, the znodes and certificates of different servers match by their rank.
        let is_same = |(known, servers): &(Limit, Vec<S>)| {
            known.lasting_subject() == limit.lasting_subject()
                && (!is_certificate || known.left.abs_diff(limit.left) <= SAME_EXPIRY_S)
                && (!limit.is_redacted()
                    || (limit.kind.is_of_znode() || is_certificate) && !servers.contains(&server))
        };
        if let Some(at) = merged.iter().position(is_same) {
            let servers = &mut merged[at].1;
            if let Err(at) = servers.binary_search(&server) {
                servers.insert(at, server);
            }
        } else if merged.len() < PER_KIND {
            merged.push((limit, vec![server]));
        }
    }
    kinds.into_iter().flatten().collect()
}

/// Formats a duration in its largest unit of which there are at least two.
pub fn duration(seconds: u64) -> String {
    let units = [(86_400, "day"), (3_600, "hour"), (60, "minute")];
    let (length, unit) = units.into_iter().find(|(length, _)| seconds >= 2 * length).unwrap_or((1, "second"));
    counted((seconds / length) as usize, unit)
}
