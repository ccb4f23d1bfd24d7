//! Headers of the PROXY protocol, versions 1 and 2, with which a load balancer names its client.

use std::net::IpAddr;

use proxy_header::{ParseConfig, ProxyHeader};

/// What the first bytes of a connection are.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Parsed {
    /// More bytes are needed.
    Incomplete,
    /// The start of another protocol.
    Absent,
    Invalid,
    /// A header of this length. It names no client for the proxy's own health checks.
    Header {
        length: usize,
        client: Option<IpAddr>,
    },
}

pub(super) fn parse(bytes: &[u8]) -> Parsed {
    // The library cannot tell a missing header from a malformed one, and waits for more bytes after
    // a header that is complete but too short for its addresses.
    let (bytes, is_complete) = if bytes.starts_with(V1) {
        let line = &bytes[..bytes.len().min(V1_BYTES_MAX)];
        (line, line.contains(&b'\n') || line.len() == V1_BYTES_MAX)
    } else if let Some([command, _, high, low, body @ ..]) = bytes.strip_prefix(V2) {
        let length = usize::from(u16::from_be_bytes([*high, *low]));
        if length > V2_BODY_BYTES_MAX {
            return Parsed::Invalid;
        }
        // The specification ignores the address family of a health check. The library does not.
        if *command == LOCAL && body.len() >= length {
            return Parsed::Header { length: V2.len() + 4 + length, client: None };
        }
        (bytes, body.len() >= length)
    } else if V1.starts_with(bytes) || V2.starts_with(bytes) || bytes.starts_with(V2) {
        return Parsed::Incomplete;
    } else {
        return Parsed::Absent;
    };
    match ProxyHeader::parse(bytes, ParseConfig::default()) {
        Ok((header, length)) => {
            let client = header.proxied_address().map(|address| address.source.ip());
            Parsed::Header { length, client }
        }
        Err(_) if !is_complete => Parsed::Incomplete,
        Err(_) => parse_mixed_families(bytes).unwrap_or(Parsed::Invalid),
    }
}

/// nginx with `set_real_ip_from` sends version 1 headers with one IPv4 and one IPv6 address, which
/// the library rejects.
fn parse_mixed_families(bytes: &[u8]) -> Option<Parsed> {
    let end = bytes.windows(2).position(|pair| pair == b"\r\n")?;
    let fields: Vec<_> = std::str::from_utf8(&bytes[..end]).ok()?.split(' ').collect();
    let ["PROXY", "TCP4" | "TCP6", source, destination, from, to] = fields[..] else { return None };
    let client = Some(source.parse::<IpAddr>().ok()?);
    let has_ports = from.parse::<u16>().is_ok() && to.parse::<u16>().is_ok();
    let is_valid = has_ports && destination.parse::<IpAddr>().is_ok();
    is_valid.then_some(Parsed::Header { length: end + 2, client })
}

const V1: &[u8] = b"PROXY ";
const V1_BYTES_MAX: usize = 107;
const V2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// Bounds the memory that an unfinished header can occupy.
const V2_BODY_BYTES_MAX: usize = 16 << 10;
const LOCAL: u8 = 0x20;

#[cfg(test)]
mod tests {
    use super::*;

    const PROXY: u8 = 0x21;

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
            (b"PROXY TCP6 2001:db8::1 192.0.2.2 1 2\r\n".to_vec(), Some("2001:db8::1")),
            (b"PROXY TCP4 192.0.2.1 ::1 1 2\r\n".to_vec(), Some("192.0.2.1")),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
            (v2(PROXY, 0x11, &with_options), Some("192.0.2.1")),
            (v2(PROXY, 0x21, &six), Some("::1")),
            (v2(LOCAL, 0, &[]), None),
            (v2(LOCAL, 0x11, &[]), None),
            (v2(PROXY, 0x31, &[0; 216]), None),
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
            b"PROXY TCP4 192.0.2.1 192.0.2.2 1 99999\r\n".to_vec(),
            [V1, &[b'x'; 200]].concat(),
            [V1, b"UNKNOWN ", &[b'x'; 200], b"\r\n"].concat(),
            v2(PROXY, 0x11, &[0; 11]),
            v2(0x31, 0x11, &[0; 12]),
            [V2, &[PROXY, 0x11, 0xff, 0xff]].concat(),
        ] {
            assert_eq!(parse(&malformed), Parsed::Invalid, "{malformed:?}");
        }
    }
}
