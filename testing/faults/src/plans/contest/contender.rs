//! An application that contends for locks, and replaces a lost session. A lock is an ephemeral znode with a fixed name.

use std::cell::{Cell, RefCell};
use std::io;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use tokio::time::sleep;

use super::call::{Call, SAMPLE_BYTES};
use super::caller::Caller;
use super::client::{Client, Record};
use super::witness::MARKERS;
use crate::plans::outcome::Phases;
use crate::plans::session::Context;

/// The parent of the znodes that only their creators use.
pub const SCRATCH: &str = "/contest/scratch";
/// The lock of all busy contenders.
const SHARED_LOCK: &str = "/contest/lock";
/// The pause between turns, for which a busy contender holds its locks, in milliseconds.
const REST_MS: Range<u64> = 300..700;
const RETRY: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Takes its lock, watches it, and leaves the session to the library's pings.
    Idle,
    /// Keeps trying to take an idle contender's lock and the shared one, amid other calls.
    Busy,
}

pub struct Contender {
    pub name: String,
    pub role: Role,
    pub lock: String,
    pub endpoint: usize,
    pub caller: Rc<Caller>,
    pub context: Rc<Context>,
    pub progress: Progress,
}

#[derive(Default)]
pub struct Progress {
    pub is_ready: Cell<bool>,
    /// Known once all contenders are ready.
    pub phases: Cell<Option<Phases>>,
    /// Whether it has completed a turn after the fault phase.
    pub has_recovered: Cell<bool>,
    pub has_lost_session: Cell<bool>,
    pub records: RefCell<Vec<Rc<Record>>>,
    created: Cell<u64>,
}

impl Contender {
    /// Runs until the library's process exits.
    pub async fn run(self: Rc<Self>) -> io::Result<()> {
        while !self.caller.has_exited() {
            let record = Record::new(&self.name, &self.caller, &self.context, self.endpoint).await?;
            self.progress.records.borrow_mut().push(record.clone());
            if let Some(mut client) = Client::open(&record, &self.context).await {
                self.work(&mut client).await;
                client.log("the session is lost");
                self.progress.has_lost_session.set(true);
            }
            record.view.borrow_mut().connected.set(false, self.now());
            record.tap.set_blocked(true);
            sleep(RETRY).await;
        }
        Ok(())
    }

    async fn work(&self, client: &mut Client<'_>) -> Option<()> {
        while !client.call(&[Call::Create(&self.new_path(MARKERS, client))]).await? {
            self.rest(client, RETRY).await?;
        }
        while self.role == Role::Idle && self.progress.phases.get().is_none() && !client.holds(&self.lock) {
            self.turn(client, &[&self.lock]).await?;
        }
        self.progress.is_ready.set(true);
        client.wait(|_| self.progress.phases.get().is_some()).await?;
        let phases = self.progress.phases.get()?;
        let locks: &[&str] = if self.role == Role::Idle { &[&self.lock] } else { &[&self.lock, SHARED_LOCK] };
        loop {
            if self.role == Role::Idle && client.holds(&self.lock) {
                self.idle(client, phases).await?;
            }
            client.wait(|_| !phases.is_idle(self.now())).await?;
            let started = self.now();
            if self.turn(client, locks).await? {
                self.progress.has_recovered.set(started > phases.end);
                self.rest(client, Duration::from_millis(fastrand::u64(REST_MS))).await?;
            } else {
                self.rest(client, RETRY).await?;
            }
            for lock in locks {
                if self.role == Role::Busy && client.holds(lock) {
                    client.call(&[Call::Release(lock)]).await?;
                }
            }
        }
    }

    /// Waits for the end of the fault phase. A read just before its start makes the silence equal for all libraries.
    async fn idle(&self, client: &mut Client<'_>, phases: Phases) -> Option<()> {
        if self.now() < phases.death() {
            client.wait(|_| self.now() >= phases.death()).await?;
            client.call(&[Call::Owner(&self.lock)]).await?;
        }
        client.wait(|_| self.now() > phases.end).await
    }

    /// Returns whether every call has a definite result.
    async fn turn(&self, client: &mut Client<'_>, locks: &[&str]) -> Option<bool> {
        let path = self.new_path(SCRATCH, client);
        let mut calls = vec![Call::Create(&path)];
        calls.extend(locks.iter().copied().map(Call::Acquire));
        if self.role == Role::Busy {
            calls.extend(SAMPLE_BYTES.map(Call::Read));
        }
        // An earlier create may have succeeded without a reply. After an answered write, these reads are not stale.
        let owners: Vec<_> = locks.iter().copied().map(Call::Owner).collect();
        Some(client.call(&calls).await? && client.call(&owners).await?)
    }

    async fn rest(&self, client: &mut Client<'_>, time: Duration) -> Option<()> {
        let until = self.now() + time;
        client.wait(|_| self.now() >= until).await
    }

    fn new_path(&self, parent: &str, client: &Client<'_>) -> String {
        let number = self.progress.created.replace(self.progress.created.get() + 1);
        format!("{parent}/{:x}-{number}", client.record.session())
    }

    fn now(&self) -> Duration {
        self.context.timeline.elapsed()
    }
}
