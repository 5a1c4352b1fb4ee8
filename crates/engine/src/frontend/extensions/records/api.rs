//! Requests to the HTTP API that an administrator sends as a read of a virtual znode (protocol, "API requests").

use std::sync::Arc;

use ostler_types::AuthId;

use crate::frontend::{Effect, Frontend};
use crate::{ConnId, ConnToken};

/// A request that the server passes to its API.
#[derive(Debug)]
pub struct ApiRequest {
    pub connection: ConnToken,
    /// The name of the znode, which encodes the method, the target and the body.
    pub form: String,
    pub identities: Arc<[AuthId]>,
}

impl Frontend {
    pub(super) fn api_call(&self, id: ConnId, form: String) -> Effect {
        let (connection, identities) = (self.connections[id].token, self.connections[id].auth.clone());
        Effect::Api(Box::new(ApiRequest { connection, form, identities }))
    }
}
