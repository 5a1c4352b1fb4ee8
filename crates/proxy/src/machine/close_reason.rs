//! The reasons for which a client's connection ends.

macro_rules! close_reasons {
    ($($variant:ident, $name:literal, $text:literal;)*) => {
        /// The reason why a [`Relay`](super::Relay) has ended.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[derive(serde::Serialize, serde::Deserialize)]
        pub enum CloseReason {
            $(#[doc = $text] $variant,)*
        }

        impl CloseReason {
            pub const ALL: &'static [CloseReason] = &[$(CloseReason::$variant),*];

            /// The name in logs and metrics.
            pub fn name(self) -> &'static str {
                match self {
                    $(CloseReason::$variant => $name,)*
                }
            }

            /// The cause, for the log.
            pub fn description(self) -> &'static str {
                match self {
                    $(CloseReason::$variant => $text,)*
                }
            }
        }
    };
}

close_reasons! {
    ClientClosed, "client_closed", "the client closed the connection";
    SessionClosed, "session_closed", "the client closed its session";
    Answered, "answered", "a four-letter word was answered";
    BadRequest, "bad_request", "the client sent no valid handshake in time, or a malformed frame";
    NoServer, "no_server", "no server accepted the session in time";
    CutOff, "cut_off", "the server was lost, and the session may be expiring on servers that the proxy cannot reach";
    ConnectionLimit, "connection_limit", "the servers accept no more connections from this host; remedy: raise maxClientCnxns";
    SessionEnded, "session_ended", "the session has expired or was ended by an operator";
    ServerClosed, "server_closed", "the server closed the connection because of this client";
    Superseded, "superseded", "another connection may have resumed the session";
    PlainRelay, "plain_relay", "the server was lost, and it was read-only or does not support moving sessions";
    LoginLost, "login_lost", "the server was lost, and the client's identities cannot be restored";
    ReplyInterrupted, "reply_interrupted", "the server was lost within a reply or transaction that could not be held back";
    RequestNotRepeatable, "request_not_repeatable", "the server was lost during a reconfig, an administrative write, or a request that could not be kept";
    OutcomeUnknown, "outcome_unknown", "the server was lost, and the order of the unanswered writes cannot be reproduced";
    HistoryUnavailable, "history_unavailable", "no server has the events, replies or earlier state that the session needs to continue";
    RepeatedFailure, "repeated_failure", "several connections in a row failed at the same request";
    TimeoutReduced, "timeout_reduced", "the new server grants a shorter session timeout; remedy: give all servers the same maxSessionTimeout";
    BadReply, "bad_reply", "the server violated the protocol";
    MemoryLimit, "memory_limit", "the server was lost, and the client's watches did not fit into --max-memory";
    ProxyStopped, "proxy_stopped", "the proxy was stopped";
}

impl CloseReason {
    /// Whether the client expects this end.
    pub fn is_expected(self) -> bool {
        matches!(self, CloseReason::ClientClosed | CloseReason::SessionClosed | CloseReason::Answered)
    }
}
