//! The thread that loads the copy and keeps it up to date.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use super::copy::Copy;
use crate::error::{Error, Result, bail};
use crate::layout::Layout;

/// Interval between reads of the log. A cut has at most this much of the log left to apply.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// Number of polls between checks for new files, corruption and elections.
const POLLS_PER_CHECK: usize = 10;

/// The thread exits when this is dropped, or when the copy fails or is taken.
pub struct Follower {
    copy: Mutex<Option<Copy>>,
    /// The progress of the initial load; `None` after it.
    status: Mutex<Result<Option<String>>>,
}

impl Follower {
    pub fn start(layout: Layout) -> Result<Arc<Follower>> {
        let status = Mutex::new(Ok(Some("reading ZooKeeper's files".to_owned())));
        let follower = Arc::new(Follower { copy: Mutex::new(None), status });
        let weak = Arc::downgrade(&follower);
        std::thread::Builder::new().name("ostler-follow".to_owned()).spawn(move || run(&weak, &layout))?;
        Ok(follower)
    }

    /// Returns the progress while the copy is loading, and the cause if it has failed.
    pub fn status(&self) -> Result<Option<String>> {
        self.status.lock().clone()
    }

    /// Brings the copy up to date and passes it to `read`.
    pub fn inspect<T>(&self, read: impl FnOnce(&Copy) -> T) -> Result<T> {
        self.update(|copy| catch_up(copy).map(|()| read(copy)))
    }

    pub fn take(&self) -> Result<Copy> {
        let copy = self.copy.lock().take();
        self.status()?;
        copy.ok_or_else(not_loaded)
    }

    /// Runs `work` on the copy. An error invalidates the copy for good.
    fn update<T>(&self, work: impl FnOnce(&mut Copy) -> Result<T>) -> Result<T> {
        let mut copy = self.copy.lock();
        self.status()?;
        work(copy.as_mut().ok_or_else(not_loaded)?).map_err(|error| self.fail(&error))
    }

    fn fail(&self, cause: &Error) -> Error {
        let error = Error(format!("cannot follow ZooKeeper: {cause}"));
        *self.status.lock() = Err(error.clone());
        error
    }
}

fn run(weak: &Weak<Follower>, layout: &Layout) {
    let Some(follower) = weak.upgrade() else { return };
    match Copy::load(layout, &mut |progress| *follower.status.lock() = Ok(Some(progress.to_string()))) {
        Ok(copy) => *follower.copy.lock() = Some(copy),
        Err(error) => return drop(follower.fail(&error)),
    }
    *follower.status.lock() = Ok(None);
    drop(follower);
    for poll in (0..POLLS_PER_CHECK).cycle() {
        let read = |copy: &mut Copy| if poll == 0 { catch_up(copy) } else { copy.poll().map(drop) };
        if weak.upgrade().is_none_or(|follower| follower.update(read).is_err()) {
            return;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn catch_up(copy: &mut Copy) -> Result<()> {
    let accepted = copy.accepted_epoch()?;
    if accepted != copy.epoch {
        bail!("a leader election began epoch {accepted} during the copy; repeat the command");
    }
    copy.read_to_end()
}

fn not_loaded() -> Error {
    Error("the copy of ZooKeeper's data is not available yet; repeat the command".to_owned())
}
