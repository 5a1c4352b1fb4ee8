//! `ostler snapshot show`: a znode at a point in time.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;

use super::{PastError, PastOptions, PastReport, Seen, Utc, find, read_past};
use crate::offline::zookeeper::Tell;

/// A znode at a point in time. `Display` prints the text report.
#[derive(Clone, Debug, Serialize)]
pub struct Shown {
    pub path: String,
    pub moment: PastReport,
    /// `None` if the znode did not exist.
    #[serde(flatten)]
    pub znode: Option<ShownZnode>,
    /// The last earlier state with the znode, if it did not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_seen: Option<Seen>,
}

#[derive(Clone, Debug, Serialize)]
pub struct ShownZnode {
    /// The data, if it is valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data: Option<String>,
    /// The data in base64, if it is not valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_base64: Option<String>,
    /// `scheme:id:permissions`
    pub acl: Vec<String>,
    pub version: i32,
    /// Sorted.
    pub children: Vec<String>,
    /// Whether it belonged to a session.
    pub is_ephemeral: bool,
}

/// Reads the znode at `path` at a point in time, or finds when it last existed.
///
/// # Errors
/// The store does not cover that time, or cannot be read.
pub fn show(options: &PastOptions, path: &str, progress: Tell<'_>) -> Result<Shown, PastError> {
    let past = read_past(options, progress)?;
    let znode = past.state.lookup(path).map(|znode| {
        let mut children: Vec<String> = znode.children().map(str::to_owned).collect();
        children.sort_unstable();
        let data = znode.data().unwrap_or_default();
        let text = std::str::from_utf8(data).ok().map(str::to_owned);
        ShownZnode {
            data_base64: text.is_none().then(|| STANDARD.encode(data)),
            data: text,
            acl: znode
                .acl()
                .iter()
                .map(|acl| format!("{}:{}:{}", acl.id.scheme, acl.id.id, acl.perms.letters()))
                .collect(),
            version: znode.stat().version,
            children,
            is_ephemeral: znode.stat().ephemeral_owner.0 != 0,
        }
    });
    let moment = past.told;
    drop(past.state);
    let can_search = znode.is_none() && !options.is_single_snapshot();
    let last_seen = if can_search { find(options, path, progress)? } else { None };
    Ok(Shown { path: path.to_owned(), moment, znode, last_seen })
}

impl Shown {
    /// As a line of JSON, for scripts.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("it is plain data")
    }
}

impl fmt::Display for Shown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shown { path, moment, znode, last_seen } = self;
        write!(f, "{path}: {moment}")?;
        let Some(znode) = znode else {
            f.write_str("\nThe znode did not exist")?;
            return match last_seen {
                Some(Seen { zxid, time_ms, before_deletion, .. }) => {
                    write!(f, ". It last existed at {}", Utc(*time_ms))?;
                    match before_deletion {
                        Some(before) if before.zxid != *zxid => write!(
                            f,
                            ", and its descendants were deleted earlier: --zxid {} is the state before the \
                             deletion began, at {}",
                            before.zxid,
                            Utc(before.time_ms)
                        ),
                        _ => write!(f, ": --zxid {zxid} is the last state that contains it"),
                    }
                }
                None => f.write_str(" at that time or at any earlier time in the backup"),
            };
        };
        let ShownZnode { data, data_base64, acl, version, children, is_ephemeral } = znode;
        let data = data.as_deref().or(data_base64.as_deref()).unwrap_or_default();
        write!(
            f,
            "\ndata ({}version {version}): {data}",
            if data_base64.is_some() { "in base64, " } else { "" }
        )?;
        write!(f, "\nacl: {}", acl.join(","))?;
        if *is_ephemeral {
            f.write_str("\nephemeral")?;
        }
        write!(f, "\nchildren: {}", children.len())?;
        children.iter().try_for_each(|name| write!(f, "\n  {name}"))
    }
}
