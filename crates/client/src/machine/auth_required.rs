//! Handles a server that requires a login or a certificate when the client has neither.
//!
//! Such a server rejects every request, including heartbeats and closeSession, and closes the connection. The rest of
//! its ensemble does the same, so all requests fail instead of waiting for another server. The client still reconnects,
//! because the application may add an identity later.

use ostler_types::ErrorCode;

use super::in_doubt::DeliveryState;
use super::requests::Request;
use super::serving::{InFlight, Purpose};
use super::{Caller, Machine, Phase};
use crate::error::Error;
use ostler_connection::LossCause;
use ostler_connection::exchange::Exchange;

/// The error code of a server that requires authentication.
pub(super) const AUTH_REQUIRED: ErrorCode = ErrorCode::SessionClosedRequireSaslAuth;

impl<T: Caller> Machine<T> {
    /// Handles this error, which is the first reply on its connection.
    pub(super) fn auth_required(&mut self, refused: InFlight<T>) {
        let Phase::Serving(serving) = &mut self.phase else { return };
        let none = Exchange::new(1, self.last_zxid_seen);
        let others = std::mem::replace(&mut serving.exchange, none).into_waiting();
        let in_flight = std::iter::once(refused).chain(others.map(|(_, in_flight)| in_flight));
        let mut requests = Vec::new();
        for InFlight { purpose, then, .. } in in_flight {
            if let Purpose::User(request) = purpose {
                requests.push(request);
            }
            requests.extend(then);
        }
        requests.extend(std::mem::take(&mut self.queue));
        let unknown: usize =
            requests.into_iter().map(|request| usize::from(self.fail_unauthenticated(request))).sum();
        self.carry_over.failed(unknown, 0);
        self.lose(LossCause::Refused(AUTH_REQUIRED.code()));
        // A session that is to be closed ends by its timeout.
        self.cancel_deferred_close();
    }

    /// Answers a request, and returns whether it may have been executed on an earlier connection.
    fn fail_unauthenticated(&mut self, mut request: Request<T>) -> bool {
        match std::mem::take(&mut request.delivery) {
            DeliveryState::Answered(answer) => self.replied_to_user(request, *answer),
            DeliveryState::InDoubt(doubt) => {
                self.answer(request, Err(Error::outcome_unknown(doubt.cause)));
                return true;
            }
            DeliveryState::ToSend if request.may_be_applied() => {
                self.answer(request, Err(Error::outcome_unknown(LossCause::Refused(AUTH_REQUIRED.code()))));
                return true;
            }
            DeliveryState::ToSend | DeliveryState::BeforeDoubt => {
                self.replied_to_user(request, Err(AUTH_REQUIRED.into()))
            }
        }
        false
    }
}
