//! What a seed does to a reply.

use std::io::{self, Write};

use crate::mutations::servers::Protocol;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Mutation {
    pub(crate) protocol: Protocol,
    /// Which reply of a connection is changed, from 0.
    pub(crate) reply: usize,
    kind: Kind,
    seed: u64,
}

#[derive(Debug, Clone, Copy)]
enum Kind {
    FlipBits,
    /// Puts a boundary value anywhere, which reaches the lengths and counts inside a message.
    Overwrite,
    /// Announces a huge message, and sends it.
    Length,
    Truncate,
    Nest,
    Repeat,
    Stall,
}

/// What the proxy does after the mutated reply.
pub(crate) enum Then {
    Continue,
    Close,
    Stall,
}

impl Mutation {
    pub(crate) fn of(seed: u64) -> Self {
        use Kind::{FlipBits, Length, Nest, Overwrite, Repeat, Stall, Truncate};
        let protocol = Protocol::ALL[seed as usize % Protocol::ALL.len()];
        let kind = match choose(seed, 0, 20) {
            0..6 => FlipBits,
            6..11 => Overwrite,
            11..13 => Length,
            13..15 => Truncate,
            15..17 => Nest,
            17..19 => Repeat,
            _ => Stall,
        };
        Self { protocol, reply: choose(seed, 1, protocol.replies()), kind, seed }
    }

    /// Writes the mutated form of `reply`, which is not empty.
    pub(crate) fn apply(self, reply: &[u8], out: &mut impl Write) -> io::Result<Then> {
        let below = |draw, end| choose(self.seed, draw, end);
        let (mut bytes, offset) = (reply.to_vec(), below(2, reply.len()));
        match self.kind {
            Kind::FlipBits => {
                for flip in 0..=below(3, 4) as u64 {
                    bytes[below(10 + flip, reply.len())] ^= 1 << below(20 + flip, 8);
                }
            }
            Kind::Overwrite => {
                let value = BOUNDARIES[below(3, BOUNDARIES.len())];
                bytes[offset..].iter_mut().zip(value).for_each(|(byte, new)| *byte = *new);
            }
            Kind::Length => return self.announce(reply, out).map(|()| Then::Close),
            Kind::Truncate => return out.write_all(&reply[..offset]).map(|()| Then::Close),
            Kind::Stall => return out.write_all(&reply[..offset]).map(|()| Then::Stall),
            Kind::Nest => bytes = self.nested(reply, [100, 1000, 20_000, 200_000][below(3, 4)]),
            Kind::Repeat => {
                let part = if below(3, 2) == 0 { reply } else { self.first_message(reply) };
                return flood(part, out).map(|()| Then::Close);
            }
        }
        out.write_all(&bytes).map(|()| Then::Continue)
    }

    fn announce(self, reply: &[u8], out: &mut impl Write) -> io::Result<()> {
        let length: u32 = [7 << 20, 40 << 20, 1 << 30, 0x7fff_fff0][choose(self.seed, 3, 4)];
        let header = match self.protocol {
            Protocol::Postgres => [&reply[..1], &length.to_be_bytes()].concat(),
            Protocol::Redis if length % 3 == 1 => format!("${length}\r\n").into(),
            Protocol::Redis => {
                write!(out, "*{length}\r\n")?;
                return flood(b":1\r\n", out);
            }
            Protocol::Mongodb => [&length.to_le_bytes(), reply.get(4..).unwrap_or(reply)].concat(),
            Protocol::Ldap => [&[0x30, 0x84][..], &length.to_be_bytes()].concat(),
            // A packet of the largest size continues in the next one.
            Protocol::Mariadb => {
                let (first, body) = (reply.get(3).copied().unwrap_or(0), vec![b'x'; 0xff_ffff]);
                return (0..(FLOOD_MIB / 16) as u8).try_for_each(|index| {
                    out.write_all(&[0xff, 0xff, 0xff, first.wrapping_add(index)])?;
                    out.write_all(&body)
                });
            }
        };
        out.write_all(&header)?;
        flood(b"x", out)
    }

    /// A well-formed message with `depth` levels.
    fn nested(self, reply: &[u8], depth: u32) -> Vec<u8> {
        let levels = (0..depth).rev();
        match self.protocol {
            Protocol::Redis => ("*1\r\n".repeat(depth as usize) + ":1\r\n").into(),
            Protocol::Mongodb => {
                let level = |below: u32| [&(13 + 8 * below).to_le_bytes()[..], b"\x03a\0"].concat();
                let mut document: Vec<u8> = levels.flat_map(level).collect();
                document.extend([&[5, 0, 0, 0, 0], &vec![0; depth as usize][..]].concat());
                let length = (21 + document.len() as u32).to_le_bytes();
                // The IDs and the operation code, then no flags and one section.
                [&length, reply.get(4..16).unwrap_or(reply), &[0; 5], &document].concat()
            }
            Protocol::Ldap => {
                let header = |tag, length: u32| [&[tag, 0x84][..], &length.to_be_bytes()].concat();
                let content = levels.flat_map(|below| header(0x30, 6 * below)).collect();
                let id = reply.get(2..5).unwrap_or(reply).to_vec();
                [header(0x30, 6 * depth + 11), id, header(0x64, 6 * depth + 2), vec![4, 0], content]
                    .concat()
            }
            // These protocols do not nest, so the reply gets that many leading messages.
            Protocol::Postgres | Protocol::Mariadb => {
                [&self.first_message(reply).repeat(depth as usize), reply].concat()
            }
        }
    }

    fn first_message(self, reply: &[u8]) -> &[u8] {
        let length = match (self.protocol, reply) {
            (Protocol::Postgres, &[_, a, b, c, d, ..]) => 1 + u32::from_be_bytes([a, b, c, d]),
            (Protocol::Mariadb, &[a, b, c, ..]) => 4 + u32::from_le_bytes([a, b, c, 0]),
            _ => return reply,
        };
        reply.get(..length as usize).unwrap_or(reply)
    }
}

/// Repeats `part` until the client hangs up, or has had more than it may keep.
fn flood(part: &[u8], out: &mut impl Write) -> io::Result<()> {
    let block = part.repeat((1_usize << 20).div_ceil(part.len()));
    (0..FLOOD_MIB).try_for_each(|_| out.write_all(&block))
}

/// The `draw`th number of a seed, below `end` (splitmix64).
fn choose(seed: u64, draw: u64, end: usize) -> usize {
    let mut z = (seed << 8 | draw).wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    ((z ^ (z >> 31)) % end as u64) as usize
}

const FLOOD_MIB: usize = 320;
const BOUNDARIES: [&[u8]; 9] = [
    b"\0",
    b"\xff",
    b"M",
    b"-1",
    b"\0\0\0\0",
    b"\xff\xff\xff\xff",
    b"\x7f\xff\xff\xff",
    b"\xff\xff\xff\x7f",
    b"\xfe\xff\xff\xff\xff\xff\xff\xff\x7f",
];
