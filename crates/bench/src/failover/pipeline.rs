//! A session that keeps many reads and writes in flight and checks the order of all replies and events. After a
//! disconnect, it resumes on the next server and checks which of its unanswered writes were applied.

mod model;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::time::Instant;

use ostler_client::connection::{Client, ConnectError, Error, Event, Session};
use ostler_types::ErrorCode;
use serde::Serialize;
use tokio::sync::mpsc::UnboundedReceiver;

use super::writer::{CONNECT_LIMIT, PAUSE, Plan};
use crate::{BenchError, Result};
use model::{Model, Violation};

/// The result of the checks.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Checked {
    pub(super) replies: u64,
    pub(super) events: u64,
    pub(super) reconnects: u64,
    /// A session stops at its first violation.
    pub(super) violations: Vec<String>,
}

impl Checked {
    pub(super) fn add(&mut self, other: &Checked) {
        self.replies += other.replies;
        self.events += other.events;
        self.reconnects += other.reconnects;
        self.violations.extend_from_slice(&other.violations);
    }
}

/// Runs one session with `depth` requests in flight, starting on server `home`, until `stop` returns true and all requests
/// have an outcome. `parent` is an existing znode that no other session uses.
pub(super) async fn check(
    plan: &Plan,
    home: usize,
    parent: String,
    (depth, seed): (usize, u64),
    stop: impl Fn(&Checked) -> bool,
) -> Result<Checked> {
    let model = Model::new(parent, seed);
    let mut pipeline = Pipeline { plan, depth, model, at: home, session: None, checked: Checked::default() };
    loop {
        let (client, events) = pipeline.connect().await?;
        match pipeline.run_on(&client, events, &stop).await {
            Err(End::Disconnected) => {
                client.disconnect().await;
                pipeline.checked.reconnects += 1;
                pipeline.at = (pipeline.at + 1) % plan.addresses.len();
                continue;
            }
            Err(End::Throttled) => {
                return Err(crate::BenchError::Refused { index: home, code: ErrorCode::ThrottledOp.code() });
            }
            Err(End::Violated(violation)) => {
                pipeline.checked.violations.push(format!("{}: {violation}", plan.addresses[pipeline.at]));
            }
            Ok(()) => {}
        }
        // If closing fails, the session expires.
        let _ = client.close().await;
        return Ok(pipeline.checked);
    }
}

struct Pipeline<'a> {
    plan: &'a Plan,
    depth: usize,
    model: Model,
    /// Index of the current server.
    at: usize,
    session: Option<Session>,
    checked: Checked,
}

/// The reason why a connection is given up.
enum End {
    Disconnected,
    /// The server lacks disk space or memory.
    Throttled,
    Violated(Violation),
}

impl From<Violation> for End {
    fn from(violation: Violation) -> End {
        End::Violated(violation)
    }
}

impl From<Error> for End {
    fn from(error: Error) -> End {
        match error {
            Error::OutcomeUnknown(_)
            | Error::NotSent(_)
            | Error::Server(ErrorCode::SessionExpired | ErrorCode::SessionMoved) => End::Disconnected,
            Error::Server(ErrorCode::ThrottledOp) => End::Throttled,
            other => End::Violated(format!("unexpected error: {other}")),
        }
    }
}

impl Pipeline<'_> {
    /// Resumes the session on the first server that accepts it. An expired session is replaced.
    async fn connect(&mut self) -> Result<(Client, UnboundedReceiver<Event>)> {
        let started = Instant::now();
        loop {
            let options = self.plan.options(self.session.clone(), self.model.last_zxid());
            let address = &self.plan.addresses[self.at];
            match self.plan.access.connect(address, &options).await {
                Ok((client, events)) => {
                    self.session = Some(client.session().clone());
                    return Ok((client, events));
                }
                Err(error) if started.elapsed() > CONNECT_LIMIT => {
                    return Err(BenchError::NoClient { address: address.clone(), errors: error.to_string() });
                }
                Err(ConnectError::SessionExpired) => self.session = None,
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
            self.at = (self.at + 1) % self.plan.addresses.len();
        }
    }

    async fn run_on(
        &mut self,
        client: &Client,
        mut events: UnboundedReceiver<Event>,
        stop: impl Fn(&Checked) -> bool,
    ) -> Result<(), End> {
        client.sync("/").await?;
        let state = client.call(&self.model.read_everything()).await?;
        // A lower bound of the position of the next frame. Heartbeats also have positions, and errors do not report theirs.
        let mut position = state.arrival + 1;
        self.model.resume(state.zxid, state.response)?;
        let (mut in_flight, mut waiting, mut data) = (VecDeque::new(), VecDeque::new(), String::new());
        loop {
            while in_flight.len() < self.depth && !stop(&self.checked) {
                in_flight.push_back(client.start(&self.model.next_request(&mut data)).await);
            }
            let Some(oldest) = in_flight.pop_front() else { return Ok(()) };
            // A silent server causes a disconnect much earlier, so this one answers heartbeats but not the request.
            let stuck = |_| format!("a request had no reply for {} s", CONNECT_LIMIT.as_secs());
            let reply = match tokio::time::timeout(CONNECT_LIMIT, oldest).await.map_err(stuck)? {
                Ok(reply) => {
                    position = reply.arrival;
                    Ok((reply.zxid, reply.response))
                }
                Err(Error::Server(
                    code @ (ErrorCode::NoNode | ErrorCode::NodeExists | ErrorCode::BadVersion),
                )) => Err(code.code()),
                Err(error) => return Err(error.into()),
            };
            waiting.extend(std::iter::from_fn(|| events.try_recv().ok()));
            while let Some(event) = waiting.front().filter(|event| event.arrival <= position) {
                position = position.max(event.arrival + 1);
                self.model.on_event(event)?;
                self.checked.events += 1;
                waiting.pop_front();
            }
            position += 1;
            self.model.on_reply(reply)?;
            self.checked.replies += 1;
        }
    }
}
