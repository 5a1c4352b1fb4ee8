//! Requests to the HTTP API that an administrator sends as a read of a virtual znode (protocol, "API requests").

use std::sync::Arc;

use ostler_types::AuthId;

use crate::ConnToken;

/// A request that the server passes to its API.
#[derive(Debug)]
pub struct ApiRequest {
    pub connection: ConnToken,
    /// The name of the znode, which encodes the method, the target and the body.
    pub form: String,
    pub identities: Arc<[AuthId]>,
}
