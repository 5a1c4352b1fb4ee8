//! Support for ClickHouse Keeper clients (protocol, "ClickHouse Keeper's requests").
//!
//! These clients read a few virtual znodes (`znodes`) to discover which additional requests they may send. Those
//! take the same path as ZooKeeper's. A connection that has read the feature flags or has
//! sent such a request is treated as a Keeper client, and from then on gets replies in Keeper's format. `handshake`
//! implements Keeper's handshake, and `restart_detection` detects ClickHouse servers that have restarted.

mod handshake;
mod restart_detection;
pub(in crate::frontend) mod znodes;

use ostler_tree::State;
use ostler_types::Zxid;
use ostler_wire::keeper::{API_VERSION, FEATURE_FLAGS, MAX_REQUEST_SIZE, ReplyForm};
use ostler_wire::{OpCode, Request};

use crate::codec::command::ProgramAnnouncement;
use crate::frontend::connection::session_state::Connecting;
use crate::frontend::request::decoder::HEAD_BYTES;
use crate::frontend::request::operation::Operation;
use crate::frontend::request::write_request::WriteRequest;

/// A frontend's copy of what the ensemble supports of Keeper's protocol, for the writes that take no lock.
#[derive(Debug, Default)]
pub(in crate::frontend) struct KeeperSupport {
    /// Whether Keeper's writes may enter the log. The feature level never falls, so this needs no lock once it is set.
    has_writes: bool,
}

impl KeeperSupport {
    #[inline]
    pub(in crate::frontend) fn refresh(&mut self, state: &State) {
        self.has_writes = znodes::has_writes(state);
    }

    /// Whether every member can apply a write.
    #[inline]
    pub(in crate::frontend) fn allows(&self, write: &WriteRequest<'_>) -> bool {
        !matches!(write, WriteRequest::Keeper(..)) || self.has_writes
    }
}

/// The state of the detection of a ClickHouse client on one connection.
#[derive(Debug, Default)]
pub(in crate::frontend) struct KeeperClient {
    is_recognised: bool,
    /// Whether the client had seen no zxid of this ensemble before its session was created.
    is_fresh: bool,
    /// Set if the client is a ClickHouse server whose name may be written to the log.
    introduction: Option<ProgramAnnouncement>,
    /// Number of writes so far that carried the client's name.
    names_sent: u8,
}

impl KeeperClient {
    /// Whether the client is known to be a ClickHouse Keeper client.
    #[inline]
    pub(in crate::frontend) fn is_recognised(&self) -> bool {
        self.is_recognised
    }

    #[inline]
    pub(in crate::frontend) fn recognise(&mut self) {
        self.is_recognised = true;
    }

    #[inline]
    pub(in crate::frontend) fn observe_request(&mut self, operation: Operation) {
        self.is_recognised |= operation.is_keeper();
    }

    #[inline]
    pub(in crate::frontend) fn observe_multi_read(&mut self, form: ReplyForm) {
        self.is_recognised |= form == ReplyForm::Keeper;
    }

    /// Observes a request that is rejected for lack of a login. Keeper clients read the feature flags first.
    pub(in crate::frontend) fn observe_unauthenticated(&mut self, operation: Operation, frame: &[u8]) {
        self.is_recognised |= operation.is(OpCode::GetData)
            && Request::path_of(OpCode::GetData, &frame[HEAD_BYTES..])
                .is_some_and(|path| path == FEATURE_FLAGS);
    }

    /// Observes a getData that has failed. ClickHouse before 25.3 looks for the features below its `<root>`, and finds none, as on Keeper.
    pub(in crate::frontend) fn observe_miss(&mut self, path: &str) {
        let is_below_root = |name| path.strip_suffix(name).is_some_and(|root| !root.is_empty());
        self.is_recognised |= is_below_root(FEATURE_FLAGS) || is_below_root(API_VERSION);
    }

    /// Observes a successful getData of a virtual znode.
    pub(in crate::frontend) fn observe_get_data(
        &mut self,
        path: &str,
        state: &State,
        detects_restarts: bool,
    ) {
        if path == FEATURE_FLAGS || path == API_VERSION {
            self.is_recognised = true;
            self.introduction =
                (detects_restarts && znodes::has_writes(state)).then_some(ProgramAnnouncement::Running);
        } else if path == MAX_REQUEST_SIZE && self.is_fresh && self.introduction.is_some() {
            // Releases that read this znode send their last seen zxid in each handshake, and it is zero only after a
            // restart. Older releases never send it.
            self.introduction = Some(ProgramAnnouncement::Started);
        }
    }

    pub(in crate::frontend) fn observe_handshake(&mut self, connecting: &Connecting) {
        self.is_fresh = !connecting.is_resume() && connecting.last_zxid_seen == Zxid::ZERO;
    }
}
