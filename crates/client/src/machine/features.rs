//! Requests that only some servers understand (docs/reference/protocol.md, "ClickHouse Keeper's requests").
//!
//! Before the first such request on a connection, the client asks the server for its features. If one is missing, the
//! request fails unsent, and its caller uses ZooKeeper's requests instead. Apache ZooKeeper would close the
//! connection.

use std::time::Duration;

use ostler_types::{ErrorCode, Xid, Zxid};
use ostler_wire::keeper::{self, Feature};
use ostler_wire::{OpCode, Request as Frame, Response};

use super::in_doubt::DeliveryState;
use super::requests::{Reply, Request, Submission};
use super::serving::Purpose;
use super::{Caller, Machine, Phase};
use crate::error::Error;

/// Detection state of the server's features on this connection.
#[derive(Debug, Default)]
pub(super) enum Features {
    /// Not queried, because no request has needed a feature.
    #[default]
    Unknown,
    /// Queried; the reply is pending.
    Asked,
    /// The data of [`keeper::FEATURE_FLAGS`], empty if there is no such znode.
    Known { flags: Vec<u8>, since: Duration },
}

impl Features {
    fn have(&self, needs: &[Feature]) -> bool {
        match self {
            Features::Known { flags, .. } => needs.iter().all(|feature| keeper::has_feature(flags, *feature)),
            Features::Unknown | Features::Asked => false,
        }
    }
}

/// Interval after which a missing feature is queried again. A server can gain features on an existing connection, when
/// the last member of its ensemble is upgraded.
const FEATURE_RECHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Returns the data of a virtual znode, which the server provides and no transaction created. Other servers may have a
/// real znode of that name.
pub(crate) fn data_of_server(result: Result<Reply, Error>) -> Option<Vec<u8>> {
    match result.ok()?.response {
        Response::DataAndStat { data, stat } if stat.czxid == Zxid::ZERO => data,
        _ => None,
    }
}

impl<T: Caller> Machine<T> {
    /// Submits a request that requires these features. If the server lacks any, the request is not sent and fails with
    /// [`ErrorCode::Unimplemented`].
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use ostler_client::machine::{Action, Machine};
    /// # let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    /// use ostler_client::machine::{Effect, Submission};
    /// use ostler_client::{Feature, OpCode};
    /// use ostler_wire::keeper::Read;
    ///
    /// let mut frame = Vec::new();
    /// Read::ListRecursive { path: "/app".into(), limit: 100 }.encode(&mut frame);
    /// // ZooKeeper's operation that does nearly the same.
    /// let (caller, op, effect) = (ostler_doctest::StubCaller, OpCode::GetChildren, Effect::None);
    /// let submission = Submission { caller, op, frame, versioned: false, effect, session: None };
    /// machine.submit_with_needs(now, submission, vec![Feature::GetChildrenRecursive]);
    /// ```
    pub fn submit_with_needs(&mut self, now: Duration, submission: Submission<T>, needs: Vec<Feature>) {
        self.tick(now);
        let number = submission.session;
        self.enqueue(Request::new(submission, needs, self.now), number);
    }

    /// Whether the first queued request must wait for feature detection. Starts the detection if necessary.
    pub(super) fn must_detect_features(&mut self) -> bool {
        let (Phase::Serving(serving), Some(request)) = (&mut self.phase, self.queue.front()) else {
            return false;
        };
        if request.needs.is_empty()
            || !matches!(request.delivery, DeliveryState::ToSend)
            || request.is_cancelled()
        {
            return false;
        }
        match &serving.features {
            Features::Asked => return true,
            Features::Known { since, .. }
                if serving.features.have(&request.needs) || self.now < *since + FEATURE_RECHECK_INTERVAL =>
            {
                return false;
            }
            Features::Known { .. } | Features::Unknown => serving.features = Features::Asked,
        }
        let mut frame = Vec::new();
        Frame::GetData { path: keeper::FEATURE_FLAGS.into(), watch: false }.encode(Xid(0), &mut frame);
        self.send(OpCode::GetData, &frame, Purpose::Features);
        true
    }

    pub(super) fn handle_features(&mut self, result: Result<Reply, Error>) {
        if let Phase::Serving(serving) = &mut self.phase {
            let flags = data_of_server(result).unwrap_or_default();
            serving.features = Features::Known { flags, since: self.now };
        }
    }

    /// The error for a request that this server does not understand.
    pub(super) fn missing_feature(&self, request: &Request<T>) -> Option<Error> {
        let Phase::Serving(serving) = &self.phase else { return None };
        let is_missing = !request.needs.is_empty() && !serving.features.have(&request.needs);
        is_missing.then(|| ErrorCode::Unimplemented.into())
    }
}
