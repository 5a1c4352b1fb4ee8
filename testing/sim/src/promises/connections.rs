//! Connections are closed only for the documented reasons (invariant 6c). A server that stays in contact with the others
//! keeps its clients through every leader change.

use std::collections::BTreeMap;

use ostler_engine::ConnectionEnd;

use super::model::Session;
use super::{CheckResult, violation};
use crate::Micros;

/// The longest serving lease plus the longest election.
const TIMEOUT_US: Micros = 4_000_000;

/// Iterations within which a frontend must close its connections after a snapshot is installed.
const TURNS: u32 = 3;

#[derive(Debug, Default)]
pub(crate) struct Connections {
    pub(crate) closed: BTreeMap<String, u64>,
    pub(crate) checks: u64,
}

impl Connections {
    /// Checks the close of a session's connection by a server that stayed healthy while others exited.
    pub(crate) fn left_alone(&mut self, end: ConnectionEnd) -> CheckResult {
        match end {
            ConnectionEnd::LeaseOver | ConnectionEnd::SnapshotInstalled | ConnectionEnd::Shutdown => {
                violation!(
                    Connections,
                    "a client of a server that stayed has noticed a change of leader: {end:?}"
                )
            }
            _ => Ok(()),
        }
    }

    /// Checks a connection that is still open `turns` iterations after its server installed a snapshot.
    pub(crate) fn outlived_install(&mut self, client: usize, turns: u32) -> CheckResult {
        self.checks += 1;
        if turns > TURNS {
            return violation!(
                Connections,
                "the connection of client {client} is kept although its server has installed a snapshot under it"
            );
        }
        Ok(())
    }

    /// Checks that the reason a server gives for closing a connection is true.
    ///
    /// `is_returning` is set if the client had asked to resume a session, and `has_installed` if the server's process
    /// has installed a snapshot.
    pub(crate) fn is_true(
        &mut self,
        end: ConnectionEnd,
        session: Option<&Session>,
        is_returning: bool,
        has_installed: bool,
    ) -> CheckResult {
        let is_true = match end {
            // The attach has been applied, so the server has everything that the client has seen.
            ConnectionEnd::ClientAhead => !is_returning,
            ConnectionEnd::Moved => session.is_none_or(|session| session.attached.len() > 1),
            ConnectionEnd::SessionEnded(_) => session.is_none_or(|session| session.end.is_some()),
            ConnectionEnd::SnapshotInstalled => has_installed,
            _ => true,
        };
        if is_true {
            return Ok(());
        }
        violation!(
            Connections,
            "a connection was closed for {end:?}, which is false: its session is {session:?}"
        )
    }

    /// Checks the close of a connection by a server. Servers and network have had no faults since `steady_since`. That
    /// is `None` if servers may be removed, because a removed server has no contact.
    pub(crate) fn closed(
        &mut self,
        end: ConnectionEnd,
        now: Micros,
        steady_since: Option<Micros>,
    ) -> CheckResult {
        *self.closed.entry(format!("{end:?}")).or_default() += 1;
        match (end, steady_since) {
            (ConnectionEnd::LeaseOver, None) => return Ok(()),
            (ConnectionEnd::LeaseOver, Some(steady_since)) if now > steady_since + TIMEOUT_US => {
                return violation!(
                    Connections,
                    "a server in contact with the others has closed a connection for an expired lease"
                );
            }
            (
                ConnectionEnd::BadFrame
                | ConnectionEnd::BadHandshake
                | ConnectionEnd::NotReading
                | ConnectionEnd::AuthFailed
                | ConnectionEnd::Revoked
                | ConnectionEnd::Throttled,
                _,
            ) => return violation!(Connections, "a well-behaved client was closed: {end:?}"),
            _ => {}
        }
        self.checks += 1;
        Ok(())
    }
}
