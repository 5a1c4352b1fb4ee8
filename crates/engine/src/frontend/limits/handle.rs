//! The handle through which a connection is flushed, paused and closed.

use std::ops::{Deref, DerefMut};

use ostler_types::Zxid;

use super::flow_control::FlowControl;
use crate::frontend::Effect;
use crate::frontend::connection::{Connection, ConnectionEnd, Pause};
use crate::frontend::request::request_queue::RequestQueue;

/// A connection, with the totals and the effects that change with it. It reaches no other connection and no other part.
pub(in crate::frontend) struct ConnectionMut<'a> {
    pub(in crate::frontend) inner: &'a mut Connection,
    pub(in crate::frontend) flow_control: &'a mut FlowControl,
    pub(in crate::frontend) effects: &'a mut Vec<Effect>,
    /// All events up to this zxid are in the output.
    pub(in crate::frontend) published: Zxid,
}

impl ConnectionMut<'_> {
    /// Marks the connection to be closed once its output is written. The first reason is kept.
    pub(in crate::frontend) fn close(&mut self, end: ConnectionEnd) {
        let connection = &mut *self.inner;
        if connection.end.is_none() {
            connection.report_closing(end, self.published);
            connection.end = Some(end);
            connection.decoder.take_buffer();
            connection.send_rejection(end);
            if end == ConnectionEnd::NotReading {
                connection.output.discard();
            }
            self.flow_control.release_input(connection);
            self.flow_control.stop_waiting(connection);
            self.flush();
        }
    }

    /// Takes no more requests from the connection, and closes it with `end` once the outstanding ones are answered.
    pub(in crate::frontend) fn stop_reading(&mut self, end: ConnectionEnd) {
        self.pause(Pause::Closing(end));
        self.decoder.take_buffer();
        self.flow_control.release_input(self.inner);
        self.close_if_stopped();
    }

    /// Closes the connection if it is no longer read and has no outstanding requests.
    pub(in crate::frontend) fn close_if_stopped(&mut self) {
        if let (Some(Pause::Closing(end)), 0) = (self.flow.paused(), self.queue().len()) {
            self.close(end);
        }
    }

    /// Accounts for new output, and has the server send it.
    #[inline(always)]
    pub(in crate::frontend) fn flush(&mut self) {
        self.flow_control.count_unsent(self.inner);
        self.owe_progress();
        self.request_write();
    }

    /// Has the server try to write the output.
    #[inline(always)]
    pub(in crate::frontend) fn request_write(&mut self) {
        if !std::mem::replace(&mut self.is_in_flush, true) {
            self.effects.push(Effect::Flush(self.inner.token.id));
        }
    }

    #[inline]
    pub(in crate::frontend) fn update_queue<T>(&mut self, change: impl FnOnce(&mut RequestQueue) -> T) -> T {
        self.flow_control.update_queue(self.inner, change)
    }

    #[inline]
    pub(in crate::frontend) fn pause(&mut self, why: Pause) {
        self.flow_control.pause(self.inner, why);
    }

    #[inline]
    pub(in crate::frontend) fn make_runnable(&mut self) {
        self.flow_control.make_runnable(self.inner);
    }
}

impl Deref for ConnectionMut<'_> {
    type Target = Connection;

    #[inline]
    fn deref(&self) -> &Connection {
        self.inner
    }
}

impl DerefMut for ConnectionMut<'_> {
    #[inline]
    fn deref_mut(&mut self) -> &mut Connection {
        self.inner
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frontend::tests::Lone;

    #[test]
    fn a_close_keeps_its_first_reason_and_the_output_unless_the_client_does_not_read() {
        for (end, unsent) in [(ConnectionEnd::Moved, 5), (ConnectionEnd::NotReading, 0)] {
            let mut lone = Lone::attached();
            let connection = &mut lone.handle();
            connection.output.bytes().extend(b"reply");
            connection.flush();
            connection.close(end);
            connection.close(ConnectionEnd::Shutdown);
            assert_eq!((connection.end, connection.flow_control.unsent()), (Some(end), unsent));
            assert!(matches!(lone.effects[..], [Effect::Flush(_)]), "one write is requested at a time");
        }
    }

    #[test]
    fn a_connection_that_is_no_longer_read_closes_after_its_last_request() {
        use crate::frontend::request::operation::Operation;
        use crate::frontend::request::{Body, ClientRequest};
        let (mut lone, ping) = (Lone::attached(), Operation::ZooKeeper(ostler_wire::OpCode::Ping));
        let connection = &mut lone.handle();
        let request =
            ClientRequest::new(ostler_types::Xid::PING, ping, Body::Released(0), Default::default());
        connection.update_queue(|queue| queue.defer(request, false));
        connection.stop_reading(ConnectionEnd::Shutdown);
        assert_eq!((connection.wants_read(), connection.end), (false, None));
        connection.update_queue(RequestQueue::pop_deferred);
        connection.close_if_stopped();
        assert_eq!(connection.end, Some(ConnectionEnd::Shutdown));
    }
}
