//! The messages on a child's standard input and output.
//!
//! ```text
//! kind: u8 | id: u64 | target: u64 | length: u32 | body        (big-endian)
//! ```
//!
//! Both ends are the same binary, so the format has no version.

use tokio::io::{AsyncRead, AsyncReadExt as _};

use crate::Exit;

pub(crate) struct Frame {
    pub(crate) kind: Kind,
    pub(crate) id: u64,
    pub(crate) target: u64,
    pub(crate) body: Vec<u8>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// To the child: create instance `id` from the body.
    Open,
    /// To the child: drop instance `id`.
    Close,
    /// To the child: run call `id` on instance `target`.
    Call,
    /// To the child: abort call `id`.
    Cancel,
    /// From the child: the response to call `id`.
    Done,
    /// From the child: call `id` panicked or was cancelled.
    Failed,
    /// From the child: request `id`, made by call `target`. To the child: its response.
    Callback,
    /// A heartbeat, which the child returns.
    Ping,
    /// From the child: it now uses `id` bytes of memory.
    Memory,
}

impl Frame {
    pub(crate) fn new(kind: Kind, id: u64) -> Self {
        Self { kind, id, target: 0, body: Vec::new() }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let length = u32::try_from(self.body.len()).unwrap_or(u32::MAX).to_be_bytes();
        let (id, target) = (self.id.to_be_bytes(), self.target.to_be_bytes());
        [&[self.kind as u8][..], &id, &target, &length, &self.body].concat()
    }

    /// Reads the next frame, or `None` if the stream has ended.
    pub(crate) async fn read(
        stream: &mut (impl AsyncRead + Unpin),
        body_bytes_max: usize,
    ) -> Result<Option<Self>, Exit> {
        use Kind::{Call, Callback, Cancel, Close, Done, Failed, Memory, Open, Ping};
        let header = async {
            let (kind, id) = (stream.read_u8().await?, stream.read_u64().await?);
            std::io::Result::Ok((kind, id, stream.read_u64().await?, stream.read_u32().await?))
        };
        let Ok((kind, id, target, length)) = header.await else { return Ok(None) };
        let mut kinds =
            [Open, Close, Call, Cancel, Done, Failed, Callback, Ping, Memory].into_iter();
        let kind = kinds.find(|known| *known as u8 == kind).ok_or(Exit::Protocol)?;
        let length = usize::try_from(length).ok().filter(|length| *length <= body_bytes_max);
        let mut body = vec![0; length.ok_or(Exit::Protocol)?];
        Ok(stream.read_exact(&mut body).await.ok().map(|_| Self { kind, id, target, body }))
    }
}

/// The largest body that the node accepts from a child.
pub(crate) const RESPONSE_BYTES_MAX: usize = 64 << 10;
pub(crate) const CALLBACK_BYTES_MAX: usize = 512;
/// For each call.
pub(crate) const CALLBACKS_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn read(mut bytes: &[u8]) -> Result<Option<Frame>, Exit> {
        Frame::read(&mut bytes, 3).now_or_never().unwrap()
    }

    #[test]
    fn a_frame_is_read_only_if_it_is_whole_known_and_small() {
        let bytes = Frame { target: 9, body: b"abc".into(), ..Frame::new(Kind::Done, 7) }.encode();
        let Frame { kind, id, target, body } = read(&bytes).unwrap().unwrap();
        assert_eq!((kind, id, target, &body[..]), (Kind::Done, 7, 9, &b"abc"[..]));
        assert!((0..bytes.len()).all(|length| read(&bytes[..length]).unwrap().is_none()));
        for offset in [0, 17, 20] {
            let mut damaged = bytes.clone();
            damaged[offset] = 0xff;
            assert_eq!(read(&damaged).err(), Some(Exit::Protocol));
        }
    }
}
