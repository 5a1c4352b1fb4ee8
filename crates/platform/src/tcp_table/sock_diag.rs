//! Lists the TCP sockets of this network namespace through sock_diag(7). The kernel selects them by state, and adds their byte counts.

use std::io;
use std::net::{IpAddr, SocketAddr};

use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, send, socket_with,
};

use super::{TcpSocket, TcpState};
use crate::address::canonical;

/// Sizes of `nlmsghdr`, `inet_diag_req_v2`, `inet_diag_msg` and `rtattr`.
const HEADER_BYTES: usize = 16;
const REQUEST_BYTES: usize = 56;
const MESSAGE_BYTES: usize = 72;
const ATTRIBUTE_BYTES: usize = 4;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// `NLM_F_REQUEST | NLM_F_DUMP`.
const DUMP: u16 = 0x301;
const IPPROTO_TCP: u8 = 6;
/// The attribute with `tcp_info`, and the offsets of `tcpi_bytes_acked` and `tcpi_bytes_received` in that.
const INET_DIAG_INFO: u16 = 2;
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
    dump(&[TcpState::Established], 1 << (INET_DIAG_INFO - 1), connection)
}

pub(super) fn sockets(states: &[TcpState]) -> io::Result<Vec<TcpSocket>> {
    dump(states, 0, socket)
}

/// Parses each `inet_diag_msg` of the sockets in `states`. `attributes` has a bit for each attribute that should follow it.
fn dump<T>(states: &[TcpState], attributes: u8, parse: fn(&[u8]) -> Option<T>) -> io::Result<Vec<T>> {
    let netlink = socket_with(
        AddressFamily::NETLINK,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        Some(netlink::SOCK_DIAG),
    )?;
    let (mut sockets, mut buffer) = (Vec::new(), vec![0; 64 << 10]);
    let malformed = || io::Error::from(io::ErrorKind::InvalidData);
    for family in [AddressFamily::INET, AddressFamily::INET6] {
        send(&netlink, &request(family, states, attributes), SendFlags::empty())?;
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

fn request(family: AddressFamily, states: &[TcpState], attributes: u8) -> Vec<u8> {
    let len = HEADER_BYTES + REQUEST_BYTES;
    let mut request =
        [&(len as u32).to_ne_bytes()[..], &SOCK_DIAG_BY_FAMILY.to_ne_bytes(), &DUMP.to_ne_bytes()].concat();
    request.resize(HEADER_BYTES, 0);
    request.extend([family.as_raw() as u8, IPPROTO_TCP, attributes, 0]);
    request.extend(states.iter().fold(0_u32, |mask, &state| mask | 1 << state as u8).to_ne_bytes());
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

fn connection(message: &[u8]) -> Option<Connection> {
    let mut attributes = message.get(MESSAGE_BYTES..)?;
    while u16::from_ne_bytes(field(attributes, 2)?) != INET_DIAG_INFO {
        let len = usize::from(u16::from_ne_bytes(field(attributes, 0)?)).max(ATTRIBUTE_BYTES);
        attributes = attributes.get(len.next_multiple_of(4)..)?;
    }
    let count = |at| field(attributes, ATTRIBUTE_BYTES + at).map(u64::from_ne_bytes);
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
