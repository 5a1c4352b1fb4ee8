//! Links between servers with delay, loss, limited bandwidth and partitions. IP packets are relayed between tun devices, so that the
//! kernel's TCP reacts as on a real network. Clients use the bridge and are not affected.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, mpsc};
use std::time::{Duration, Instant};

use crate::isolation::run;
use crate::network::{address, namespace, within};
use crate::{Failure, Result};

const DEVICE: &str = "peers";
/// The MTU of Ethernet, in bytes.
const MTU: usize = 1_500;
/// Capacity of a link's queue. Routers are commonly given about one long round trip of buffer.
const MAX_QUEUE: Duration = Duration::from_millis(200);
/// Flags of a TCP header.
const SYN: u8 = 0x02;
const ACK: u8 = 0x10;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Quality {
    pub round_trip: Duration,
    /// The greatest random addition to the delay in each direction. Packets stay in order.
    pub jitter: Duration,
    /// The fraction of packets that is lost in each direction.
    pub loss: f64,
    /// Bytes per second in each direction.
    pub rate: Option<u32>,
}

impl Quality {
    pub const OUTAGE: Quality =
        Quality { round_trip: Duration::ZERO, jitter: Duration::ZERO, loss: 1.0, rate: None };

    /// Returns the worse value of each property.
    pub fn worst(self, other: Quality) -> Quality {
        Quality {
            round_trip: self.round_trip.max(other.round_trip),
            jitter: self.jitter.max(other.jitter),
            loss: self.loss.max(other.loss),
            rate: self.rate.into_iter().chain(other.rate).min(),
        }
    }
}

/// All links, by the ids of source and destination. Their threads end with the process.
#[derive(Clone, Default)]
pub struct Links(Arc<Mutex<BTreeMap<(u8, u8), Link>>>);

impl Links {
    /// Routes the traffic between the servers' namespaces through this process.
    pub fn make(servers: u8) -> Result<Links> {
        let links = Links::default();
        let devices: io::Result<Vec<_>> = (1..=servers).map(|id| within(id, open_device)).collect();
        let devices =
            devices.map_err(|error| Failure::Run(format!("cannot create a tun device: {error}")))?;
        for (from, source) in (1..).zip(&devices) {
            let ip = |line: String| {
                run("ip", &format!("-n {} {line}", namespace(from)).split(' ').collect::<Vec<_>>())
            };
            // The long queue prevents losses while the relay waits for a CPU.
            ip(format!("link set {DEVICE} mtu {MTU} txqueuelen 10000 up"))?;
            // Reverse-path filtering drops all packets on a device without an address.
            ip(format!("address add {}/32 dev {DEVICE}", address(from)))?;
            let mut queues = BTreeMap::new();
            for (to, destination) in (1..).zip(&devices).filter(|&(to, _)| to != from) {
                ip(format!("route add {}/32 dev {DEVICE} congctl cubic", address(to)))?;
                links.lock().insert((from, to), Link::default());
                queues.insert(to, deliver(destination.clone()));
            }
            let (links, source) = (links.clone(), source.clone());
            std::thread::spawn(move || links.relay(from, &source, &queues));
        }
        Ok(links)
    }

    /// Sets each link to the worse of the qualities of its two servers.
    pub fn set(&self, quality: impl Fn(u8) -> Quality) {
        for (&(from, to), link) in self.lock().iter_mut() {
            link.quality = quality(from).worst(quality(to));
        }
    }

    /// Drops all packets in the directions, from one id to another, that `is_cut` selects.
    pub fn cut(&self, is_cut: impl Fn(u8, u8) -> bool) {
        for (&(from, to), link) in self.lock().iter_mut() {
            link.is_cut = is_cut(from, to);
        }
    }

    /// Drops the packets of the connections that a server has when `is_half_open` first selects it. New connections work.
    pub fn set_half_open(&self, is_half_open: impl Fn(u8) -> bool) {
        for (&(from, to), link) in self.lock().iter_mut() {
            let known = link.new_connections.take().unwrap_or_default();
            link.new_connections = (is_half_open(from) || is_half_open(to)).then_some(known);
        }
    }

    /// Returns the bytes of TCP payload that each server has received, by id.
    pub fn received(&self) -> BTreeMap<u8, u64> {
        let mut received = BTreeMap::new();
        for (&(_, to), link) in self.lock().iter() {
            *received.entry(to).or_default() += link.payload;
        }
        received
    }

    /// Returns the pairs of ids of which the first has tried to connect to the second since the last call.
    pub fn take_dials(&self) -> Vec<(u8, u8)> {
        self.lock()
            .iter_mut()
            .filter_map(|(&ids, link)| std::mem::take(&mut link.is_dialed).then_some(ids))
            .collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<(u8, u8), Link>> {
        self.0.lock().expect("lock poisoned")
    }

    fn relay(&self, from: u8, source: &Device, queues: &BTreeMap<u8, Queue>) {
        let mut buffer = [0; MTU];
        let mut rng = fastrand::Rng::new();
        while let Ok(length) = source.recv(&mut buffer) {
            let Some((to, header, payload)) = parse_tcp(&buffer[..length]) else { continue };
            let arrival = self.lock().get_mut(&(from, to)).and_then(|link| {
                link.is_dialed |= header[13] & (SYN | ACK) == SYN;
                link.carries(header).then_some(())?;
                link.admit(length, Instant::now(), &mut rng).inspect(|_| link.payload += payload)
            });
            if let Some(arrival) = arrival {
                queues[&to]
                    .send((arrival, buffer[..length].to_vec()))
                    .expect("the receiver outlives the queue");
            }
        }
    }
}

#[derive(Default)]
struct Link {
    quality: Quality,
    is_cut: bool,
    is_dialed: bool,
    /// While old connections are half-open: the ports of the others.
    new_connections: Option<BTreeSet<[u8; 4]>>,
    busy_until: Option<Instant>,
    payload: u64,
}

impl Link {
    /// Whether the connection of a TCP segment works in this direction.
    fn carries(&mut self, header: &TcpHeader) -> bool {
        let (ports, is_syn) = ([header[0], header[1], header[2], header[3]], header[13] & SYN != 0);
        if let (true, Some(connections)) = (is_syn, &mut self.new_connections) {
            connections.insert(ports);
        }
        !self.is_cut && self.new_connections.as_ref().is_none_or(|connections| connections.contains(&ports))
    }

    /// Returns the time at which a packet arrives, or `None` if it is lost.
    fn admit(&mut self, length: usize, now: Instant, rng: &mut fastrand::Rng) -> Option<Instant> {
        let start = self.busy_until.map_or(now, |busy| busy.max(now));
        if start - now > MAX_QUEUE || rng.f64() < self.quality.loss {
            return None;
        }
        let sent = start
            + self.quality.rate.map_or(Duration::ZERO, |rate| Duration::from_secs(length as u64) / rate);
        self.busy_until = Some(sent);
        Some(sent + self.quality.round_trip / 2 + self.quality.jitter.mul_f64(rng.f64()))
    }
}

type TcpHeader = [u8; 20];
type Queue = mpsc::Sender<(Instant, Vec<u8>)>;

fn deliver(destination: Arc<Device>) -> Queue {
    let (queue, packets): (Queue, _) = mpsc::channel();
    std::thread::spawn(move || {
        for (arrival, packet) in packets {
            std::thread::sleep(arrival.saturating_duration_since(Instant::now()));
            // TCP retransmits a packet that the kernel refuses.
            let _ = destination.send(&packet);
        }
    });
    queue
}

/// Returns the last byte of the destination, the header and the payload length of a TCP segment in IPv4 (RFC 791, RFC 9293).
fn parse_tcp(packet: &[u8]) -> Option<(u8, &TcpHeader, u64)> {
    let header = packet.first_chunk::<20>().filter(|header| header[0] >> 4 == 4 && header[9] == 6)?;
    let segment = packet.get(usize::from(header[0] & 15) * 4..)?;
    let payload = segment.get(usize::from(segment.get(12)? >> 4) * 4..)?;
    Some((header[19], segment.first_chunk()?, payload.len() as u64))
}

#[cfg(target_os = "linux")]
type Device = tun_tap::Iface;

#[cfg(target_os = "linux")]
fn open_device() -> io::Result<Arc<Device>> {
    Device::without_packet_info(DEVICE, tun_tap::Mode::Tun).map(Arc::new)
}

/// A type with the same `send` and `recv`, so that the crate compiles.
#[cfg(not(target_os = "linux"))]
type Device = std::net::UdpSocket;

#[cfg(not(target_os = "linux"))]
fn open_device() -> io::Result<Arc<Device>> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "tun devices need Linux"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends 1,000 packets of 1 kB at once, and returns the arrival times in milliseconds.
    fn arrivals(quality: Quality) -> Vec<u128> {
        let (mut link, now) = (Link { quality, ..Link::default() }, Instant::now());
        let mut rng = fastrand::Rng::with_seed(1);
        (0..1_000).filter_map(|_| link.admit(1_000, now, &mut rng)).map(|at| (at - now).as_millis()).collect()
    }

    #[test]
    fn a_narrow_link_spaces_packets_and_drops_those_beyond_its_queue() {
        let quality =
            Quality { round_trip: Duration::from_millis(80), rate: Some(1_000_000), ..Quality::default() };
        assert_eq!(arrivals(quality), (41..=241).collect::<Vec<_>>());
    }

    #[test]
    fn a_half_open_link_carries_only_new_connections() {
        let links = Links::default();
        links.lock().insert((1, 2), Link::default());
        let carries = |port: u8, flags: u8| {
            let mut header = TcpHeader::default();
            (header[1], header[13]) = (port, flags);
            links.lock().get_mut(&(1, 2)).unwrap().carries(&header)
        };
        let (syn, ack) = (2, 16);
        assert!(carries(1, syn));
        links.set_half_open(|id| id == 2);
        assert!(carries(2, syn));
        links.set_half_open(|id| id == 2);
        assert_eq!((carries(1, ack), carries(2, ack)), (false, true));
        links.set_half_open(|_| false);
        assert!(carries(1, ack));
        links.cut(|from, _| from == 1);
        assert!(!carries(3, syn));
    }

    #[test]
    fn a_lossy_link_loses_its_share() {
        assert!((870..930).contains(&arrivals(Quality { loss: 0.1, ..Quality::default() }).len()));
        assert!(arrivals(Quality::OUTAGE).is_empty());
    }
}
