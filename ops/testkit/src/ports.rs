//! Free loopback ports.
//!
//! A port must stay free while its server starts or is down. So the ports lie below the ephemeral
//! range, and a process reserves them in blocks by listening on the first port of each block.

use std::collections::VecDeque;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

/// Returns one of the [`free_ports`].
///
/// # Panics
/// If the system has none.
pub fn free_port() -> u16 {
    free_ports(1).expect("a port is free")
}

/// Returns the first of `count` consecutive free ports, for a `count` below 100. No other test gets
/// them until this process exits or has used 4,000 more.
///
/// # Errors
/// No such ports were found.
pub fn free_ports(count: u16) -> io::Result<u16> {
    static PORTS: Mutex<Ports> = Mutex::new(Ports::new());
    let first = PORTS.lock().unwrap_or_else(PoisonError::into_inner).take(count);
    first.ok_or_else(|| io::Error::other(format!("no {count} consecutive ports are free")))
}

/// Whether a server could bind `address`.
pub fn is_free(address: SocketAddr) -> bool {
    TcpListener::bind(address).is_ok()
}

struct Ports {
    reservations: VecDeque<TcpListener>,
    /// The rest of the newest block.
    unused: Range<u16>,
    blocks_tried: u32,
}

impl Ports {
    const fn new() -> Self {
        Self { reservations: VecDeque::new(), unused: 0..0, blocks_tried: 0 }
    }

    fn take(&mut self, count: u16) -> Option<u16> {
        for _ in 0..=BLOCKS {
            let first = self.unused.start;
            if self.unused.len() >= count.into()
                && (first..first + count).all(|port| is_free((Ipv4Addr::LOCALHOST, port).into()))
            {
                self.unused.start += count;
                return Some(first);
            }
            self.try_next_block();
        }
        None
    }

    fn try_next_block(&mut self) {
        self.blocks_tried += 1;
        let first =
            FIRST + ((std::process::id() + self.blocks_tried) % BLOCKS) as u16 * BLOCK_PORTS;
        let Ok(reservation) = TcpListener::bind((Ipv4Addr::LOCALHOST, first)) else { return };
        self.reservations.push_front(reservation);
        self.reservations.truncate(RESERVATIONS_MAX);
        self.unused = first + 1..first + BLOCK_PORTS;
    }
}

const FIRST: u16 = 12_000;
const BLOCK_PORTS: u16 = 100;
/// They end at 31,000, where the ports of `ops/conformance/cluster.py` begin.
const BLOCKS: u32 = 190;
const RESERVATIONS_MAX: usize = 41;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn allocators_that_start_at_the_same_block_share_no_port() {
        let (mut allocators, mut taken) = ([Ports::new(), Ports::new()], BTreeSet::new());
        for count in 1..30 {
            for allocator in &mut allocators {
                let first = allocator.take(count).unwrap();
                assert!((first..first + count).all(|port| taken.insert(port)));
            }
        }
    }
}
