//! Catches panics, so that a panic in a server fails one run instead of the whole process.

use std::cell::RefCell;
use std::sync::Once;
use std::sync::mpsc::{Sender, channel};

/// The result of a run's thread, or the message of its panic.
type RunResult<T> = Result<T, String>;

/// Receives the message of a panic.
type PanicHandler = Box<dyn Fn(String)>;

thread_local! {
    static PANIC_HANDLER: RefCell<Option<PanicHandler>> = const { RefCell::new(None) };
}

/// Runs `work` on a thread. Returns its result, or the message and location of its panic.
pub(crate) fn guarded<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> RunResult<T> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| match PANIC_HANDLER.take() {
            None => before(panic),
            Some(handler) => handler(panic.to_string().replace('\n', " ")),
        }));
    });
    let (sender, receiver) = channel::<RunResult<T>>();
    std::thread::spawn(move || {
        let panicked: Sender<RunResult<T>> = sender.clone();
        PANIC_HANDLER.set(Some(Box::new(move |why| drop(panicked.send(Err(why))))));
        // The receiver waits for this message.
        let _ = sender.send(Ok(work()));
        PANIC_HANDLER.set(None);
    });
    receiver.recv().unwrap_or_else(|_| Err("the run ended without a result".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_is_reported_with_its_location_and_later_runs_work() {
        let panicked = guarded(|| assert_eq!(1 + 1, 3, "seven")).unwrap_err();
        assert!(panicked.contains("seven") && panicked.contains("panics.rs"), "{panicked}");
        assert_eq!(guarded(|| 5), Ok(5));
    }
}
