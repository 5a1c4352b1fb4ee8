//! The listening sockets of `--listen` or `--http`, which stay open across a reload.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::num::NonZeroU32;
use std::os::fd::AsFd;

use ostler_platform::address::ListenAddress;
use ostler_platform::listen::{self, ListenError, PortUse};
use serde::{Deserialize, Serialize};

use super::reload::parcel::{Incoming, Outgoing, Slot};

/// Pending connections per port. The system may lower this.
const BACKLOG: i32 = 4_096;

pub(super) struct Port {
    /// The address as it was configured.
    pub(super) address: ListenAddress,
    pub(super) listeners: Vec<TcpListener>,
}

impl Port {
    /// Takes `earlier` if it has this address, and otherwise leaves it open.
    pub(super) fn open(
        port_use: PortUse,
        address: &ListenAddress,
        earlier: &mut Option<Port>,
    ) -> Result<Port, ListenError> {
        let is_same = |port: &mut Port| {
            let has_number = port.local_address().is_ok_and(|local| local.port() == address.port);
            port.address == *address || port.address.host == address.host && has_number
        };
        let listeners = match earlier.take_if(is_same) {
            Some(port) => port.listeners,
            None => listen::bind(port_use, address, BACKLOG, NonZeroU32::new(1))?,
        };
        Ok(Port { address: address.clone(), listeners })
    }

    pub(super) fn local_address(&self) -> io::Result<SocketAddr> {
        self.listeners.first().ok_or(io::ErrorKind::NotFound)?.local_addr()
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct PortState {
    host: Option<String>,
    port: u16,
    listeners: Vec<Slot>,
}

impl PortState {
    pub(super) fn new<'a>(
        address: &ListenAddress,
        listeners: &'a [impl AsFd],
        descriptors: &mut Outgoing<'a>,
    ) -> PortState {
        let listeners = listeners.iter().map(|listener| descriptors.add(listener)).collect();
        PortState { host: address.host.clone(), port: address.port, listeners }
    }

    pub(super) fn restore(self, descriptors: &mut Incoming) -> io::Result<Port> {
        let listeners =
            self.listeners.into_iter().map(|slot| descriptors.take(slot)).collect::<io::Result<_>>()?;
        Ok(Port { address: ListenAddress { host: self.host, port: self.port }, listeners })
    }
}
