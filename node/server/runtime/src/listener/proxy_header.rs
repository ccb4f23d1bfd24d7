//! Headers of the PROXY protocol, versions 1 and 2, with which a load balancer names its client.

use std::net::IpAddr;

/// What the first bytes of a connection are.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Parsed {
    /// More bytes are needed to tell.
    Incomplete,
    /// The start of something else.
    Absent,
    Invalid,
    /// A header of this length. It names no client for the proxy's own health checks.
    Header {
        length: usize,
        client: Option<IpAddr>,
    },
}

pub(super) fn parse(bytes: &[u8]) -> Parsed {
    if bytes.starts_with(V1) {
        parse_v1(bytes)
    } else if bytes.starts_with(V2) {
        parse_v2(bytes)
    } else if V1.starts_with(bytes) || V2.starts_with(bytes) {
        Parsed::Incomplete
    } else {
        Parsed::Absent
    }
}

/// `PROXY TCP4 192.0.2.1 192.0.2.2 56324 8200\r\n`
fn parse_v1(bytes: &[u8]) -> Parsed {
    let line = &bytes[..bytes.len().min(V1_BYTES_MAX)];
    let Some(end) = line.windows(2).position(|pair| pair == b"\r\n") else {
        return if line.len() < V1_BYTES_MAX { Parsed::Incomplete } else { Parsed::Invalid };
    };
    let text = String::from_utf8_lossy(&line[..end]);
    let client = match text.split(' ').collect::<Vec<_>>()[..] {
        [_, "UNKNOWN", ..] => None,
        [_, "TCP4" | "TCP6", source, _, _, _] => match source.parse() {
            Ok(source) => Some(source),
            Err(_) => return Parsed::Invalid,
        },
        _ => return Parsed::Invalid,
    };
    Parsed::Header { length: end + 2, client }
}

/// The signature, version and command, address family and transport, the length of the rest,
/// addresses, and optional fields.
fn parse_v2(bytes: &[u8]) -> Parsed {
    let Some((&[command, family, high, low], rest)) = bytes[V2.len()..].split_first_chunk() else {
        return Parsed::Incomplete;
    };
    let rest_bytes = usize::from(u16::from_be_bytes([high, low]));
    if rest_bytes > V2_REST_BYTES_MAX {
        return Parsed::Invalid;
    }
    let Some(rest) = rest.get(..rest_bytes) else { return Parsed::Incomplete };
    let client = match (command, family >> 4) {
        (LOCAL, _) | (PROXY, 0 | 3) => None,
        (PROXY, 1) if rest_bytes >= 12 => rest.first_chunk::<4>().copied().map(IpAddr::from),
        (PROXY, 2) if rest_bytes >= 36 => rest.first_chunk::<16>().copied().map(IpAddr::from),
        _ => return Parsed::Invalid,
    };
    Parsed::Header { length: V2.len() + 4 + rest_bytes, client }
}

const V1: &[u8] = b"PROXY ";
const V1_BYTES_MAX: usize = 107;
const V2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
const V2_REST_BYTES_MAX: usize = 16 << 10;
const LOCAL: u8 = 0x20;
const PROXY: u8 = 0x21;

#[cfg(test)]
mod tests {
    use super::*;

    fn v2(command: u8, family: u8, rest: &[u8]) -> Vec<u8> {
        [V2, &[command, family, 0, rest.len() as u8], rest].concat()
    }

    #[test]
    fn headers_are_read_however_they_are_split() {
        let with_options = [&[192, 0, 2, 1, 192, 0, 2, 2, 0, 1, 0, 2][..], &[4, 0, 1, 0]].concat();
        let mut six = [0; 36];
        six[15] = 1;
        for (header, client) in [
            (b"PROXY TCP4 192.0.2.1 192.0.2.2 1 2\r\n".to_vec(), Some("192.0.2.1")),
            (b"PROXY TCP6 2001:db8::1 ::1 1 2\r\n".to_vec(), Some("2001:db8::1")),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
            (v2(PROXY, 0x11, &with_options), Some("192.0.2.1")),
            (v2(PROXY, 0x21, &six), Some("::1")),
            (v2(LOCAL, 0, &[]), None),
        ] {
            for end in 0..header.len() {
                assert_eq!(parse(&header[..end]), Parsed::Incomplete, "{header:?} up to {end}");
            }
            let (length, client) = (header.len(), client.map(|text| text.parse().unwrap()));
            let sent = [header, b"GET / HTTP/1.1\r\n".to_vec()].concat();
            assert_eq!(parse(&sent), Parsed::Header { length, client });
        }
    }

    #[test]
    fn other_protocols_pass_and_malformed_headers_do_not() {
        for other in [&b"PRI * HTTP/2.0"[..], b"PUT /", b"\x16\x03\x01", b"\r\nGET /"] {
            assert_eq!(parse(other), Parsed::Absent);
        }
        for malformed in [
            b"PROXY TCP4 host 192.0.2.2 1 2\r\n".to_vec(),
            b"PROXY TCP4 192.0.2.1\r\n".to_vec(),
            [V1, &[b'x'; 200]].concat(),
            v2(PROXY, 0x11, &[0; 11]),
            v2(0x31, 0x11, &[0; 12]),
            [V2, &[PROXY, 0x11, 0xff, 0xff]].concat(),
        ] {
            assert_eq!(parse(&malformed), Parsed::Invalid, "{malformed:?}");
        }
    }
}
