//! A DNS server on loopback. Every name has the address 127.0.0.1, and the TXT record of a name is
//! the content of the file with that name.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;

/// Serves until the test binary exits.
pub(crate) fn start(directory: &Path) -> SocketAddr {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
    let (address, directory) = (socket.local_addr().expect("an address"), directory.to_owned());
    let serve = move || {
        let mut query = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut query) {
            let _ = socket.send_to(&respond(&query[..length], &directory), client);
        }
    };
    std::thread::Builder::new().spawn(serve).expect("a thread starts");
    address
}

/// RFC 1035, section 4.1.
fn respond(query: &[u8], directory: &Path) -> Vec<u8> {
    let (mut labels, mut end) = (Vec::new(), HEADER_BYTES);
    while let length @ 1.. = usize::from(query[end]) {
        labels.push(String::from_utf8_lossy(&query[end + 1..][..length]));
        end += 1 + length;
    }
    let kind = query[end + 2];
    let data = match (kind, std::fs::read(directory.join(labels.join(".")))) {
        (A, _) => Some(Ipv4Addr::LOCALHOST.octets().to_vec()),
        (TXT, Ok(text)) => Some([vec![text.len() as u8], text].concat()),
        _ => None,
    };
    let flags_and_counts = [0x81, 0x80, 0, 1, 0, u8::from(data.is_some()), 0, 0, 0, 0];
    let mut response = [&query[..2], &flags_and_counts, &query[HEADER_BYTES..end + 5]].concat();
    if let Some(data) = data {
        // A pointer to the question's name, then type, class, TTL and length.
        response.extend([0xc0, HEADER_BYTES as u8, 0, kind, 0, 1, 0, 0, 0, 0, 0, data.len() as u8]);
        response.extend(data);
    }
    response
}

const HEADER_BYTES: usize = 12;
const A: u8 = 1;
const TXT: u8 = 16;
