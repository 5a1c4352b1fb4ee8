//! The encoding of a [`ServiceReport`] (`docs/reference/peer-protocol.md`, "Service reports").

use bytes::{Buf, BufMut, Bytes, BytesMut};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{NodeId, Term};

use super::{RoundTrip, ServiceReport, ServiceTimes};

/// Lets `node` compute a round trip without a reply of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Echo {
    pub node: NodeId,
    /// The clock in that node's last frame, and the time since that frame arrived.
    pub clock: MonoTime,
    pub held: Millis,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceFrame {
    /// The sender's monotonic clock.
    pub clock: MonoTime,
    pub echoes: Vec<Echo>,
    pub report: ServiceReport,
}

impl ServiceFrame {
    pub(crate) fn put(&self, out: &mut BytesMut) {
        let ServiceFrame { clock, echoes, report } = self;
        out.put_u64(clock.get());
        let flags = [report.is_serving, report.is_drained, report.is_suspended];
        out.put_u8(flags.into_iter().rev().fold(0, |bits, flag| bits << 1 | u8::from(flag)));
        out.put_u32(report.priority);
        out.put_u32(report.cpu_limit);
        out.put_u64(report.placed_term.0);
        let ServiceTimes { write, scheduling, input, disk, fsync_age, quorum, apply, output } = report.times;
        for time in [write, scheduling, input, disk, fsync_age, quorum, apply, output] {
            put_ms(out, time);
        }
        let zone = &report.zone[..report.zone.floor_char_boundary(u8::MAX.into())];
        out.put_u8(zone.len() as u8);
        out.put_slice(zone.as_bytes());
        out.put_u16(echoes.len() as u16);
        for &Echo { node, clock, held } in echoes {
            out.put_u64(node.0);
            out.put_u64(clock.get());
            put_ms(out, held);
        }
        for &(node, RoundTrip { recent, shortest, unloaded }) in &report.round_trips {
            out.put_u64(node.0);
            [recent, shortest, unloaded].into_iter().for_each(|time| put_ms(out, time));
        }
    }

    pub(crate) fn read(bytes: &mut Bytes) -> Option<ServiceFrame> {
        let ms = |bytes: &mut Bytes| bytes.try_get_u32().ok().map(Millis::from);
        let long = |bytes: &mut Bytes| bytes.try_get_u64().ok();
        let (clock, flags) = (MonoTime(long(bytes)?), bytes.try_get_u8().ok().filter(|&flags| flags < 8)?);
        let (priority, cpu_limit) = (bytes.try_get_u32().ok()?, bytes.try_get_u32().ok()?);
        let placed_term = Term(long(bytes)?);
        let times = ServiceTimes {
            write: ms(bytes)?,
            scheduling: ms(bytes)?,
            input: ms(bytes)?,
            disk: ms(bytes)?,
            fsync_age: ms(bytes)?,
            quorum: ms(bytes)?,
            apply: ms(bytes)?,
            output: ms(bytes)?,
        };
        let length = bytes.try_get_u8().ok()?.into();
        let zone = std::str::from_utf8(bytes.get(..length)?).ok()?.to_owned();
        bytes.advance(length);
        let (mut echoes, mut round_trips) = (Vec::new(), Vec::new());
        for _ in 0..bytes.try_get_u16().ok()? {
            echoes.push(Echo { node: NodeId(long(bytes)?), clock: MonoTime(long(bytes)?), held: ms(bytes)? });
        }
        while bytes.has_remaining() {
            let node = NodeId(long(bytes)?);
            round_trips
                .push((node, RoundTrip { recent: ms(bytes)?, shortest: ms(bytes)?, unloaded: ms(bytes)? }));
        }
        let [is_serving, is_drained, is_suspended] = [1, 2, 4].map(|bit| flags & bit != 0);
        let report = ServiceReport {
            priority,
            zone,
            cpu_limit,
            is_serving,
            is_drained,
            is_suspended,
            placed_term,
            times,
            round_trips,
        };
        Some(ServiceFrame { clock, echoes, report })
    }
}

pub(crate) fn put_ms(out: &mut BytesMut, time: Millis) {
    out.put_u32(time.get().try_into().unwrap_or(u32::MAX));
}
