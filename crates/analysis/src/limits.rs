//! The list of approaching limits (docs/reference/health.md, "Approaching limits").

mod kind;
mod line;
#[cfg(test)]
mod tests;
mod trend;

use ostler_diagnosis::counted;
use ostler_diagnosis::health::sentence;
use serde::{Deserialize, Serialize};

pub use self::kind::LimitKind;
pub use self::trend::Trends;

/// Maximum number of entries of one kind.
pub const PER_KIND: usize = 10;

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
        Limit { kind, subject, left, seconds_left: kind.is_certificate().then_some(left) }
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

/// Joins the lists of several servers: each subject once with its servers, by kind, the most urgent first.
pub fn merge<S: Ord>(entries: impl IntoIterator<Item = (Limit, S)>) -> Vec<(Limit, Vec<S>)> {
    let mut entries = Vec::from_iter(entries);
    // Whatever is still growing comes before what is closer to its limit but stands still.
    let time = |limit: &Limit| if limit.left == 0 { 0 } else { limit.seconds_left.unwrap_or(u64::MAX) };
    entries.sort_by(|(one, _), (other, _)| {
        (one.kind, time(one), one.left, &one.subject).cmp(&(
            other.kind,
            time(other),
            other.left,
            &other.subject,
        ))
    });
    let mut merged: Vec<(Limit, Vec<S>)> = Vec::new();
    for (limit, server) in entries {
        let first = merged.partition_point(|(known, _)| known.kind < limit.kind);
        // Without names, the znodes of different servers match by their rank.
        let is_same = |(known, servers): &(Limit, Vec<S>)| {
            known.subject == limit.subject
                && (!limit.is_redacted() || limit.kind.is_of_znode() && !servers.contains(&server))
        };
        if let Some(at) = merged[first..].iter().position(is_same) {
            let servers = &mut merged[first + at].1;
            if let Err(at) = servers.binary_search(&server) {
                servers.insert(at, server);
            }
        } else if merged.len() - first < PER_KIND {
            merged.push((limit, vec![server]));
        }
    }
    merged
}

/// Formats a duration in its largest unit of which there are at least two.
pub fn duration(seconds: u64) -> String {
    let units = [(86_400, "day"), (3_600, "hour"), (60, "minute")];
    let (length, unit) = units.into_iter().find(|(length, _)| seconds >= 2 * length).unwrap_or((1, "second"));
    counted((seconds / length) as usize, unit)
}
