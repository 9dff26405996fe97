//! Reserves loopback ports.
//!
//! A node's TCP port looks free before the node starts and while it is down, so a second cluster could pick it.
//! A [`Port`] therefore holds the UDP port of the same number as a lock. The node can still listen, every other
//! process that uses this crate sees the lock, and the operating system releases it if its owner is killed.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::Range;
use tokio::net::TcpSocket;

/// The range in which ports are picked. Outgoing connections ignore the lock, so it lies below their ephemeral
/// ports, which by default start at 32768 on Linux and at 49152 on macOS.
const PORT_RANGE: Range<u16> = 10_000..30_000;
/// A node without `listen.admin` also listens 200 above its client port, and reserves nothing. Bases are therefore
/// the first [`BASES_IN_BLOCK`] numbers of each block, so that neither they nor their peer ports lie 200 above another.
const BLOCK: u16 = 400;
const BASES_IN_BLOCK: u16 = 100;

/// A TCP port on 127.0.0.1, which is reserved until this value is dropped.
#[derive(Debug)]
#[must_use = "dropping a port ends its reservation"]
pub struct Port {
    address: SocketAddr,
    _lock: UdpSocket,
}

impl Port {
    /// Reserves this port. Fails if it is already reserved, or if a program listens on it.
    pub fn reserve(number: u16) -> io::Result<Port> {
        let lock = UdpSocket::bind((Ipv4Addr::LOCALHOST, number))?;
        let address = lock.local_addr()?;
        // The probe does not listen. A child that another thread is starting briefly inherits it, and a listener
        // would keep the node out for that time.
        let probe = TcpSocket::new_v4()?;
        probe.set_reuseaddr(true)?;
        probe.bind(address)?;
        Ok(Port { address, _lock: lock })
    }

    /// Reserves any free port.
    pub fn any() -> io::Result<Port> {
        Ok(Port::at_offsets(&[0])?.remove(0))
    }

    /// Reserves `count` free ports.
    pub fn several(count: usize) -> io::Result<Vec<Port>> {
        (0..count).map(|_| Port::any()).collect()
    }

    /// Reserves free ports at these offsets from a common base. For example, `[0, 100]` may give 12345 and 12445.
    pub fn at_offsets(offsets: &[u8]) -> io::Result<Vec<Port>> {
        let start = Port::random_base();
        for base in (start..PORT_RANGE.end).chain(PORT_RANGE.start..start) {
            if base % BLOCK >= BASES_IN_BLOCK {
                continue;
            }
            let ports: io::Result<Vec<Port>> =
                offsets.iter().map(|offset| Port::reserve(base + u16::from(*offset))).collect();
            match ports {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                result => return result,
            }
        }
        Err(io::Error::new(io::ErrorKind::AddrInUse, format!("no port in {PORT_RANGE:?} is free")))
    }

    /// Returns a port at which to begin the search for free ones. A random one avoids ports that were just released,
    /// and that their old clients may still dial.
    pub fn random_base() -> u16 {
        rand::random_range(PORT_RANGE) / BLOCK * BLOCK + rand::random_range(0..BASES_IN_BLOCK)
    }

    /// Returns the port's number.
    pub fn number(&self) -> u16 {
        self.address.port()
    }

    /// Returns the address to listen on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Keeps the reservation, and its file descriptor, until this process exits. Returns the address.
    pub fn leak(self) -> SocketAddr {
        std::mem::ManuallyDrop::new(self).address
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn reservation_outlives_listeners() {
        let port = Port::any().unwrap();
        for _ in 0..2 {
            drop(TcpListener::bind(port.address()).unwrap());
            assert_eq!(Port::reserve(port.number()).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        }
    }

    #[test]
    fn port_with_listener_is_refused() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        assert!(Port::reserve(listener.local_addr().unwrap().port()).is_err());
    }

    #[test]
    fn default_admin_ports_are_never_picked() {
        let ports = Port::several(100).unwrap();
        assert!(ports.iter().all(|port| port.number() % BLOCK < BASES_IN_BLOCK));
    }

    #[test]
    fn offsets_share_a_base() {
        let ports = Port::at_offsets(&[0, 100]).unwrap();
        assert!(PORT_RANGE.contains(&ports[0].number()));
        assert_eq!(ports[1].number(), ports[0].number() + 100);
    }
}
