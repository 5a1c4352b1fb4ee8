//! Bulk loads, which run beside the small requests of every plan.

use std::str::FromStr;
use std::time::Duration;

use super::parameters::{Parameters, Parsed, bytes, count, duration};

#[derive(Clone, Debug)]
pub struct Load {
    pub text: String,
    pub kind: Kind,
    /// Bytes per znode.
    pub size: u32,
    /// Requests per client. `None` continues until the fault phase ends.
    pub count: Option<u32>,
    /// The pause after each reply.
    pub rest: Duration,
    /// Whether the first client starts on the leader instead of the last follower.
    pub on_leader: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Values,
    Multis { creates: u32 },
    Readers { clients: u32 },
}

impl FromStr for Load {
    type Err = String;

    fn from_str(text: &str) -> Parsed<Load> {
        let (kind, mut parameters) = Parameters::split(text)?;
        let kind = match kind {
            "values" => Kind::Values,
            "multis" => Kind::Multis { creates: parameters.required("creates", count)? },
            "readers" => Kind::Readers { clients: parameters.required("clients", count)? },
            _ => return Err(format!("unknown load `{kind}`; see --help")),
        };
        let is_leader = |text: &str| match text {
            "leader" | "follower" => Ok(text == "leader"),
            _ => Err("expected leader or follower".into()),
        };
        let load = Load {
            text: text.into(),
            kind,
            size: parameters.required("size", bytes)?,
            count: parameters.optional("count", count)?,
            rest: parameters.optional("rest", duration)?.unwrap_or(Duration::from_secs(2)),
            on_leader: parameters.optional("on", is_leader)?.unwrap_or(false),
        };
        parameters.finish().map(|()| load)
    }
}
