//! Encryption and authentication ("sealing") of packets and streams.
//!
//! With a keyring, outgoing messages use XChaCha20-Poly1305 under the primary key, and incoming ones are tried with each key. The
//! nonce consists of a salt chosen at startup, a counter and random bytes, so it never repeats. The receiver tracks the counters of
//! each salt and drops replays. The pool and label are authenticated with every message, so another pool's packet fails as if it had
//! the wrong key.
//!
//! Without a keyring, a checksum over the label and content detects corruption and foreign packets, but does not stop attackers.

use crate::{Key, Keyring, counters::Counters, replay::ReplayFilter};
use chacha20poly1305::{XNonce, aead::AeadInOut as _};
use faults::Fault;
use fnv::FnvHasher;
use rand::Rng as _;
use rand_chacha::ChaCha8Rng;
use std::hash::Hasher as _;
use types::Str;

/// The bytes that encryption adds to a packet.
pub(crate) const OVERHEAD: usize = 1 + NONCE + TAG;
/// The maximum payload of one record (frame) on a TCP stream.
pub(crate) const RECORD_BYTES_MAX: usize = 64 << 10;
/// The maximum size of a message on a TCP stream.
pub const STREAM_BYTES_MAX: usize = 32 << 20;

const NONCE: usize = 24;
const TAG: usize = 16;
const SUM: usize = 8;
const PLAIN: u8 = 0x10;
const SEALED: u8 = 0x11;
const FINAL: u32 = 1 << 31;

/// Why an incoming message was rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum OpenError {
    /// The input is too short or does not belong to the gossip protocol.
    #[error("not a gossip message")]
    Malformed,
    /// The input failed authentication: its key is not installed, it is meant for another pool, or it is corrupt.
    #[error("no installed key could decrypt the message")]
    NoKey,
    /// The message is encrypted, but no key is configured.
    #[error("remote state is encrypted and encryption is not configured")]
    Unexpected,
    /// The message is plaintext, but encryption is required.
    #[error("encryption is configured but remote state is not encrypted")]
    Plain,
    /// The message is a replay.
    #[error("message was replayed")]
    Replayed,
    /// The message is larger than [`STREAM_BYTES_MAX`].
    #[error("message is too large")]
    TooLarge,
}

/// FNV-1a over several parts.
pub(crate) fn fnv64(parts: &[&[u8]]) -> u64 {
    let mut hasher = FnvHasher::default();
    for part in parts {
        hasher.write(part);
        hasher.write_u8(0xff);
    }
    hasher.finish()
}

/// The associated data that is authenticated with a message.
#[derive(Clone, Copy)]
enum Context<'a> {
    Packet,
    /// For a record on a TCP stream: its sequence number, which includes a last-record flag, and the nonce of the request being answered.
    Stream(u32, &'a [u8; NONCE]),
}

/// Seals outgoing messages and opens incoming ones.
pub(crate) struct Seal {
    label: Str,
    keyring: Option<Keyring>,
    verify_incoming: bool,
    verify_outgoing: bool,
    rng: ChaCha8Rng,
    salts: [u64; 2],
    counters: [u64; 2],
    seen: [ReplayFilter; 2],
}

/// Ties the response on a TCP stream to its request: the request's nonce, which is authenticated as part of the response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StreamBinding([u8; NONCE]);

impl StreamBinding {
    /// The binding for a request, which is the first message on a stream.
    pub const REQUEST: Self = Self([0; NONCE]);
}

/// Reassembles the records of an incoming message.
#[derive(Debug)]
pub struct StreamReader {
    bound_to: StreamBinding,
    first: Option<StreamBinding>,
    index: u32,
    body: Vec<u8>,
}

impl StreamReader {
    /// Creates a reader. `bound_to` is [`StreamBinding::REQUEST`] for a request, or the request's binding for a response.
    pub fn new(bound_to: StreamBinding) -> Self {
        Self { bound_to, first: None, index: 0, body: Vec::new() }
    }
    /// Returns the record length in `header`.
    ///
    /// # Errors
    /// [`OpenError::Malformed`] if it exceeds the maximum. The caller must close the stream.
    pub fn record_len(header: [u8; 4]) -> Result<usize, OpenError> {
        let n = (u32::from_be_bytes(header) & !FINAL) as usize;
        if n == 0 || n > RECORD_BYTES_MAX + OVERHEAD { Err(OpenError::Malformed) } else { Ok(n) }
    }
    /// The value that cryptographically ties a response to this message.
    pub fn binding(&self) -> StreamBinding {
        self.first.unwrap_or(StreamBinding::REQUEST)
    }
    /// Returns the reassembled message, which is complete once the stream's final record has been decoded.
    pub fn into_body(self) -> Vec<u8> {
        self.body
    }
}

impl Seal {
    pub(crate) fn new(
        label: Str,
        keyring: Option<Keyring>,
        verify_incoming: bool,
        verify_outgoing: bool,
        mut rng: ChaCha8Rng,
    ) -> Self {
        let salts = [rng.next_u64(), rng.next_u64()];
        Self {
            label,
            keyring,
            verify_incoming,
            verify_outgoing,
            rng,
            salts,
            counters: [0; 2],
            seen: [ReplayFilter::default(), ReplayFilter::default()],
        }
    }

    pub(crate) fn keyring(&self) -> Option<&Keyring> {
        self.keyring.as_ref()
    }
    pub(crate) fn keyring_mut(&mut self) -> Option<&mut Keyring> {
        self.keyring.as_mut()
    }

    fn aad(&self, context: Context<'_>) -> Vec<u8> {
        let mut aad = Vec::with_capacity(64);
        aad.extend(b"praetor gossip 1");
        aad.push(self.label.len() as u8);
        aad.extend(self.label.as_bytes());
        match context {
            Context::Packet => aad.push(0),
            Context::Stream(record, binding) => {
                aad.push(1);
                aad.extend(record.to_be_bytes());
                aad.extend(binding);
            }
        }
        aad
    }

    fn seal(&mut self, content: &[u8], context: Context<'_>, out: &mut Vec<u8>) -> [u8; NONCE] {
        let aad = self.aad(context);
        let lane = usize::from(!matches!(context, Context::Packet));
        let mut nonce = [0; NONCE];
        nonce[..8].copy_from_slice(&self.salts[lane].to_be_bytes());
        nonce[8..16].copy_from_slice(&self.counters[lane].to_be_bytes());
        self.rng.fill_bytes(&mut nonce[16..]);
        self.counters[lane] += 1;
        if let Some(ring) = self.keyring.as_ref().filter(|_| self.verify_outgoing) {
            out.push(SEALED);
            out.extend(nonce);
            let at = out.len();
            out.extend(content);
            // Encryption fails only for messages of many gigabytes. The tag is then left empty, so the receiver rejects the message.
            let tag = ring
                .primary()
                .cipher()
                .encrypt_inout_detached(&XNonce::from(nonce), &aad, (&mut out[at..]).into())
                .unwrap_or_default();
            out.extend(tag);
        } else {
            out.push(PLAIN);
            out.extend(fnv64(&[&aad, content]).to_be_bytes());
            out.extend(content);
        }
        nonce
    }

    fn open(
        &mut self,
        message: &[u8],
        context: Context<'_>,
    ) -> Result<(Vec<u8>, Option<[u8; NONCE]>), OpenError> {
        let aad = self.aad(context);
        let (kind, rest) = message.split_first().ok_or(OpenError::Malformed)?;
        match *kind {
            PLAIN => {
                let (sum, content) = rest.split_first_chunk::<SUM>().ok_or(OpenError::Malformed)?;
                if u64::from_be_bytes(*sum) != fnv64(&[&aad, content]) {
                    return Err(OpenError::Malformed);
                }
                if self.keyring.is_some() && self.verify_incoming {
                    return Err(OpenError::Plain);
                }
                Ok((content.to_vec(), None))
            }
            SEALED => {
                let ring = self.keyring.as_ref().ok_or(OpenError::Unexpected)?;
                let (nonce, rest) = rest.split_first_chunk::<NONCE>().ok_or(OpenError::Malformed)?;
                let (content, tag) = rest.split_last_chunk::<TAG>().ok_or(OpenError::Malformed)?;
                let mut body = Vec::new();
                let opened = ring.keys().iter().any(|key: &Key| {
                    body.clear();
                    body.extend_from_slice(content);
                    key.cipher()
                        .decrypt_inout_detached(nonce.into(), &aad, body.as_mut_slice().into(), tag.into())
                        .is_ok()
                });
                if !opened {
                    return Err(OpenError::NoKey);
                }
                // Only authenticated messages may advance the replay window.
                let mut word = [0; 8];
                word.copy_from_slice(&nonce[..8]);
                let salt = u64::from_be_bytes(word);
                word.copy_from_slice(&nonce[8..16]);
                let lane = usize::from(!matches!(context, Context::Packet));
                if !faults::on(Fault::ReplayedGossipAccepted)
                    && !self.seen[lane].accept(salt, u64::from_be_bytes(word))
                {
                    return Err(OpenError::Replayed);
                }
                Ok((body, Some(*nonce)))
            }
            _ => Err(OpenError::Malformed),
        }
    }

    pub(crate) fn seal_packet(&mut self, content: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(content.len() + OVERHEAD);
        self.seal(content, Context::Packet, &mut out);
        out
    }

    /// Opens a packet, and counts it as dropped on failure.
    pub(crate) fn open_packet(&mut self, packet: &[u8], counters: &mut Counters) -> Option<Vec<u8>> {
        match self.open(packet, Context::Packet) {
            Ok((body, _)) => Some(body),
            Err(e) => {
                counters.count_drop(e);
                None
            }
        }
    }

    /// Seals a message into framed records. Also returns the binding for its response.
    pub(crate) fn seal_stream(&mut self, body: &[u8], bound_to: StreamBinding) -> (Vec<u8>, StreamBinding) {
        let mut out = Vec::with_capacity(body.len() + (body.len() / RECORD_BYTES_MAX + 1) * (OVERHEAD + 4));
        let mut first = None;
        let mut chunks = body.chunks(RECORD_BYTES_MAX).peekable();
        let mut index = 0;
        loop {
            let chunk = chunks.next().unwrap_or_default();
            let last = chunks.peek().is_none();
            let mark = if last { FINAL } else { 0 };
            let at = out.len();
            out.extend([0; 4]);
            let nonce = self.seal(chunk, Context::Stream(index | mark, &bound_to.0), &mut out);
            let n = (out.len() - at - 4) as u32 | mark;
            out[at..at + 4].copy_from_slice(&n.to_be_bytes());
            if first.is_none() {
                first = Some(StreamBinding(if self.encrypts() { nonce } else { [0; NONCE] }));
            }
            if last {
                return (out, first.unwrap_or(StreamBinding::REQUEST));
            }
            index += 1;
        }
    }

    pub(crate) fn open_record(
        &mut self,
        reader: &mut StreamReader,
        header: [u8; 4],
        record: &[u8],
    ) -> Result<bool, OpenError> {
        let mark = u32::from_be_bytes(header) & FINAL;
        let bound_to = reader.bound_to;
        let (body, nonce) = self.open(record, Context::Stream(reader.index | mark, &bound_to.0))?;
        if reader.body.len() + body.len() > STREAM_BYTES_MAX {
            return Err(OpenError::TooLarge);
        }
        reader.body.extend(body);
        reader.first.get_or_insert(StreamBinding(nonce.unwrap_or_default()));
        reader.index += 1;
        Ok(mark != 0)
    }

    pub(crate) fn encrypts(&self) -> bool {
        self.keyring.is_some() && self.verify_outgoing
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;

    #[test]
    fn the_hash_is_that_of_released_agents() {
        assert_eq!(fnv64(&[b"web", b"", b"dc1"]), 0x3e2b_8dea_194c_52ee);
    }

    fn seal(key: Option<u8>, label: &str, seed: u64) -> Seal {
        let ring = key.map(|k| Keyring::new(Key::from_bytes(&[k; 32]).unwrap()));
        Seal::new(Str::new(label), ring, true, true, ChaCha8Rng::seed_from_u64(seed))
    }
    fn open(s: &mut Seal, p: &[u8]) -> Result<Vec<u8>, OpenError> {
        s.open(p, Context::Packet).map(|(b, _)| b)
    }

    #[test]
    fn keys_labels_and_replays_are_told_apart() {
        let mut a = seal(Some(1), "lan:dc1", 1);
        let mut b = seal(Some(1), "lan:dc1", 2);
        let p = a.seal_packet(b"hello");
        assert!(!p.windows(5).any(|w| w == b"hello"));
        assert_eq!(open(&mut b, &p).unwrap(), b"hello");
        assert_eq!(open(&mut b, &p), Err(OpenError::Replayed));
        assert_eq!(open(&mut seal(Some(2), "lan:dc1", 3), &p), Err(OpenError::NoKey));
        assert_eq!(open(&mut seal(Some(1), "lan:dc2", 3), &p), Err(OpenError::NoKey));
        assert_eq!(open(&mut seal(None, "lan:dc1", 3), &p), Err(OpenError::Unexpected));
        let plain = seal(None, "lan:dc1", 4).seal_packet(b"hello");
        assert_eq!(open(&mut b, &plain), Err(OpenError::Plain));
        assert_eq!(open(&mut seal(None, "lan:dc2", 4), &plain), Err(OpenError::Malformed));
        for at in 0..p.len() {
            let mut damaged = a.seal_packet(b"hello");
            damaged[at] ^= 1;
            assert!(open(&mut b, &damaged).is_err());
            assert!(open(&mut b, &p[..at]).is_err());
        }
    }

    #[test]
    fn rotation_overlaps() {
        let (old, new) = (Key::from_bytes(&[1; 32]).unwrap(), Key::from_bytes(&[2; 32]).unwrap());
        let mut a = seal(Some(1), "", 1);
        let mut b = seal(Some(1), "", 2);
        for s in [&mut a, &mut b] {
            s.keyring_mut().unwrap().install(new.clone()).unwrap();
        }
        a.keyring_mut().unwrap().use_key(&new).unwrap();
        assert_eq!(open(&mut b, &a.seal_packet(b"x")).unwrap(), b"x");
        assert_eq!(open(&mut a, &b.seal_packet(b"y")).unwrap(), b"y");
        a.keyring_mut().unwrap().remove(&old).unwrap();
        assert_eq!(open(&mut a, &b.seal_packet(b"z")), Err(OpenError::NoKey));
    }

    #[test]
    fn streams_are_bound_to_their_request_and_order() {
        for key in [None, Some(7)] {
            let (mut a, mut b) = (seal(key, "l", 1), seal(key, "l", 2));
            let body: Vec<u8> = (0..150_000_u32).map(|i| i as u8).collect();
            let (wire, binding) = a.seal_stream(&body, StreamBinding::REQUEST);
            let mut reader = StreamReader::new(StreamBinding::REQUEST);
            let read = |s: &mut Seal, reader: &mut StreamReader, wire: &[u8]| -> Result<bool, OpenError> {
                let mut rest = wire;
                while let Some((h, r)) = rest.split_first_chunk::<4>() {
                    let n = StreamReader::record_len(*h)?;
                    let done = s.open_record(reader, *h, &r[..n])?;
                    rest = &r[n..];
                    if done {
                        return Ok(true);
                    }
                }
                Ok(false)
            };
            assert!(read(&mut b, &mut reader, &wire).unwrap());
            assert_eq!(reader.binding(), binding);
            let answer = b.seal_stream(b"ok", reader.binding()).0;
            assert_eq!(reader.into_body(), body);
            let mut elsewhere = StreamReader::new(StreamBinding([9; NONCE]));
            assert!(read(&mut a, &mut elsewhere, &answer).is_err(), "an answer to another request");
            let mut mine = StreamReader::new(binding);
            assert!(read(&mut a, &mut mine, &answer).unwrap());
            assert_eq!(mine.into_body(), b"ok");
        }
        assert!(StreamReader::record_len(*b"GET ").is_err());
        assert!(StreamReader::record_len([0x16, 3, 1, 0]).is_err());
    }
}
