//! State that is carried over from an ended session to its successor.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ostler_types::{Acl, CreateMode, ErrorCode, SessionId, Stat, Xid};
use ostler_wire::{AclEntry, Create, CreateForm, OpCode, Request, Response};

use crate::state::{SessionEnd, SessionInfo};

/// Report that a new session has replaced an ended one, and that its state has been restored as far as possible.
///
/// Between the end of the old session and the start of [`session`](Self::session), its ephemeral znodes did not exist.
/// An application that relied on them for a lock, an election or a registration must acquire these again.
///
/// ```
/// use ostler_client::{Options, Succession};
///
/// let options = Options::new().successor(true).on_succession(|lost: &Succession| {
///     println!("away for {:?}, now in session {}", lost.away, lost.session.id);
///     println!("{} requests may have been executed or not", lost.unknown_outcomes);
/// });
/// ```
#[derive(Clone, Debug)]
pub struct Succession {
    /// The session that ended; several if a successor ended before the succession was complete.
    pub ended: Vec<Arc<SessionEnd>>,
    /// The new session.
    pub session: SessionInfo,
    /// Time from the last confirmed contact with a server to the start of the new session.
    pub away: Duration,
    /// Every registered ephemeral, with the result of recreating it.
    pub ephemerals: Vec<(String, Recreated)>,
    /// Lost ephemerals: the old session created them, this client did not delete them, and they were not registered.
    /// Ephemerals of `ostler-recipes`, a `Presence` for instance, are listed here too; the recipe creates them again.
    pub lost_ephemerals: Vec<String>,
    /// Number of one-shot watches that were restored. The servers deliver any events that they missed.
    pub one_shot_watches: usize,
    /// Number of persistent watches that were restored. Each was notified that events may be missing.
    pub persistent_watches: usize,
    /// Number of requests that failed with an unknown outcome since the old session was last connected.
    pub unknown_outcomes: usize,
    /// Number of requests that failed unsent since then.
    pub not_sent: usize,
}

/// The result of recreating a registered ephemeral in a successor session.
///
/// ```
/// use ostler_client::{Options, Recreated};
///
/// let options = Options::new().successor(true).on_succession(|lost| {
///     for (path, recreated) in &lost.ephemerals {
///         match recreated {
///             Recreated::Yes(_) => println!("{path} is there again"),
///             Recreated::Taken { owner } => println!("{path} is now that of session {owner}"),
///             Recreated::Refused(code) => println!("{path}: {code}"),
///             Recreated::Unclear => println!("{path} may be there again"),
///         }
///     }
/// });
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Recreated {
    /// The ephemeral was recreated as a new znode.
    Yes(Stat),
    /// Another session has created a znode of that name.
    Taken {
        /// The owner of that znode; [`SessionId::NONE`] if it is not ephemeral.
        owner: SessionId,
    },
    /// The server refused to create it, for instance because its parent is gone.
    Refused(ErrorCode),
    /// The server's reply could not be interpreted.
    Unclear,
}

/// An ephemeral that successor sessions recreate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ephemeral {
    /// Distinguishes registrations of the same path.
    pub id: u64,
    /// The znode's path on the server.
    pub path: String,
    /// The znode's data.
    pub data: Vec<u8>,
    /// The znode's ACL.
    pub acl: Vec<Acl>,
}

/// The next step in recreating an ephemeral.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Create,
    /// The znode exists: check its owner.
    CheckOwner,
    /// The znode belongs to the old session: delete it.
    Delete(Stat),
}

/// Maximum retries when a throttled server refuses to create an ephemeral. With the delays of
/// [`Backoff`](super::Backoff) they take about ten seconds.
const MAX_THROTTLED_RETRIES: u32 = 12;

#[derive(Debug)]
struct Registered {
    ephemeral: Ephemeral,
    /// Whether the current session has created it.
    current: bool,
    /// Result in the succession in progress.
    result: Option<Recreated>,
    /// Number of times that a throttled server has rejected the create.
    throttled: u32,
}

impl Registered {
    fn is_open(&self) -> bool {
        !self.current && self.result.is_none()
    }
}

/// State to carry over to a successor session, and the progress of restoring it.
#[derive(Debug, Default)]
pub(super) struct CarryOver {
    registered: BTreeMap<String, Registered>,
    /// Ephemerals of the current session, as far as known.
    created: BTreeSet<String>,
    /// Requests that failed since the last succession or resumed connection.
    unknown_outcomes: usize,
    not_sent: usize,
    pub(super) pending: Option<PendingSuccession>,
}

/// A succession in progress.
#[derive(Debug)]
pub(super) struct PendingSuccession {
    pub(super) ended: Vec<Arc<SessionEnd>>,
    pub(super) lost_ephemerals: Vec<String>,
    /// Time of the old session's last confirmed contact with a server.
    pub(super) last_contact: Duration,
    /// See [`Succession::away`]. Set when the new session starts.
    pub(super) away: Duration,
}

impl CarryOver {
    pub(super) fn register(&mut self, ephemeral: Ephemeral) {
        let path = ephemeral.path.clone();
        self.registered.insert(path, Registered { ephemeral, current: true, result: None, throttled: 0 });
    }

    /// Ends a registration, unless a later one has replaced it.
    pub(super) fn unregister(&mut self, path: &str, id: u64) {
        if self.registered.get(path).is_some_and(|registered| registered.ephemeral.id == id) {
            self.registered.remove(path);
        }
    }

    pub(super) fn created(&mut self, path: &str) {
        self.created.insert(path.to_owned());
    }

    /// Forgets the ephemerals at and below a path that this client has deleted. Successors do not create them again.
    pub(super) fn deleted(&mut self, path: &str) {
        if self.created.is_empty() && self.registered.is_empty() {
            return;
        }
        self.created.remove(path);
        self.registered.remove(path);
        // '0' follows '/'.
        let below = format!("{path}/")..format!("{path}0");
        self.created.extract_if(below.clone(), |_| true).for_each(drop);
        self.registered.extract_if(below, |_, _| true).for_each(drop);
    }

    /// Counts requests that failed with their connection.
    pub(super) fn failed(&mut self, unknown_outcomes: usize, not_sent: usize) {
        self.unknown_outcomes += unknown_outcomes;
        self.not_sent += not_sent;
    }

    /// Resets the failure counts when the session is resumed, since earlier failures are unrelated to its end.
    pub(super) fn resumed(&mut self) {
        (self.unknown_outcomes, self.not_sent) = (0, 0);
    }

    /// Starts a succession after a session has ended.
    pub(super) fn begin(&mut self, end: Arc<SessionEnd>, last_contact: Duration) {
        let created = std::mem::take(&mut self.created);
        let lost = created.into_iter().filter(|path| !self.registered.contains_key(path));
        let pending = self.pending.get_or_insert_with(|| PendingSuccession {
            ended: Vec::new(),
            lost_ephemerals: Vec::new(),
            last_contact,
            away: Duration::ZERO,
        });
        pending.ended.push(end);
        pending.lost_ephemerals.extend(lost);
        for registered in self.registered.values_mut() {
            (registered.current, registered.result, registered.throttled) = (false, None, 0);
        }
    }

    /// The ephemerals that are still to be created.
    pub(super) fn to_create(&self) -> Vec<String> {
        if self.pending.is_none() {
            return Vec::new();
        }
        let open = self.registered.iter().filter(|(_, registered)| registered.is_open());
        open.map(|(path, _)| path.clone()).collect()
    }

    /// Number of ephemerals still to be created.
    pub(super) fn open(&self) -> usize {
        let open = || self.registered.values().filter(|registered| registered.is_open()).count();
        self.pending.as_ref().map_or(0, |_| open())
    }

    /// Counts a refusal by a throttled server. Returns the count, or `None` if this ephemeral is not to be tried again.
    pub(super) fn throttled(&mut self, path: &str) -> Option<u32> {
        let registered = self.registered.get_mut(path).filter(|registered| registered.is_open())?;
        registered.throttled += 1;
        (registered.throttled <= MAX_THROTTLED_RETRIES).then_some(registered.throttled)
    }

    /// The request for a step, without its xid.
    pub(super) fn request(&self, path: &str, step: &Step) -> Option<(OpCode, Vec<u8>)> {
        let ephemeral = &self.registered.get(path)?.ephemeral;
        let request = match step {
            Step::Create => Request::Create(Create {
                form: CreateForm::Create2,
                path: path.into(),
                data: Some(&ephemeral.data),
                acl: Some(ephemeral.acl.iter().map(AclEntry::from).collect()),
                flags: CreateMode::Ephemeral as i32,
            }),
            Step::CheckOwner => Request::Exists { path: path.into(), watch: false },
            Step::Delete(stat) => Request::Delete { path: path.into(), version: stat.version },
        };
        let mut frame = Vec::new();
        request.encode(Xid(0), &mut frame);
        Some((request.op(), frame))
    }

    /// Handles the reply to a step and returns the next step, if any.
    pub(super) fn answered(
        &mut self,
        path: &str,
        step: &Step,
        answer: Result<Response, Option<ErrorCode>>,
        session: SessionId,
    ) -> Option<Step> {
        if !self.registered.contains_key(path) {
            return None;
        }
        let result = match (step, answer) {
            (Step::Create, Ok(Response::PathAndStat { stat, .. })) => Recreated::Yes(stat),
            (Step::Create, Err(Some(ErrorCode::NodeExists))) => return Some(Step::CheckOwner),
            (Step::CheckOwner, Ok(Response::Stat { stat })) if stat.ephemeral_owner == session => {
                Recreated::Yes(stat)
            }
            (Step::CheckOwner, Ok(Response::Stat { stat })) if self.was_ours(stat.ephemeral_owner) => {
                return Some(Step::Delete(stat));
            }
            (Step::CheckOwner, Ok(Response::Stat { stat })) => {
                Recreated::Taken { owner: stat.ephemeral_owner }
            }
            // The znode has disappeared between two steps.
            (Step::CheckOwner | Step::Delete(_), Err(Some(ErrorCode::NoNode | ErrorCode::BadVersion)))
            | (Step::Delete(_), Ok(_)) => return Some(Step::Create),
            (_, Err(Some(code))) => Recreated::Refused(code),
            (_, Ok(_) | Err(None)) => Recreated::Unclear,
        };
        if matches!(result, Recreated::Yes(_)) {
            self.created.insert(path.to_owned());
        }
        if let Some(registered) = self.registered.get_mut(path) {
            registered.current = matches!(result, Recreated::Yes(_));
            registered.result = Some(result);
        }
        None
    }

    fn was_ours(&self, owner: SessionId) -> bool {
        let ended = self.pending.iter().flat_map(|pending| &pending.ended);
        ended.filter_map(|end| end.session).any(|session| session.id == owner)
    }

    /// The result of the succession, once everything has been carried over.
    pub(super) fn finish(&mut self, session: SessionInfo, watches: (usize, usize)) -> Option<Succession> {
        if self.registered.values().any(Registered::is_open) {
            return None;
        }
        let pending = self.pending.take()?;
        let ephemerals = self
            .registered
            .iter_mut()
            .filter_map(|(path, registered)| Some((path.clone(), registered.result.take()?)))
            .collect();
        Some(Succession {
            ended: pending.ended,
            session,
            away: pending.away,
            ephemerals,
            lost_ephemerals: pending.lost_ephemerals,
            one_shot_watches: watches.0,
            persistent_watches: watches.1,
            unknown_outcomes: std::mem::take(&mut self.unknown_outcomes),
            not_sent: std::mem::take(&mut self.not_sent),
        })
    }
}
