//! A proxy speaks neither for its client nor for the ensemble (decision 19, P3). Together with the checker of expiries, this bounds
//! the time in which the session of a frozen client expires.

use super::{CheckResult, violation};
use crate::Micros;

/// The resolution of the proxy's clock.
const TICK_US: Micros = 1_000;

#[derive(Debug, Default)]
pub(crate) struct ProxySilence {
    pub(crate) checks: u64,
}

impl ProxySilence {
    /// Checks an attach, which restarts the session's timeout. The client has sent nothing for `silence`.
    pub(crate) fn attaches(&mut self, client: usize, silence: Micros, timeout: Micros) -> CheckResult {
        self.checks += 1;
        if silence > timeout / 2 + TICK_US {
            let silence = silence / 1_000;
            return violation!(
                ProxySilence,
                "the proxy attaches the session of client {client}, which has been silent for {silence} ms"
            );
        }
        Ok(())
    }

    /// Checks data that a proxy sends to a server, which counts as a sign of life.
    pub(crate) fn sends(&mut self, client: usize, silence: Micros, timeout: Micros) -> CheckResult {
        if silence > timeout {
            let silence = silence / 1_000;
            return violation!(
                ProxySilence,
                "the proxy sends data for client {client}, which has been silent for {silence} ms"
            );
        }
        Ok(())
    }

    /// Checks the length of a proxy's output for its client, before and after steps in which no server has sent anything.
    pub(crate) fn without_server(&mut self, before: usize, after: usize) -> CheckResult {
        if after > before {
            return violation!(ProxySilence, "a proxy answers its client without a server");
        }
        Ok(())
    }

    /// Checks the expiry of a session whose client still has a connection to its proxy, and trusts it until `gives_up_at`.
    pub(crate) fn expired(&mut self, client: usize, gives_up_at: Micros, now: Micros) -> CheckResult {
        self.checks += 1;
        if gives_up_at > now {
            let left = (gives_up_at - now) / 1_000;
            return violation!(
                ProxySilence,
                "the session of client {client} has expired, and the client relies on it for another {left} ms"
            );
        }
        Ok(())
    }
}
