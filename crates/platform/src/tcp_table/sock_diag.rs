//! Lists the TCP sockets of this network namespace through sock_diag(7). `/proc/net/tcp` lacks their byte counts.

use std::io;
use std::net::{IpAddr, SocketAddr};

use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, send, socket_with,
};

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
const TCP_ESTABLISHED: u32 = 1;
/// The attribute with `tcp_info`, and the offsets of `tcpi_bytes_acked` and `tcpi_bytes_received` in that.
const INET_DIAG_INFO: u16 = 2;
const BYTES_ACKED_AT: usize = 120;
const BYTES_RECEIVED_AT: usize = 128;

#[derive(Clone, Copy, Debug)]
pub struct TcpSocket {
    pub local: SocketAddr,
    pub peer: SocketAddr,
    pub inode: u32,
    pub has_sent: bool,
    /// In bytes.
    pub received: u64,
}

/// A dual-stack socket shows IPv4 addresses as IPv6 ones.
pub fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

pub fn established() -> io::Result<Vec<TcpSocket>> {
    let netlink = socket_with(
        AddressFamily::NETLINK,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        Some(netlink::SOCK_DIAG),
    )?;
    let (mut sockets, mut buffer) = (Vec::new(), vec![0; 64 << 10]);
    let malformed = || io::Error::from(io::ErrorKind::InvalidData);
    for family in [AddressFamily::INET, AddressFamily::INET6] {
        send(&netlink, &request(family), SendFlags::empty())?;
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
                    _ => sockets.push(parse(body, family).ok_or_else(malformed)?),
                }
                messages = messages.get((len as usize).next_multiple_of(4)..).unwrap_or_default();
            }
        }
    }
    Ok(sockets)
}

fn request(family: AddressFamily) -> Vec<u8> {
    let len = HEADER_BYTES + REQUEST_BYTES;
    let mut request =
        [&(len as u32).to_ne_bytes()[..], &SOCK_DIAG_BY_FAMILY.to_ne_bytes(), &DUMP.to_ne_bytes()].concat();
    request.resize(HEADER_BYTES, 0);
    request.extend([family.as_raw() as u8, IPPROTO_TCP, 1 << (INET_DIAG_INFO - 1), 0]);
    request.extend((1_u32 << TCP_ESTABLISHED).to_ne_bytes());
    request.resize(len, 0);
    request
}

/// Parses an `inet_diag_msg` with its attributes.
fn parse(message: &[u8], family: AddressFamily) -> Option<TcpSocket> {
    let address = |ip_at, port_at| {
        let ip = match family {
            AddressFamily::INET => IpAddr::from(field::<4>(message, ip_at)?),
            _ => IpAddr::from(field::<16>(message, ip_at)?),
        };
        Some(canonical(SocketAddr::new(ip, u16::from_be_bytes(field(message, port_at)?))))
    };
    let mut attributes = message.get(MESSAGE_BYTES..)?;
    while u16::from_ne_bytes(field(attributes, 2)?) != INET_DIAG_INFO {
        let len = usize::from(u16::from_ne_bytes(field(attributes, 0)?)).max(ATTRIBUTE_BYTES);
        attributes = attributes.get(len.next_multiple_of(4)..)?;
    }
    let count = |at| field(attributes, ATTRIBUTE_BYTES + at).map(u64::from_ne_bytes);
    Some(TcpSocket {
        local: address(8, 4)?,
        peer: address(24, 6)?,
        inode: u32::from_ne_bytes(field(message, 68)?),
        // The SYN counts as one byte.
        has_sent: count(BYTES_ACKED_AT)? > 1,
        received: count(BYTES_RECEIVED_AT)?,
    })
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}
