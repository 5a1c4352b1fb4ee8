//! Lists the TCP sockets of this network namespace through sock_diag(7). The kernel selects them by state, and adds their `tcp_info`.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;

use ostler_types::time::Millis;
use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, send, socket_with,
};

use super::{Contact, TcpSocket, TcpState};
use crate::address::canonical;

/// Sizes of `nlmsghdr`, `inet_diag_req_v2`, `inet_diag_msg` and `rtattr`.
const HEADER_BYTES: usize = 16;
const REQUEST_BYTES: usize = 56;
const MESSAGE_BYTES: usize = 72;
const ATTRIBUTE_BYTES: usize = 4;
/// The offsets of `idiag_rqueue` and `idiag_wqueue`.
const RQUEUE_AT: usize = 56;
const WQUEUE_AT: usize = 60;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// `NLM_F_REQUEST`, and the same with `NLM_F_DUMP`.
const LOOKUP: u16 = 0x1;
const DUMP: u16 = 0x301;
const IPPROTO_TCP: u8 = 6;
/// The attribute that begins with the memory of the received data, and the bit that requests it.
const INET_DIAG_MEMINFO: u16 = 1;
const WITH_MEMINFO: u8 = 1 << (INET_DIAG_MEMINFO - 1);
/// The attribute with `tcp_info`, the bit that requests it, and the offsets of fields in it.
const INET_DIAG_INFO: u16 = 2;
const WITH_INFO: u8 = 1 << (INET_DIAG_INFO - 1);
const RETRANSMITS_AT: usize = 2;
const PROBES_AT: usize = 3;
const LAST_DATA_RECV_AT: usize = 52;
const LAST_ACK_RECV_AT: usize = 56;
const BYTES_ACKED_AT: usize = 120;
const BYTES_RECEIVED_AT: usize = 128;

/// An established socket and its traffic.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Connection {
    pub socket: TcpSocket,
    pub has_sent: bool,
    /// In bytes.
    pub received: u64,
}

/// Returns the established sockets.
///
/// # Errors
/// The kernel lacks or denies socket diagnostics.
pub fn connections() -> io::Result<Vec<Connection>> {
    dump(&[TcpState::Established], WITH_INFO, connection)
}

/// Looks up one connection, which may be closing.
pub(crate) fn contact(local: SocketAddr, remote: SocketAddr) -> io::Result<Contact> {
    let (local, remote) = (canonical(local), canonical(remote));
    let (family, interface) = match remote {
        SocketAddr::V4(_) => (AddressFamily::INET, 0),
        SocketAddr::V6(remote) => (AddressFamily::INET6, remote.scope_id()),
    };
    // An `inet_diag_sockid`, whose cookie matches any socket.
    let mut id = [local.port().to_be_bytes(), remote.port().to_be_bytes()].concat();
    for address in [local, remote] {
        match address.ip() {
            IpAddr::V4(ip) => id.extend(ip.octets().into_iter().chain([0; 12])),
            IpAddr::V6(ip) => id.extend(ip.octets()),
        }
    }
    id.extend(interface.to_ne_bytes().into_iter().chain([0xff; 8]));
    let (netlink, mut buffer) = (open()?, [0; 2 << 10]);
    send(
        &netlink,
        &request(LOOKUP, family, &[TcpState::Established], WITH_INFO | WITH_MEMINFO, &id),
        SendFlags::empty(),
    )?;
    // The kernel has queued its response during the send.
    let (len, _) = recv(&netlink, &mut buffer[..], RecvFlags::DONTWAIT)?;
    let parse = |response: &[u8]| {
        let message = response.get(HEADER_BYTES..)?;
        // Without that connection, the response is an error or the listener.
        let is_found = u16::from_ne_bytes(field(response, 4)?) == SOCK_DIAG_BY_FAMILY
            && socket(message)?.remote.port() == remote.port();
        let info = attribute(message, INET_DIAG_INFO).filter(|_| is_found)?;
        let since = |at| field(info, at).map(|ms| Millis::from(u32::from_ne_bytes(ms)));
        Some(Contact {
            unanswered: *info.get(RETRANSMITS_AT)?.max(info.get(PROBES_AT)?),
            since_ack: since(LAST_ACK_RECV_AT)?,
            since_data: since(LAST_DATA_RECV_AT)?,
            acked: u64::from_ne_bytes(field(info, BYTES_ACKED_AT)?),
            queued: u32::from_ne_bytes(field(message, WQUEUE_AT)?),
            // The kernel holds data, but none that can be read.
            has_gap: field(message, RQUEUE_AT)? == [0; 4]
                && attribute(message, INET_DIAG_MEMINFO)
                    .and_then(|memory| field(memory, 0))
                    .is_some_and(|bytes| bytes != [0; 4]),
        })
    };
    parse(&buffer[..len]).ok_or_else(|| io::ErrorKind::NotFound.into())
}

pub(super) fn sockets(states: &[TcpState]) -> io::Result<Vec<TcpSocket>> {
    dump(states, 0, socket)
}

/// Parses each `inet_diag_msg` of the sockets in `states`. `attributes` has a bit for each attribute that should follow it.
fn dump<T>(states: &[TcpState], attributes: u8, parse: fn(&[u8]) -> Option<T>) -> io::Result<Vec<T>> {
    let netlink = open()?;
    let (mut sockets, mut buffer) = (Vec::new(), vec![0; 64 << 10]);
    let malformed = || io::Error::from(io::ErrorKind::InvalidData);
    for family in [AddressFamily::INET, AddressFamily::INET6] {
        send(&netlink, &request(DUMP, family, states, attributes, &[]), SendFlags::empty())?;
        'dump: loop {
            let (len, _) = recv(&netlink, &mut buffer[..], RecvFlags::empty())?;
            let mut messages = &buffer[..len];
            while let (Some(len), Some(kind)) =
                (field(messages, 0).map(u32::from_ne_bytes), field(messages, 4))
            {
                let body = messages.get(HEADER_BYTES..len as usize).ok_or_else(malformed)?;
                match (u16::from_ne_bytes(kind), field(body, 0).map_or(0, i32::from_ne_bytes)) {
                    (NLMSG_DONE | NLMSG_ERROR, code @ ..0) => {
                        return Err(io::Error::from_raw_os_error(-code));
                    }
                    (NLMSG_DONE | NLMSG_ERROR, _) => break 'dump,
                    _ => sockets.push(parse(body).ok_or_else(malformed)?),
                }
                messages = messages.get((len as usize).next_multiple_of(4)..).unwrap_or_default();
            }
        }
    }
    Ok(sockets)
}

fn open() -> io::Result<OwnedFd> {
    Ok(socket_with(
        AddressFamily::NETLINK,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        Some(netlink::SOCK_DIAG),
    )?)
}

fn request(flags: u16, family: AddressFamily, states: &[TcpState], attributes: u8, id: &[u8]) -> Vec<u8> {
    let len = HEADER_BYTES + REQUEST_BYTES;
    let mut request =
        [&(len as u32).to_ne_bytes()[..], &SOCK_DIAG_BY_FAMILY.to_ne_bytes(), &flags.to_ne_bytes()].concat();
    request.resize(HEADER_BYTES, 0);
    request.extend([family.as_raw() as u8, IPPROTO_TCP, attributes, 0]);
    request.extend(states.iter().fold(0_u32, |mask, &state| mask | 1 << state as u8).to_ne_bytes());
    request.extend_from_slice(id);
    request.resize(len, 0);
    request
}

fn socket(message: &[u8]) -> Option<TcpSocket> {
    let [family, code] = field(message, 0)?;
    let address = |ip_at, port_at| {
        let ip = match AddressFamily::from_raw(family.into()) {
            AddressFamily::INET => IpAddr::from(field::<4>(message, ip_at)?),
            _ => IpAddr::from(field::<16>(message, ip_at)?),
        };
        Some(canonical(SocketAddr::new(ip, u16::from_be_bytes(field(message, port_at)?))))
    };
    Some(TcpSocket {
        // A connection can begin to close after the kernel has selected it.
        state: if code == TcpState::Listen as u8 { TcpState::Listen } else { TcpState::Established },
        local: address(8, 4)?,
        remote: address(24, 6)?,
        uid: u32::from_ne_bytes(field(message, 64)?),
        inode: u32::from_ne_bytes(field(message, 68)?).into(),
    })
}

fn attribute(message: &[u8], kind: u16) -> Option<&[u8]> {
    let mut attributes = message.get(MESSAGE_BYTES..)?;
    while u16::from_ne_bytes(field(attributes, 2)?) != kind {
        let len = usize::from(u16::from_ne_bytes(field(attributes, 0)?)).max(ATTRIBUTE_BYTES);
        attributes = attributes.get(len.next_multiple_of(4)..)?;
    }
    attributes.get(ATTRIBUTE_BYTES..)
}

fn connection(message: &[u8]) -> Option<Connection> {
    let info = attribute(message, INET_DIAG_INFO)?;
    let count = |at| field(info, at).map(u64::from_ne_bytes);
    Some(Connection {
        socket: socket(message)?,
        // The SYN counts as one byte.
        has_sent: count(BYTES_ACKED_AT)? > 1,
        received: count(BYTES_RECEIVED_AT)?,
    })
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}
