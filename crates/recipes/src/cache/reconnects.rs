//! Reports the reconnects of a client, which a resumable watch hides.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use ostler_client::{Client, Status};
use tokio::sync::watch::Receiver;

pub(super) struct Reconnects(Pin<Box<dyn Future<Output = Reconnects> + Send + Sync>>);

impl Reconnects {
    pub(super) fn new(client: &Client) -> Reconnects {
        let mut status = client.status();
        status.mark_unchanged();
        Reconnects::after(status)
    }

    /// A disconnect may be overwritten before it is seen, so every change that leaves the client connected counts.
    fn after(mut status: Receiver<Status>) -> Reconnects {
        Reconnects(Box::pin(async move {
            while status.changed().await.is_ok() {
                if status.borrow_and_update().state.is_connected() {
                    return Reconnects::after(status);
                }
            }
            std::future::pending().await
        }))
    }

    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        *self = ready!(self.0.as_mut().poll(context));
        Poll::Ready(())
    }
}

impl fmt::Debug for Reconnects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reconnects").finish_non_exhaustive()
    }
}
