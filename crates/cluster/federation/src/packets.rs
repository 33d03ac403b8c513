//! Frames gossip packets on a byte stream with a big-endian u32 length prefix. A zero-length frame is a ping, which the receiver
//! echoes.

use bytes::{Buf, Bytes, BytesMut};

/// Maximum packet size in bytes. Real gossip packets are at most 1,400 bytes.
pub const PACKET_BYTES_MAX: usize = 64 << 10;
/// The ping frame, which is also its response.
pub const PING: [u8; 4] = [0; 4];

/// An invalid frame length. The connection must be closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a gossip packet of {0} bytes, more than {PACKET_BYTES_MAX}")]
pub struct FrameError(pub usize);

/// A length-prefixed frame on a stream that tunnels gossip packets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Frame {
    /// A packet.
    Packet(Bytes),
    /// A liveness probe from the peer.
    Ping,
}

/// Takes the next whole frame from the front of `buf`; `Ok(None)` when more bytes are needed.
///
/// # Errors
/// [`FrameError`] for a length out of bounds.
pub fn take(buf: &mut BytesMut) -> Result<Option<Frame>, FrameError> {
    let Some(head) = buf.first_chunk::<4>() else { return Ok(None) };
    let len = u32::from_be_bytes(*head) as usize;
    if len > PACKET_BYTES_MAX {
        return Err(FrameError(len));
    }
    if buf.len() < 4 + len {
        return Ok(None);
    }
    buf.advance(4);
    Ok(Some(if len == 0 { Frame::Ping } else { Frame::Packet(buf.split_to(len).freeze()) }))
}

/// Appends a framed packet. Empty and oversized packets are dropped.
pub fn put(out: &mut BytesMut, packet: &[u8]) {
    if let Ok(len) = u32::try_from(packet.len())
        && (1..=PACKET_BYTES_MAX).contains(&packet.len())
    {
        out.extend_from_slice(&len.to_be_bytes());
        out.extend_from_slice(packet);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_survive_any_split() {
        let mut wire = BytesMut::new();
        put(&mut wire, b"one");
        put(&mut wire, b"");
        wire.extend_from_slice(&PING);
        put(&mut wire, &[7; 1400]);
        put(&mut wire, &vec![7; PACKET_BYTES_MAX + 1]);
        let whole = wire.freeze();
        for cut in 0..whole.len() {
            let mut buf = BytesMut::from(&whole[..cut]);
            let mut got = Vec::new();
            while let Some(f) = take(&mut buf).unwrap() {
                got.push(f);
            }
            buf.extend_from_slice(&whole[cut..]);
            while let Some(f) = take(&mut buf).unwrap() {
                got.push(f);
            }
            let want = [Frame::Packet("one".into()), Frame::Ping, Frame::Packet(vec![7; 1400].into())];
            assert_eq!(got, want, "cut at {cut}");
            assert!(buf.is_empty());
        }
    }

    #[test]
    fn a_length_out_of_bounds_is_refused_before_anything_is_kept() {
        let mut buf = BytesMut::from(&[0xff, 0xff, 0xff, 0xff, 1][..]);
        assert_eq!(take(&mut buf), Err(FrameError(u32::MAX as usize)));
        let mut buf = BytesMut::from(&b"\x16\x03\x01\x02"[..]);
        assert!(take(&mut buf).is_err(), "a TLS hello is no packet");
    }
}
