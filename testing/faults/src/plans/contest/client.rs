//! One session of a library: makes calls, checks their results, and records what the application is told.
//!
//! Every method returns `None` once the session or the library's process has ended.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::timeout;

use super::call::{Call, EPHEMERAL_BYTES, is_definite, is_success, owner};
use super::caller::{Caller, Line};
use super::history::{Periods, View};
use super::tap::Tap;
use crate::plans::route::Route;
use crate::plans::session::Context;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The part of a session that outlasts it.
pub struct Record {
    pub contender: String,
    pub caller: Rc<Caller>,
    pub tap: Rc<Tap>,
    pub view: RefCell<View>,
    pub mismatch: RefCell<Option<String>>,
    route: Route,
}

impl Record {
    pub async fn new(
        contender: &str,
        caller: &Rc<Caller>,
        context: &Context,
        endpoint: usize,
    ) -> io::Result<Rc<Record>> {
        let tap = Rc::new(Tap::new(&context.timeline, context.timeout));
        let route = Route::with_tap(&context.endpoints, Some(tap.clone())).await?;
        route.start_at(endpoint);
        let (view, mismatch) = Default::default();
        Ok(Rc::new(Record {
            contender: contender.into(),
            caller: caller.clone(),
            tap,
            view,
            mismatch,
            route,
        }))
    }

    pub fn session(&self) -> u64 {
        self.tap.transcript.borrow().session
    }
}

pub struct Client<'a> {
    pub record: &'a Record,
    context: &'a Context,
    number: usize,
    lines: UnboundedReceiver<Line>,
}

impl<'a> Client<'a> {
    pub async fn open(record: &'a Record, context: &'a Context) -> Option<Client<'a>> {
        let (number, lines) = record.caller.add_session()?;
        let mut client = Client { record, context, number, lines };
        record.caller.send(
            number,
            0,
            "open",
            &record.route.connect_string,
            context.timeout.as_millis() as usize,
        );
        // A success starts with a session id.
        u64::from_str_radix(client.result().await?.text.split(' ').next()?, 16).ok()?;
        client.wait(Client::is_connected).await?;
        Some(client)
    }

    pub async fn close(mut self) {
        self.record.caller.send(self.number, 0, "close", "/", 0);
        while self.lines.recv().await.is_some_and(|line| line.tag == "state") {}
    }

    pub fn holds(&self, lock: &str) -> bool {
        self.record.view.borrow().locks.get(lock).is_some_and(Periods::is_open)
    }

    /// Makes the calls at the same time. Returns whether all have a definite result.
    pub async fn call(&mut self, calls: &[Call<'_>]) -> Option<bool> {
        self.wait(Client::is_connected).await?;
        for (tag, call) in calls.iter().enumerate() {
            if let Call::Release(lock) = call {
                self.set_held(lock, false, self.context.timeline.elapsed());
            }
            let (operation, path) = call.command();
            self.record.caller.send(self.number, tag, operation, &path, EPHEMERAL_BYTES);
        }
        let mut are_definite = true;
        for _ in calls {
            let Line { at, tag, text } = self.result().await?;
            let call = calls[tag.parse::<usize>().expect("the caller repeats the tag")];
            if !call.can_return(&text) {
                let mismatch = format!(
                    "{} got the mismatched result {text:?} for {call:?} at {at:.3?}",
                    self.record.contender
                );
                self.record.mismatch.borrow_mut().get_or_insert(mismatch);
            }
            match call {
                Call::Acquire(lock) if is_success(&text) => self.set_held(lock, true, at),
                Call::Owner(lock) if owner(&text) == Some(self.record.session()) => {
                    self.set_held(lock, true, at)
                }
                _ => {}
            }
            if !is_definite(&text) && std::mem::take(&mut are_definite) {
                self.log(&format!("{call:?} fails with {text}"));
            }
        }
        Some(are_definite)
    }

    pub async fn wait(&mut self, is_over: impl Fn(&Self) -> bool) -> Option<()> {
        while !is_over(self) {
            self.poll().await?;
        }
        Some(())
    }

    fn is_connected(&self) -> bool {
        self.record.view.borrow().connected.is_open()
    }

    async fn result(&mut self) -> Option<Line> {
        loop {
            if let Some(line) = self.poll().await? {
                return Some(line);
            }
        }
    }

    /// Waits briefly for a line. Returns it unless it reports the state of the session.
    async fn poll(&mut self) -> Option<Option<Line>> {
        let Ok(line) = timeout(POLL_INTERVAL, self.lines.recv()).await else {
            // The crate `zookeeper` reports an expiry like a disconnect.
            return self.record.tap.transcript.borrow().told_expired.is_none().then_some(None);
        };
        let line = line?;
        if line.tag != "state" {
            return Some(Some(line));
        }
        if self.record.view.borrow_mut().connected.set(line.text == "connected", line.at) {
            self.log(&line.text);
            if line.text != "connected" {
                self.context.note_disconnect();
            }
        }
        (line.text != "expired").then_some(None)
    }

    fn set_held(&self, lock: &str, is_held: bool, at: Duration) {
        if self.record.view.borrow_mut().locks.entry(lock.into()).or_default().set(is_held, at) {
            self.log(&format!("{} {lock}", if is_held { "holds" } else { "releases" }));
        }
    }

    pub fn log(&self, text: &str) {
        self.context.timeline.record(format!(
            "{} ({:#x}): {text}",
            self.record.contender,
            self.record.session()
        ));
    }
}
