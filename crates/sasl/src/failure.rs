//! Login errors.

/// The cause of a failed login, for the local log or user. The peer is only notified that the login failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Failure {
    /// The user does not exist.
    #[error("user {} not found in the JAAS file of the server", sanitized(.user))]
    UnknownUser {
        /// User name as sent by the client; untrusted text.
        user: String,
    },
    /// The password is wrong.
    #[error("wrong password for user {}", sanitized(.user))]
    WrongPassword { user: String },
    /// The response is for a different challenge, which indicates a replayed login.
    #[error("replayed login of user {} rejected: it responds to an earlier challenge", sanitized(.user))]
    Repeated {
        /// User name as sent by the client.
        user: String,
    },
    /// The client named a service other than ZooKeeper.
    #[error(
        "wrong service in the login of user {}: the client must use the service name 'zookeeper' and the host and realm 'zk-sasl-md5'",
        sanitized(.user)
    )]
    OtherService {
        /// User name as sent by the client.
        user: String,
    },
    /// The client's first token belongs to a different mechanism than the server's.
    #[error("the client does not use {mechanism}, which the JAAS file of the server requires")]
    OtherMechanism {
        /// The server's mechanism.
        mechanism: &'static str,
    },
    /// Kerberos authentication failed.
    #[error("Kerberos authentication failed: {0}")]
    Kerberos(String),
    /// Kerberos authenticated the client, but no rule maps its principal to a user.
    #[error("no rule in security.auth_to_local matches the principal {}", sanitized(.principal))]
    NoRule {
        /// The client's principal.
        principal: String,
    },
    /// The token exceeds the size limit of the mechanism.
    #[error("a token of {bytes} bytes is too long: the limit is {limit}")]
    TooLong {
        /// Length of the token.
        bytes: usize,
        /// Maximum length.
        limit: usize,
    },
    /// The token is not valid at this step of the mechanism.
    #[error("malformed token from the peer: {0}")]
    Malformed(&'static str),
    /// A token arrived after the login succeeded or failed.
    #[error("unexpected token after the login finished")]
    AfterEnd,
    /// The client did not wait for the server's reply.
    #[error("unexpected token before the reply to the previous one")]
    TooEarly,
    /// The server replied to the client's first token without a token.
    #[error("SASL is not enabled on the server: its JAAS file is missing, or has no section for the server")]
    NoLogins,
    /// The server replied to the credentials with an empty token: it allows clients whose login fails.
    #[error("the server refused the login; the connection continues unauthenticated")]
    Refused,
    /// The server failed to prove that it has the password.
    #[error("server authentication failed: it does not have the password and may be an impostor")]
    Impostor,
}

impl Failure {
    pub(crate) fn check_length(token: &[u8], limit: usize) -> Result<(), Failure> {
        if token.len() > limit { Err(Failure::TooLong { bytes: token.len(), limit }) } else { Ok(()) }
    }
}

impl From<&'static str> for Failure {
    fn from(malformed: &'static str) -> Failure {
        Failure::Malformed(malformed)
    }
}

/// Escapes and truncates untrusted text so that it fits on one log line.
fn sanitized(text: &str) -> String {
    const MAX_CHARS: usize = 64;
    match text.char_indices().nth(MAX_CHARS) {
        Some((end, _)) => format!("{:?}...", &text[..end]),
        None => format!("{text:?}"),
    }
}
