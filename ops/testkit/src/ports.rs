//! Free loopback ports.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::atomic::{AtomicU32, Ordering};

/// Returns one of the [`free_ports`]. An ephemeral port could be taken by any outgoing connection
/// before its server starts.
///
/// # Panics
/// If the system has none.
pub fn free_port() -> u16 {
    free_ports(1).expect("a port is free")
}

/// Returns the first of `count` consecutive free ports.
///
/// They lie below the ephemeral range, and this process does not return them again until its range
/// wraps around. So they stay free while their server starts or is down.
///
/// # Errors
/// No such ports were found.
pub fn free_ports(count: u16) -> io::Result<u16> {
    static TAKEN: AtomicU32 = AtomicU32::new(0);
    // Concurrent processes start far from each other.
    let start = std::process::id().wrapping_mul(7919) % RANGE;
    for _ in 0..ATTEMPTS_MAX {
        let offset = (start + TAKEN.fetch_add(count.into(), Ordering::Relaxed)) % RANGE;
        let first = FIRST + offset as u16;
        if (first..first + count).all(|port| is_free((Ipv4Addr::LOCALHOST, port).into())) {
            return Ok(first);
        }
    }
    Err(io::Error::other(format!("no {count} consecutive free ports from {FIRST} on")))
}

/// Whether a server could bind `address`.
pub fn is_free(address: SocketAddr) -> bool {
    TcpListener::bind(address).is_ok()
}

const FIRST: u16 = 12_000;
/// Ends below 31,000, where the ports of `ops/conformance/cluster.py` begin.
const RANGE: u32 = 18_900;
const ATTEMPTS_MAX: usize = 500;
