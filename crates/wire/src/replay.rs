//! The requests that continue a session's events where its last connection ended (protocol, "Replay").
//!
//! Each is a getData on a virtual znode, so that a server without this feature replies with an ordinary error.

use std::fmt;

use ostler_types::{Xid, Zxid};

use crate::Request;

/// The prefix of the paths.
pub const PREFIX: &str = "/zookeeper/ostler/replay/";

/// One request. Its `Display` is the path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum ReplayStep {
    /// Enables progress notices.
    Progress,
    /// Reads the record of writes in doubt on behalf of a proxy.
    Writes,
    /// Suspends events, and enables progress notices. Watches that are set next count as set after this transaction.
    From(Zxid),
    /// Sends the events before this write of the session. Later reads show the state before it.
    Before(Zxid),
    /// Sends the events up to and including this write of the session, and then its recorded reply.
    Write(Zxid),
    /// Sends the remaining events, and ends the suspension.
    End,
}

impl ReplayStep {
    /// Returns the step that a path names.
    pub fn parse(path: &str) -> Option<ReplayStep> {
        let name = path.strip_prefix(PREFIX)?;
        Some(match name.split_once('/') {
            None if name == "progress" => ReplayStep::Progress,
            None if name == "writes" => ReplayStep::Writes,
            None if name == "end" => ReplayStep::End,
            Some(("from", digits)) => ReplayStep::From(Zxid::from_hex(digits)?),
            Some(("before", digits)) => ReplayStep::Before(Zxid::from_hex(digits)?),
            Some(("write", digits)) => ReplayStep::Write(Zxid::from_hex(digits)?),
            _ => return None,
        })
    }

    /// Appends the frame of the request.
    pub fn encode(self, xid: Xid, out: &mut Vec<u8>) {
        Request::GetData { path: self.to_string().into(), watch: false }.encode(xid, out);
    }
}

impl fmt::Display for ReplayStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReplayStep::Progress => write!(f, "{PREFIX}progress"),
            ReplayStep::Writes => write!(f, "{PREFIX}writes"),
            ReplayStep::From(zxid) => write!(f, "{PREFIX}from/{:x}", zxid.0),
            ReplayStep::Before(zxid) => write!(f, "{PREFIX}before/{:x}", zxid.0),
            ReplayStep::Write(zxid) => write!(f, "{PREFIX}write/{:x}", zxid.0),
            ReplayStep::End => write!(f, "{PREFIX}end"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ReplayStep::*;
    use super::*;

    #[test]
    fn paths_round_trip_and_others_are_no_steps() {
        for step in
            [Progress, Writes, From(Zxid::ZERO), Before(Zxid(0x1_0000_00ab)), Write(Zxid(i64::MAX)), End]
        {
            assert_eq!(ReplayStep::parse(&step.to_string()), Some(step));
        }
        assert_eq!(From(Zxid(255)).to_string(), "/zookeeper/ostler/replay/from/ff");
        for name in ["", "from", "from/", "from/-1", "from/1/2", "end/1", "write/8000000000000000"] {
            assert_eq!(ReplayStep::parse(&format!("{PREFIX}{name}")), None, "{name}");
        }
    }
}
