//! Links between servers. As in a real server, each server dials the others in order to send, so a link has one
//! direction. The sender is notified when a link is lost; frames in flight may still arrive. The receiver is not
//! notified, and reads the old link until it accepts the next one.

use std::collections::VecDeque;

use bytes::Bytes;
use ostler_node::PeerStatus;
use ostler_tree::PendingChange;
use ostler_types::{LogIndex, NodeId, Slot};

use super::DELAY_US;
use super::send_queue::{Class, SendQueue};
use crate::faults::Trigger;
use crate::promises::peer_message::PeerMessage;
use crate::server::CoreMessage;
use crate::world::{Event, World};
use crate::{Micros, Plant};

/// Timeout after which a blocked link, or a link to a dead machine, is closed.
const DEAD_AFTER_US: Micros = 10_000_000;
/// Timeout for connecting to an unresponsive server.
const CONNECT_TIMEOUT_US: Micros = 1_000_000;
/// Longest pause between attempts.
const LONGEST_PAUSE_US: Micros = 500_000;
/// Size of a batch of forwarded commands. A real queue can hold one batch; a small simulated queue could not.
const OVERSHOOT_BYTES: usize = 256 << 10;
/// Kinds of frames that may be duplicated: consensus and forwarded commands (`docs/reference/peer-protocol.md`).
const TWICE: [u8; 2] = [1, 2];
/// Bandwidth of a healthy link, in bytes per second: 10 Gbit/s.
const WIDE: u64 = 1_250_000_000;
/// An urgent frame waits for at most this many bytes of a bulk one.
const FRAGMENT_BYTES: u64 = 16 << 10;
/// Interval at which the core learns that an incomplete frame is arriving.
const RECEIVING_US: Micros = 50_000;
/// Percentage of bulk frames that wait for the sending thread on a healthy link, and the longest wait. All other frames
/// bypass an empty queue there, which saves events.
const WAITING_PERCENT: u64 = 10;
const WAKEUP_US: Micros = 100;

/// A frame in flight.
#[derive(Debug)]
struct Frame {
    at: Micros,
    link: u64,
    /// The sender's node id, and the process that the frame is addressed to.
    node: NodeId,
    incarnation: u64,
    /// Empty for a part of a frame, which only shows activity.
    bytes: Bytes,
}

/// A newly established link.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewLink {
    from: usize,
    to: usize,
    link: u64,
    /// The process that owns the link, and the process and node id at the other end.
    incarnation: u64,
    there: u64,
    node: NodeId,
    /// Set if the other end does not know the sender as a member, as of this entry.
    not_member: Option<LogIndex>,
}

/// The network path from one server to another.
#[derive(Debug, Default)]
pub(crate) struct NetworkPath {
    /// Nothing arrives before this time: a silent partition.
    pub(crate) blocked_until: Micros,
    /// Extra latency of each frame, and the end of that fault.
    pub(crate) slow: (Micros, Micros),
    /// End of the fault, and the bandwidth in bytes per second.
    pub(crate) narrow: (Micros, u64),
    /// End of the fault, and N: one in N frames breaks the link.
    pub(crate) flaky: (Micros, u64),
    /// Frames are duplicated until this time.
    pub(crate) twice_until: Micros,
    /// Counter of the sender's links; odd while a link is up.
    link: u64,
    /// The newest link that the receiver has accepted.
    entered: u64,
    /// Node id of that link's sender, until the receiver notices that the link is closed.
    incoming: Option<NodeId>,
    /// The receiver's process that accepted the link.
    there: u64,
    unsent: SendQueue,
    /// Whether an event for `unsent` is scheduled.
    is_sending: bool,
    /// The earliest time of the next piece that is reported to the receiver's core.
    next_notice: Micros,
    in_flight: VecDeque<Frame>,
    /// By class.
    bytes_in_flight: [usize; 2],
    /// Whether a delivery event for `in_flight` is scheduled.
    is_watched: bool,
    /// Number of the current dial attempt, and attempts since the last good link.
    dial: u64,
    attempts: u32,
    /// Set if the link is lost and it is not yet known whether the peer's process has died.
    missed: Option<NodeId>,
    /// Set if the receiver has connected first. The sender then dials it even though it is not a known member.
    is_called_back: bool,
    /// Time at which the sender is notified of the loss of its last link. The next link is not reported before that.
    loss_reported_at: Micros,
}

#[derive(Debug)]
pub(crate) struct Links {
    servers: usize,
    paths: Vec<NetworkPath>,
    /// Capacity of the send queue for one server and class, in bytes.
    pub(crate) queue_bytes: usize,
}

impl NetworkPath {
    /// Returns the time that it takes to put `bytes` on the wire.
    pub(crate) fn transmission_us(&self, bytes: usize, now: Micros) -> Micros {
        bytes as u64 * 1_000_000 / self.bandwidth(now)
    }

    fn bandwidth(&self, now: Micros) -> u64 {
        if self.narrow.0 > now { self.narrow.1 } else { WIDE }
    }

    /// Returns whether a send queue of `room` bytes accepts `bytes` more. An empty one accepts any number. Frames that arrive before
    /// `horizon` have left the queue, unless the path is blocked.
    fn has_room(&self, class: Class, bytes: usize, room: usize, horizon: Micros, now: Micros) -> bool {
        let fits = |delayed: usize| {
            let queued = delayed + self.unsent.unsent_bytes(class);
            queued == 0 || queued + bytes <= room
        };
        let delayed =
            self.in_flight.iter().rev().take_while(|it| it.at >= horizon || self.blocked_until >= now);
        // The first test only saves time.
        fits(self.bytes_in_flight[class as usize])
            || fits(delayed.filter(|it| Class::of(&it.bytes) == class).map(|it| it.bytes.len()).sum())
    }

    /// Returns whether the path was blocked at any time after `since`.
    pub(crate) fn is_held_up(&self, since: Micros) -> bool {
        self.blocked_until > since
    }

    /// Returns whether the receiver has accepted a link from another node id and has not noticed its close.
    pub(crate) fn is_another(&self, node: NodeId) -> bool {
        self.incoming.is_some_and(|other| other != node)
    }
}

impl Links {
    pub(crate) fn new(servers: usize, queue_bytes: usize) -> Links {
        Links {
            servers,
            paths: (0..servers * servers).map(|_| NetworkPath::default()).collect(),
            queue_bytes,
        }
    }

    pub(crate) fn path(&mut self, from: usize, to: usize) -> &mut NetworkPath {
        &mut self.paths[from * self.servers + to]
    }

    /// Returns whether all paths between `servers` are free of faults at `now`.
    pub(crate) fn is_whole(&self, now: Micros, servers: &[usize]) -> bool {
        let paths = servers.iter().flat_map(|from| servers.iter().map(move |to| (from, to)));
        paths.filter(|(from, to)| from != to).map(|(from, to)| &self.paths[from * self.servers + to]).all(
            |path| {
                path.blocked_until.max(path.slow.0).max(path.narrow.0).max(path.flaky.0) <= now
                    && path.link % 2 == 1
            },
        )
    }

    /// Returns whether the path from one server to another is blocked or slow.
    pub(crate) fn is_late(&self, from: usize, to: usize, now: Micros) -> bool {
        let path = &self.paths[from * self.servers + to];
        path.blocked_until.max(path.slow.0).max(path.narrow.0) > now
    }

    /// Repairs all links. Delayed frames keep their delay.
    pub(crate) fn heal(&mut self) {
        for path in &mut self.paths {
            (path.slow, path.narrow, path.flaky, path.twice_until) = Default::default();
        }
    }

    /// Returns the time at which the last blocked path opens.
    pub(crate) fn blocked_until(&self) -> Micros {
        self.paths.iter().map(|path| path.blocked_until).max().unwrap_or(0)
    }
}

impl World {
    /// Sends a batch of frames on the link that the core knows. If that link is gone, they are lost and the core is notified
    /// later.
    pub(crate) fn send_frames(&mut self, from: usize, node: NodeId, frames: Vec<Bytes>, must_deliver: bool) {
        let links = self.servers[from].process.as_ref().map(|process| &process.links);
        let Some(&(to, link)) = links.and_then(|links| links.get(&node)) else { return };
        if self.links.path(from, to).link != link {
            return;
        }
        let room = self.links.queue_bytes + if must_deliver { OVERSHOOT_BYTES } else { 0 };
        if !self.queue_frames(from, to, frames, room) {
            if must_deliver {
                self.note(format_args!("s{} has too much for s{}: the link breaks", from + 1, to + 1));
                self.lose_link(from, to);
            } else {
                self.note(format_args!("s{} drops frames for s{}: the queue is full", from + 1, to + 1));
                self.send_to_core(from, CoreMessage::Unreachable { node });
            }
        }
    }

    /// Sends a frame that waited for the log, on whichever link exists now.
    pub(crate) fn send_late_frame(&mut self, from: usize, node: NodeId, bytes: Bytes) {
        let Some(to) = self.servers.iter().position(|server| server.node == node) else { return };
        if self.links.path(from, to).link % 2 == 1 {
            self.queue_frames(from, to, vec![bytes], self.links.queue_bytes);
        }
    }

    /// Queues a batch as `SendQueue::push` in `ostler-peers` does: all frames of a class, or none. Returns false if a queue is full.
    fn queue_frames(&mut self, from: usize, to: usize, frames: Vec<Bytes>, room: usize) -> bool {
        let (now, distance) = (self.now, self.options.scenario.distance_us());
        let has_classes = self.options.plant != Some(Plant::HeartbeatsQueued);
        let classify = |bytes: Bytes| (if has_classes { Class::of(&bytes) } else { Class::Bulk }, bytes);
        let frames: Vec<_> = frames.into_iter().map(|bytes| classify(self.planted_frame(bytes))).collect();
        let path = self.links.path(from, to);
        let [takes_urgent, takes_bulk] = [Class::Urgent, Class::Bulk].map(|class| {
            let bytes = frames.iter().filter(|(own, _)| *own == class).map(|(_, frame)| frame.len()).sum();
            bytes == 0 || path.has_room(class, bytes, room, now + distance, now)
        });
        if !takes_urgent {
            return false;
        }
        let link = path.link;
        for (class, bytes) in frames {
            if (class == Class::Urgent || takes_bulk) && self.links.path(from, to).link == link {
                self.queue_frame(from, to, class, bytes);
            }
        }
        takes_bulk
    }

    fn queue_frame(&mut self, from: usize, to: usize, class: Class, bytes: Bytes) {
        let (now, path) = (self.now, self.links.path(from, to));
        let is_twice = path.twice_until > now && bytes.get(1).is_some_and(|kind| TWICE.contains(kind));
        let (flaky_until, one_in) = path.flaky;
        let must_wait = path.is_sending
            || path.narrow.0 > now
            || class == Class::Bulk && self.random.chance(WAITING_PERCENT);
        if let Some(message) = PeerMessage::read(&bytes) {
            let result = self.promises.consensus_sent(message);
            self.check(result);
        }
        for bytes in std::iter::repeat_n(bytes, 1 + usize::from(is_twice)) {
            if must_wait {
                self.links.path(from, to).unsent.push(class, bytes);
            } else {
                self.put_in_flight(from, to, bytes, now);
            }
        }
        if must_wait && !std::mem::replace(&mut self.links.path(from, to).is_sending, true) {
            let wakeup = self.random.below(WAKEUP_US);
            self.at(wakeup, Event::Transmit { from, to });
        }
        if flaky_until > now && self.random.below(one_in) == 0 {
            self.break_link(from, to);
        }
    }

    /// Puts the next piece of a queued frame on the wire.
    pub(crate) fn transmit(&mut self, from: usize, to: usize) {
        let (now, path) = (self.now, self.links.path(from, to));
        let resumes = path.blocked_until;
        if resumes > now {
            return self.at_time(resumes, Event::Transmit { from, to });
        }
        let most = FRAGMENT_BYTES.min(path.bandwidth(now) * RECEIVING_US / 1_000_000);
        let Some(piece) = path.unsent.take(most as usize) else {
            path.is_sending = false;
            return;
        };
        let sent = now + path.transmission_us(piece.length, now);
        if let Some(frame) = piece.completes {
            self.put_in_flight(from, to, frame, sent);
        } else if sent >= path.next_notice && self.options.plant != Some(Plant::HeartbeatsQueued) {
            path.next_notice = sent + RECEIVING_US;
            self.put_in_flight(from, to, Bytes::new(), sent);
        }
        self.at_time(sent, Event::Transmit { from, to });
    }

    /// Schedules the arrival of bytes that have left the sender by the time `sent`.
    fn put_in_flight(&mut self, from: usize, to: usize, bytes: Bytes, sent: Micros) {
        let delay = self.random.between(DELAY_US.0, DELAY_US.1) + self.options.scenario.distance_us();
        let (node, path) = (self.servers[from].node, self.links.path(from, to));
        let extra = if path.slow.0 > self.now { path.slow.1 } else { 0 };
        let at = path.in_flight.back().map_or(0, |frame| frame.at).max(sent + delay + extra);
        path.bytes_in_flight[Class::of(&bytes) as usize] += bytes.len();
        path.in_flight.push_back(Frame { at, link: path.link, node, incarnation: path.there, bytes });
        if !std::mem::replace(&mut path.is_watched, true) {
            self.at_time(at, Event::Frames { from, to });
        }
    }

    pub(crate) fn frames_arrive(&mut self, from: usize, to: usize) {
        let now = self.now;
        loop {
            let incarnation = self.servers[to].incarnation;
            let is_current_process = self.servers[to].process.is_some();
            let path = self.links.path(from, to);
            let Some(first) = path.in_flight.front() else {
                path.is_watched = false;
                return;
            };
            let at = first.at.max(path.blocked_until);
            if at > now {
                return self.at_time(at, Event::Frames { from, to });
            }
            let frame = path.in_flight.pop_front().expect("the queue is not empty");
            path.bytes_in_flight[Class::of(&frame.bytes) as usize] -= frame.bytes.len();
            // Links older than the accepted one are closed.
            let is_let_in = frame.link == path.entered && path.incoming == Some(frame.node);
            let is_current = frame.link == path.link;
            if is_current_process && frame.incarnation == incarnation && is_let_in {
                let Frame { node, bytes, .. } = frame;
                let message = if bytes.is_empty() {
                    CoreMessage::Receiving { node }
                } else {
                    CoreMessage::Frame { node, bytes }
                };
                self.send_to_core(to, message);
            } else if is_current && frame.incarnation != incarnation && self.servers[to].is_powered {
                // The receiving machine does not know this connection.
                self.lose_link(from, to);
            }
        }
    }

    /// Breaks a link. All frames in flight arrive, or only a prefix.
    pub(crate) fn break_link(&mut self, from: usize, to: usize) {
        let path = self.links.path(from, to);
        if path.link.is_multiple_of(2) {
            return;
        }
        let kept = self.random.below(2 * path.in_flight.len() as u64 + 1) as usize;
        for frame in path.in_flight.drain(kept.min(path.in_flight.len())..) {
            path.bytes_in_flight[Class::of(&frame.bytes) as usize] -= frame.bytes.len();
        }
        self.lose_link(from, to);
    }

    /// Closes the sender's end and schedules its notification.
    fn lose_link(&mut self, from: usize, to: usize) {
        let path = self.links.path(from, to);
        if path.link.is_multiple_of(2) {
            return;
        }
        path.link += 1;
        path.unsent = SendQueue::default();
        let (link, incarnation) = (path.link, self.servers[from].incarnation);
        let delay = self.random.between(50, 2_000);
        self.links.path(from, to).loss_reported_at = self.now + delay;
        self.at(delay, Event::LinkDown { from, to, link, incarnation });
    }

    pub(crate) fn link_down(&mut self, from: usize, to: usize, link: u64, incarnation: u64) {
        if !self.is_current_process(from, incarnation) {
            return;
        }
        self.note(format_args!("s{} has lost its link to s{}", from + 1, to + 1));
        self.send_to_core(from, CoreMessage::LinkDown { peer: to });
        self.record_step(Some(from), "loses a link");
        let path = self.links.path(from, to);
        if path.link == link {
            path.missed = path.incoming.or(path.missed);
            path.attempts = 0;
            self.dial_at(from, to, 0);
        }
    }

    /// Schedules a dial attempt, and cancels the previous schedule.
    fn dial_at(&mut self, from: usize, to: usize, delay: Micros) {
        let path = self.links.path(from, to);
        path.dial += 1;
        let number = path.dial;
        self.at(delay, Event::Dial { from, to, number });
    }

    /// Makes a starting server dial all others.
    pub(crate) fn dial_all(&mut self, from: usize) {
        for to in (0..self.servers.len()).filter(|&to| to != from) {
            self.links.path(from, to).attempts = 0;
            self.dial_at(from, to, 0);
        }
    }

    pub(crate) fn dial(&mut self, from: usize, to: usize, number: u64) {
        let path = self.links.path(from, to);
        let is_up = path.link % 2 == 1;
        let machine = &self.servers[from];
        if path.dial != number || is_up || machine.process.is_none() || machine.is_standalone() {
            return;
        }
        path.attempts += 1;
        let attempts = path.attempts;
        let doubled = (10_000 << attempts.saturating_sub(3).min(10)).min(LONGEST_PAUSE_US);
        let pause = if attempts <= 2 { 100 } else { doubled * 3 / 4 + self.random.below(doubled / 2) };
        if !self.wants(from, to) {
            return self.dial_at(from, to, LONGEST_PAUSE_US);
        }
        let silent = self.is_blocked(from, to) || !self.servers[to].is_powered;
        if silent || [from, to].iter().any(|&server| self.servers[server].paused_until > self.now) {
            return self.dial_at(from, to, CONNECT_TIMEOUT_US);
        }
        if self.servers[to].process.is_none() || self.servers[to].is_standalone() {
            // The connection is refused, or the peer is uninitialized and takes no frames.
            let is_gone = self.servers[to].discovering.is_none();
            if is_gone && let Some(node) = self.links.path(from, to).missed.take() {
                // The peer will connect again if it restarts.
                self.links.path(from, to).is_called_back = false;
                self.send_to_core(from, CoreMessage::Gone { node });
            }
            return self.dial_at(from, to, pause);
        }
        if self.servers[from].cluster != self.servers[to].cluster {
            let (server, cluster) = (self.servers[from].id, self.servers[from].cluster);
            self.send_to_core(to, CoreMessage::Elsewhere { server, cluster });
            if self.servers[from].follows_lines {
                self.send_to_core(from, CoreMessage::OtherCluster { server: self.servers[to].id });
            }
            return self.dial_at(from, to, pause);
        }
        let (node, there) = (self.servers[from].node, self.servers[to].incarnation);
        let path = self.links.path(from, to);
        if path.is_another(node) {
            // Another node with this server id is connected.
            return self.dial_at(from, to, pause);
        }
        path.link += 1;
        (path.entered, path.incoming, path.missed) = (path.link, Some(node), None);
        path.there = there;
        let link = path.link;
        let (incarnation, node) = (self.servers[from].incarnation, self.servers[to].node);
        let standing = match self.standing(to, self.servers[from].id, self.servers[from].node, true) {
            PeerStatus::NotMember { index } => Some(LogIndex(index)),
            _ => None,
        };
        // Time for the handshake.
        let delay = self.random.between(500, 5_000) + 4 * self.options.scenario.distance_us();
        let new = NewLink { from, to, link, incarnation, there, node, not_member: standing };
        let loss_reported_at = self.links.path(from, to).loss_reported_at;
        self.at_time((self.now + delay).max(loss_reported_at), Event::LinkUp(Box::new(new)));
        if !self.wants(to, from) {
            // A lagging server may not know the current leader, and must still be able to reply to it.
            self.rare("servers called back that were not known");
            self.links.path(to, from).is_called_back = true;
            self.dial_at(to, from, 0);
        }
    }

    /// Establishes a link, so that frames can be sent.
    pub(crate) fn link_up(&mut self, new: NewLink) {
        let NewLink { from, to, link, incarnation, there, node, not_member } = new;
        if !self.is_current_process(from, incarnation) || self.links.path(from, to).link != link {
            return;
        }
        self.note(format_args!("s{} has a link to s{}", from + 1, to + 1));
        self.trigger(from, Trigger::Link);
        if self.leader() == Some(from) {
            self.promises.expiry.reports_may_end(self.now);
        }
        self.send_to_core(from, CoreMessage::LinkUp { peer: to, node, link, not_member });
        if self.servers[to].incarnation != there {
            // The peer exited meanwhile.
            self.lose_link(from, to);
        }
    }

    /// Blocks the path from one server to another. The servers notice only if the block lasts long.
    pub(crate) fn block(&mut self, from: usize, to: usize, until: Micros) {
        let path = self.links.path(from, to);
        path.blocked_until = path.blocked_until.max(until);
        let link = path.link;
        if until > self.now + DEAD_AFTER_US {
            self.at(DEAD_AFTER_US, Event::LinkDead { from, to, link });
            // TCP acknowledgements for the opposite link are blocked too.
            let link = self.links.path(to, from).link;
            self.at(DEAD_AFTER_US, Event::LinkDead { from: to, to: from, link });
        }
    }

    pub(crate) fn is_blocked(&mut self, a: usize, b: usize) -> bool {
        let now = self.now;
        self.links.path(a, b).blocked_until > now || self.links.path(b, a).blocked_until > now
    }

    /// Closes a link that has been blocked for too long.
    pub(crate) fn link_dead(&mut self, from: usize, to: usize, link: u64) {
        if self.links.path(from, to).link != link || link.is_multiple_of(2) {
            return;
        }
        let is_there =
            self.servers[to].is_powered && self.servers[to].incarnation == self.links.path(from, to).there;
        if self.is_blocked(from, to) || !is_there {
            self.lose_link(from, to);
        }
    }

    /// Closes the links of a dead process or machine.
    pub(crate) fn links_of_dead(&mut self, server: usize, loses_power: bool) {
        for peer in (0..self.servers.len()).filter(|&peer| peer != server) {
            // All its frames in flight arrive, or only a prefix.
            let path = self.links.path(server, peer);
            let kept = self.random.below(2 * path.in_flight.len() as u64 + 1) as usize;
            for frame in path.in_flight.drain(kept.min(path.in_flight.len())..) {
                path.bytes_in_flight[Class::of(&frame.bytes) as usize] -= frame.bytes.len();
            }
            path.link += path.link % 2;
            path.unsent = SendQueue::default();
            path.missed = None;
            path.is_called_back = false;
            let entered = path.entered;
            let noticed = if loses_power { DEAD_AFTER_US } else { self.random.between(50, 2_000) };
            self.at(noticed, Event::IncomingEnds { from: server, to: peer, entered });
            let path = self.links.path(peer, server);
            path.incoming = None;
            let link = path.link;
            if loses_power {
                self.at(DEAD_AFTER_US, Event::LinkDead { from: peer, to: server, link });
            } else {
                path.missed = Some(self.servers[server].node);
                self.lose_link(peer, server);
            }
        }
    }

    /// Notifies a receiver that the sender of its current link is gone.
    pub(crate) fn incoming_ends(&mut self, from: usize, to: usize, entered: u64) {
        let path = self.links.path(from, to);
        if path.entered == entered && path.link != entered {
            path.incoming = None;
        }
    }

    /// Resets the links that a rebooted machine had before.
    pub(crate) fn links_of_past(&mut self, server: usize) {
        for peer in (0..self.servers.len()).filter(|&peer| peer != server) {
            if self.links.path(peer, server).link % 2 == 1 && !self.is_blocked(peer, server) {
                self.lose_link(peer, server);
            }
        }
    }

    /// Returns whether `to` is a current or joining member according to `from`. A server without a membership knows all
    /// servers.
    fn knows(&self, from: usize, to: usize) -> bool {
        let slot = Slot(self.servers[to].id);
        let Some(process) = &self.servers[from].process else { return false };
        let state = process.state.read();
        let membership = state.membership();
        let is_target = matches!(
            membership.pending.as_ref().map(|pending| &pending.change),
            Some(PendingChange::Reconfig { target, .. }) if target.contains_key(&slot)
        );
        membership.members.is_empty() || membership.members.contains_key(&slot) || is_target
    }

    /// Returns whether `from` dials `to`: it knows that server, or that server has connected to it.
    fn wants(&mut self, from: usize, to: usize) -> bool {
        self.links.path(from, to).is_called_back || self.knows(from, to)
    }

    /// Updates a server's links after a membership change: dials new peers and closes the links to all others.
    pub(crate) fn retarget(&mut self, server: usize) {
        for peer in (0..self.servers.len()).filter(|&peer| peer != server) {
            if self.knows(server, peer) {
                // From now on the link depends only on the membership.
                self.links.path(server, peer).is_called_back = false;
            }
            if self.wants(server, peer) {
                if self.links.path(server, peer).link.is_multiple_of(2) {
                    self.dial_at(server, peer, 100);
                }
            } else {
                self.lose_link(server, peer);
                // The peer redials, and then learns that it is not a member.
                self.links.path(peer, server).incoming = None;
                self.lose_link(peer, server);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Options, Trace};

    #[test]
    fn a_send_queue_takes_all_bulk_frames_of_a_batch_or_none() {
        let mut world = World::new(Options { servers: 3, ..Options::new(0) }, Trace::new(false, false));
        world.links.path(0, 1).blocked_until = Micros::MAX;
        let (forward, report) = (Bytes::from(vec![2; 400]), Bytes::from(vec![4; 10]));
        let mut send = |frames: Vec<Bytes>, room| {
            let is_queued = world.queue_frames(0, 1, frames, room);
            let path = world.links.path(0, 1);
            let queued = |class| path.bytes_in_flight[class as usize] + path.unsent.unsent_bytes(class);
            (is_queued, [Class::Urgent, Class::Bulk].map(queued))
        };
        assert_eq!(send(vec![forward.clone(); 3], 1_000), (true, [0, 1_200]), "the queue is empty");
        assert_eq!(send(vec![forward.clone(), report, forward], 1_600), (false, [10, 1_200]));
    }

    #[test]
    fn frames_in_transit_take_no_room_in_the_send_queue() {
        let bytes = Bytes::from(vec![0; 600]);
        let (class, mut path) = (Class::of(&bytes), NetworkPath::default());
        for at in [100, 200] {
            path.bytes_in_flight[class as usize] += bytes.len();
            path.in_flight.push_back(Frame {
                at,
                link: 1,
                node: NodeId(1),
                incarnation: 0,
                bytes: bytes.clone(),
            });
        }
        let fits = |path: &NetworkPath, bytes, horizon| path.has_room(class, bytes, 1_000, horizon, 50);
        assert!(fits(&path, 400, 150) && !fits(&path, 401, 150), "one frame is delayed");
        assert!(fits(&path, 5_000, 250), "the queue is empty");
        path.blocked_until = 60;
        assert!(!fits(&path, 1, 250), "both frames wait");
    }
}
