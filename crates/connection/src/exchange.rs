//! Matches replies to requests, without I/O.

use std::collections::VecDeque;

use ostler_types::{SessionId, Xid, Zxid};
use ostler_wire::{DecodeError, OpCode, ReplyHeader, WatchEvent, in_doubt};

/// A violation of the protocol by the server.
///
/// ```
/// use ostler_types::Zxid;
/// use ostler_connection::exchange::{Exchange, ProtocolError};
///
/// // A reply arrives although no request was sent.
/// let mut exchange = Exchange::<()>::new(1, Zxid::ZERO);
/// let wrong = exchange.receive(&[0; 16]).unwrap_err();
/// assert!(matches!(wrong, ProtocolError::UnexpectedXid { expected: None, .. }));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// A frame has a negative length.
    #[error("frame length {0} is negative")]
    NegativeLength(i32),
    /// A frame is longer than the limit. Its length is in bytes.
    #[error("frame of {0} bytes is too long")]
    FrameTooLong(usize),
    /// A header, event or handshake cannot be decoded.
    #[error("{0}")]
    Decode(#[from] DecodeError),
    /// A reply does not belong to the oldest unanswered request.
    #[error("reply with xid {got:?}, expected {expected:?}")]
    UnexpectedXid {
        /// The reply's xid.
        got: Xid,
        /// The xid of the oldest unanswered request.
        expected: Option<Xid>,
    },
    /// A reply has a lower zxid than an earlier one. That server must not serve this client.
    #[error("stale reply: zxid {got} is older than {seen}, which this client has seen")]
    ZxidWentBack {
        /// The reply's zxid.
        got: Zxid,
        /// The newest zxid before it.
        seen: Zxid,
    },
    /// The handshake returned a different session than the requested one, or none.
    #[error("the handshake returned session {got}, expected {asked}")]
    WrongSession {
        /// The granted session.
        got: SessionId,
        /// The requested session.
        asked: SessionId,
    },
}

/// A decoded frame from the server.
#[derive(Debug)]
pub enum Incoming<'a, T> {
    /// The reply to the request sent with `tag`.
    Reply {
        /// The value that was given to [`Exchange::send`].
        tag: T,
        /// The request's operation.
        op: OpCode,
        /// The reply's header; `err` is not 0 if the request failed.
        header: ReplyHeader,
        /// The encoded response for [`Response::decode`](ostler_wire::Response::decode), unless the request failed.
        body: &'a [u8],
    },
    /// A watch fired.
    Event {
        /// The transaction that triggered the event, or -1 if the server detected the change during setWatches.
        zxid: Zxid,
        /// The event.
        event: WatchEvent<'a>,
    },
}

/// Tracks the requests in flight on one connection.
///
/// Replies arrive in request order, except that replies to auth, SASL and pings may overtake others.
///
/// ```
/// use ostler_connection::exchange::{Exchange, Incoming};
/// use ostler_types::Zxid;
/// use ostler_wire::OpCode;
///
/// let mut exchange = Exchange::new(1, Zxid::ZERO);
/// let xid = exchange.send(OpCode::Sync, "caller");
/// let reply = [&xid.0.to_be_bytes()[..], &7_i64.to_be_bytes(), &0_i32.to_be_bytes(), b"body"].concat();
/// match exchange.receive(&reply)? {
///     Incoming::Reply { tag, body, .. } => assert_eq!((tag, body), ("caller", &b"body"[..])),
///     Incoming::Event { event, .. } => println!("{event:?}"),
/// }
/// assert_eq!((exchange.waiting(), exchange.last_zxid_seen()), (0, Zxid(7)));
/// # Ok::<_, ostler_connection::exchange::ProtocolError>(())
/// ```
#[derive(Debug)]
pub struct Exchange<T> {
    next_xid: i32,
    in_order: VecDeque<Waiting<T>>,
    overtaking: VecDeque<Waiting<T>>,
    last_zxid_seen: Zxid,
    /// Number of writes in `in_order`.
    writes: usize,
    /// Whether each xid carries that number.
    encodes_write_count: bool,
}

#[derive(Debug)]
struct Waiting<T> {
    xid: Xid,
    op: OpCode,
    tag: T,
}

impl<T> Exchange<T> {
    /// Creates an exchange without requests. The first request gets the number `first_xid`.
    ///
    /// ```
    /// # use ostler_connection::exchange::Exchange;
    /// # use ostler_types::Zxid;
    /// # use ostler_wire::OpCode;
    /// let mut exchange = Exchange::new(7, Zxid::ZERO);
    /// assert_eq!(exchange.send(OpCode::GetData, "caller").0, 7);
    /// ```
    pub fn new(first_xid: i32, last_zxid_seen: Zxid) -> Self {
        Exchange {
            next_xid: first_xid,
            in_order: VecDeque::new(),
            overtaking: VecDeque::new(),
            last_zxid_seen,
            writes: 0,
            encodes_write_count: false,
        }
    }

    /// Encodes in every xid the number of earlier writes still in flight. Servers that record the outcome of writes
    /// require this ([`in_doubt`]); other servers treat the xid as opaque.
    ///
    /// ```
    /// # use ostler_connection::exchange::Exchange;
    /// # use ostler_types::Zxid;
    /// # use ostler_wire::OpCode;
    /// let mut exchange = Exchange::new(1, Zxid::ZERO).telling();
    /// let (first, second) = (exchange.send(OpCode::SetData, ()), exchange.send(OpCode::SetData, ()));
    /// // The second number is more than one higher.
    /// assert!(second.0 > first.0 + 1);
    /// ```
    #[must_use]
    pub fn telling(mut self) -> Self {
        self.encodes_write_count = true;
        self
    }

    /// Records a request and returns the xid it must be sent with. Numbers wrap from 2^31-1 to 1, as in
    /// ZooKeeper's Java client.
    ///
    /// ```
    /// # use ostler_connection::exchange::{Exchange, Incoming};
    /// # use ostler_types::Zxid;
    /// # use ostler_wire::OpCode;
    /// # let mut exchange = Exchange::new(1, Zxid::ZERO);
    /// assert_eq!(exchange.send(OpCode::GetData, "one").0, 1);
    /// assert_eq!(exchange.send(OpCode::GetData, "two").0, 2);
    /// // Heartbeats always have the same number.
    /// assert_eq!(exchange.send(OpCode::Ping, "nobody").0, -2);
    /// ```
    pub fn send(&mut self, op: OpCode, tag: T) -> Xid {
        let most = if self.encodes_write_count { Xid::MOST_TELLING } else { i32::MAX };
        let (queue, xid) = match op {
            OpCode::Ping => (&mut self.overtaking, Xid::PING),
            OpCode::Auth => (&mut self.overtaking, Xid::AUTH),
            OpCode::Sasl => (&mut self.overtaking, next(&mut self.next_xid, most)),
            _ => (&mut self.in_order, next(&mut self.next_xid, most)),
        };
        let xid = if self.encodes_write_count && xid.0 > 0 { Xid::telling(xid.0, self.writes) } else { xid };
        self.writes += usize::from(in_doubt::is_remembered(op));
        queue.push_back(Waiting { xid, op, tag });
        xid
    }

    /// Handles the payload of a frame.
    ///
    /// ```
    /// # use ostler_connection::exchange::{Exchange, Incoming};
    /// # use ostler_types::Zxid;
    /// # use ostler_wire::OpCode;
    /// # let mut exchange = Exchange::new(1, Zxid::ZERO);
    /// exchange.send(OpCode::GetData, "one");
    /// exchange.send(OpCode::GetData, "two");
    /// // Xid, zxid and error code (there is no such znode), without a body.
    /// let reply = [&1_i32.to_be_bytes()[..], &7_i64.to_be_bytes(), &(-101_i32).to_be_bytes()].concat();
    /// let Incoming::Reply { tag, header, .. } = exchange.receive(&reply)? else { panic!("it is a reply") };
    /// assert_eq!((tag, header.err), ("one", -101));
    /// # Ok::<_, ostler_connection::exchange::ProtocolError>(())
    /// ```
    ///
    /// # Errors
    /// [`ProtocolError`] if the connection cannot be used any more.
    pub fn receive<'a>(&mut self, payload: &'a [u8]) -> Result<Incoming<'a, T>, ProtocolError> {
        let (header, body) = ReplyHeader::decode(payload)?;
        if header.xid == Xid::NOTIFICATION {
            return Ok(Incoming::Event { zxid: header.zxid, event: WatchEvent::decode(body)? });
        }
        let waiting = match self.in_order.front() {
            Some(first) if first.xid == header.xid => self.in_order.pop_front(),
            _ => {
                let at = self.overtaking.iter().position(|waiting| waiting.xid == header.xid);
                at.and_then(|at| self.overtaking.remove(at))
            }
        };
        let Some(Waiting { op, tag, .. }) = waiting else {
            let expected = self.in_order.front().map(|first| first.xid);
            return Err(ProtocolError::UnexpectedXid { got: header.xid, expected });
        };
        self.writes -= usize::from(in_doubt::is_remembered(op));
        // Only ordinary replies count, as in ZooKeeper's Java client.
        if !matches!(op, OpCode::Ping | OpCode::Auth) && header.zxid > self.last_zxid_seen {
            self.last_zxid_seen = header.zxid;
        }
        Ok(Incoming::Reply { tag, op, header, body })
    }

    /// Undoes the last reply, returning its request to the front of the queue. Must not be used for requests whose
    /// replies may overtake.
    ///
    /// ```
    /// # use ostler_connection::exchange::{Exchange, Incoming};
    /// # use ostler_types::Zxid;
    /// # use ostler_wire::OpCode;
    /// # let mut exchange = Exchange::new(1, Zxid::ZERO);
    /// let xid = exchange.send(OpCode::GetData, "one");
    /// let reply = [&1_i32.to_be_bytes()[..], &7_i64.to_be_bytes(), &0_i32.to_be_bytes()].concat();
    /// let Incoming::Reply { tag, op, .. } = exchange.receive(&reply)? else { panic!("it is a reply") };
    /// exchange.put_back(xid, op, tag);
    /// assert_eq!(exchange.oldest(), Some(&mut "one"));
    /// # Ok::<_, ostler_connection::exchange::ProtocolError>(())
    /// ```
    pub fn put_back(&mut self, xid: Xid, op: OpCode, tag: T) {
        self.writes += usize::from(in_doubt::is_remembered(op));
        self.in_order.push_front(Waiting { xid, op, tag });
    }

    /// Returns the highest zxid seen in a reply. A client sends it when it reconnects.
    ///
    /// ```
    /// # use ostler_connection::exchange::{Exchange, Incoming};
    /// # use ostler_types::Zxid;
    /// # use ostler_wire::OpCode;
    /// # let mut exchange = Exchange::new(1, Zxid::ZERO);
    /// # exchange.send(OpCode::GetData, ());
    /// let reply = [&1_i32.to_be_bytes()[..], &7_i64.to_be_bytes(), &0_i32.to_be_bytes()].concat();
    /// exchange.receive(&reply)?;
    /// assert_eq!(exchange.last_zxid_seen(), Zxid(7));
    /// # Ok::<_, ostler_connection::exchange::ProtocolError>(())
    /// ```
    pub fn last_zxid_seen(&self) -> Zxid {
        self.last_zxid_seen
    }

    /// Number of requests that wait for a reply.
    ///
    /// ```
    /// # use ostler_connection::exchange::{Exchange, Incoming};
    /// # use ostler_types::Zxid;
    /// # use ostler_wire::OpCode;
    /// # let mut exchange = Exchange::new(1, Zxid::ZERO);
    /// exchange.send(OpCode::GetData, ());
    /// exchange.send(OpCode::Ping, ());
    /// assert_eq!(exchange.waiting(), 2);
    /// ```
    pub fn waiting(&self) -> usize {
        self.in_order.len() + self.overtaking.len()
    }

    /// Number of writes that wait for a reply.
    ///
    /// ```
    /// # use ostler_connection::exchange::{Exchange, Incoming};
    /// # use ostler_types::Zxid;
    /// # use ostler_wire::OpCode;
    /// # let mut exchange = Exchange::new(1, Zxid::ZERO);
    /// exchange.send(OpCode::GetData, ());
    /// exchange.send(OpCode::SetData, ());
    /// assert_eq!(exchange.writes_waiting(), 1);
    /// ```
    pub fn writes_waiting(&self) -> usize {
        self.writes
    }

    /// Returns the tag of the newest request in flight, ignoring those whose replies may overtake.
    ///
    /// ```
    /// # use ostler_connection::exchange::{Exchange, Incoming};
    /// # use ostler_types::Zxid;
    /// # use ostler_wire::OpCode;
    /// # let mut exchange = Exchange::new(1, Zxid::ZERO);
    /// exchange.send(OpCode::GetData, "one");
    /// exchange.send(OpCode::GetData, "two");
    /// assert_eq!(exchange.newest(), Some(&mut "two"));
    /// ```
    pub fn newest(&mut self) -> Option<&mut T> {
        self.in_order.back_mut().map(|waiting| &mut waiting.tag)
    }

    /// Returns the tag of the oldest request in flight, ignoring those whose replies may overtake.
    ///
    /// ```
    /// # use ostler_connection::exchange::{Exchange, Incoming};
    /// # use ostler_types::Zxid;
    /// # use ostler_wire::OpCode;
    /// # let mut exchange = Exchange::new(1, Zxid::ZERO);
    /// exchange.send(OpCode::GetData, "one");
    /// exchange.send(OpCode::GetData, "two");
    /// assert_eq!(exchange.oldest(), Some(&mut "one"));
    /// ```
    pub fn oldest(&mut self) -> Option<&mut T> {
        self.in_order.front_mut().map(|waiting| &mut waiting.tag)
    }

    /// The tags of all requests without a reply.
    ///
    /// ```
    /// # use ostler_connection::exchange::{Exchange, Incoming};
    /// # use ostler_types::Zxid;
    /// # use ostler_wire::OpCode;
    /// # let mut exchange = Exchange::new(1, Zxid::ZERO);
    /// exchange.send(OpCode::GetData, "one");
    /// exchange.send(OpCode::GetData, "two");
    /// assert!(exchange.tags().eq(&["one", "two"]));
    /// ```
    pub fn tags(&self) -> impl Iterator<Item = &T> {
        self.in_order.iter().chain(&self.overtaking).map(|waiting| &waiting.tag)
    }

    /// Consumes the exchange and returns the xids and tags of all requests without a reply, oldest first. Those whose
    /// replies may overtake are last.
    ///
    /// ```
    /// # use ostler_connection::exchange::{Exchange, Incoming};
    /// # use ostler_types::Zxid;
    /// # use ostler_wire::OpCode;
    /// # let mut exchange = Exchange::new(1, Zxid::ZERO);
    /// exchange.send(OpCode::Ping, "heartbeat");
    /// exchange.send(OpCode::GetData, "one");
    /// let waiting: Vec<_> = exchange.into_waiting().map(|(_, tag)| tag).collect();
    /// assert_eq!(waiting, ["one", "heartbeat"]);
    /// ```
    pub fn into_waiting(self) -> impl Iterator<Item = (Xid, T)> {
        self.in_order.into_iter().chain(self.overtaking).map(|waiting| (waiting.xid, waiting.tag))
    }
}

fn next(counter: &mut i32, most: i32) -> Xid {
    let xid = *counter;
    *counter = if xid == most { 1 } else { xid + 1 };
    Xid(xid)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ostler_types::EventType;
    use ostler_wire::{ReplyWriter, event};

    fn reply(xid: Xid, zxid: i64) -> Vec<u8> {
        let mut out = Vec::new();
        ReplyWriter::begin(&mut out, xid, Zxid(zxid), None);
        out.split_off(4)
    }

    fn tag(incoming: Result<Incoming<'_, char>, ProtocolError>) -> Result<char, ProtocolError> {
        match incoming? {
            Incoming::Reply { tag, .. } => Ok(tag),
            Incoming::Event { event, .. } => panic!("expected a reply, got {event:?}"),
        }
    }

    #[test]
    fn replies_come_in_order_except_for_auth_sasl_and_pings() {
        let mut exchange = Exchange::new(1, Zxid::ZERO);
        let sent = [
            (OpCode::Create, 'a'),
            (OpCode::Sasl, 'b'),
            (OpCode::Ping, 'c'),
            (OpCode::Delete, 'd'),
            (OpCode::Auth, 'e'),
        ]
        .map(|(op, tag)| exchange.send(op, tag));
        assert_eq!(sent, [Xid(1), Xid(2), Xid::PING, Xid(3), Xid::AUTH]);
        for (xid, expected) in [(Xid::AUTH, 'e'), (Xid(2), 'b'), (Xid(1), 'a'), (Xid::PING, 'c')] {
            assert_eq!(tag(exchange.receive(&reply(xid, 0))), Ok(expected));
        }
        assert_eq!(exchange.into_waiting().collect::<Vec<_>>(), [(Xid(3), 'd')]);
    }

    #[test]
    fn a_reply_out_of_order_is_an_error() {
        let mut exchange = Exchange::new(1, Zxid::ZERO);
        exchange.send(OpCode::GetData, 'a');
        exchange.send(OpCode::GetData, 'b');
        let error = ProtocolError::UnexpectedXid { got: Xid(2), expected: Some(Xid(1)) };
        assert_eq!(tag(exchange.receive(&reply(Xid(2), 0))), Err(error));
        let error = ProtocolError::UnexpectedXid { got: Xid::PING, expected: Some(Xid(1)) };
        assert_eq!(tag(exchange.receive(&reply(Xid::PING, 0))), Err(error));
    }

    #[test]
    fn xids_wrap_to_one() {
        let mut exchange = Exchange::new(i32::MAX - 1, Zxid::ZERO);
        let xids = ['a', 'b', 'c'].map(|tag| exchange.send(OpCode::Exists, tag));
        assert_eq!(xids, [Xid(i32::MAX - 1), Xid(i32::MAX), Xid(1)]);
        for (xid, expected) in xids.into_iter().zip(['a', 'b', 'c']) {
            assert_eq!(tag(exchange.receive(&reply(xid, 0))), Ok(expected));
        }
    }

    #[test]
    fn xids_can_encode_the_number_of_writes_in_flight() {
        let mut exchange = Exchange::new(Xid::MOST_TELLING - 1, Zxid::ZERO).telling();
        let ops = [OpCode::Create, OpCode::Exists, OpCode::Delete, OpCode::Ping, OpCode::SetData];
        let sent = ops.map(|op| exchange.send(op, 'x'));
        let number = Xid::MOST_TELLING;
        let [create, exists, delete, set] = [(number - 1, 0), (number, 1), (1, 1), (2, 2)]
            .map(|(number, writes)| Xid::telling(number, writes));
        assert_eq!(sent, [create, exists, delete, Xid::PING, set]);
        tag(exchange.receive(&reply(create, 0))).unwrap();
        tag(exchange.receive(&reply(exists, 0))).unwrap();
        assert_eq!(exchange.writes_waiting(), 2);
        assert_eq!(exchange.send(OpCode::Create, 'x'), Xid::telling(3, 2));
    }

    #[test]
    fn the_newest_zxid_is_taken_from_ordinary_replies_only() {
        let mut exchange = Exchange::new(1, Zxid(5));
        for (op, zxid, expected) in
            [(OpCode::Create, 7, 7), (OpCode::Ping, 9, 7), (OpCode::Exists, -1, 7), (OpCode::Sync, 8, 8)]
        {
            let xid = exchange.send(op, 'x');
            tag(exchange.receive(&reply(xid, zxid))).unwrap();
            assert_eq!(exchange.last_zxid_seen(), Zxid(expected), "{op:?}");
        }
    }

    #[test]
    fn events_pass_through() {
        let mut exchange = Exchange::<()>::new(1, Zxid::ZERO);
        let mut out = Vec::new();
        event::encode(&mut out, Zxid(4), EventType::NodeCreated, "/a");
        let Ok(Incoming::Event { zxid, event }) = exchange.receive(&out[4..]) else { panic!() };
        assert_eq!((zxid, event.kind, &*event.path), (Zxid(4), EventType::NodeCreated, "/a"));
    }
}
