//! Encodes one block of a gzip stream, independently of other blocks. Data that would not shrink is stored uncompressed.

use flate2::{Compress, Compression, FlushCompress};
use std::io;

/// The smallest block whose compressibility is estimated by sampling.
const SAMPLED_BYTES_MIN: usize = 16 << 10;
const SAMPLE_BYTES: usize = 128;
/// Distance between samples. Both this stride and [`INDEX_STRIDE`] are prime, so that they do not align with fixed-size records.
const SAMPLE_STRIDE: usize = 4093;
/// When estimating compressibility, only one position in this many is indexed as a candidate for back-references.
const INDEX_STRIDE: usize = 31;
const INDEX_BITS: u32 = 12;
/// Deflate's window size: the maximum distance of a back-reference.
const WINDOW_BYTES: usize = 32 << 10;
/// Approximate encoded size of a deflate back-reference.
const MATCH_BYTES: usize = 3;
/// The end of the empty stored block that a sync flush writes.
const SYNC_MARKER: [u8; 4] = [0, 0, 0xff, 0xff];
/// A block is compressed only if Huffman coding or back-references are estimated to save at least this fraction.
const GAIN_MIN: f64 = 1.0 / 16.0;

/// Compresses to raw deflate data that ends on a byte boundary without a final block, so results can be concatenated.
pub(crate) fn compress(block: &[u8]) -> io::Result<Vec<u8>> {
    if !is_compressible(block) {
        return Ok(store(block));
    }
    // Speed matters more than size: the state is mostly text and compresses well at any level.
    let mut deflate = Compress::new(Compression::fast(), false);
    // Compress in one call with spare capacity, because a flush into a full buffer is incomplete.
    let mut out = Vec::with_capacity(2 * block.len() + 1024);
    deflate.compress_vec(block, &mut out, FlushCompress::Sync).map_err(io::Error::other)?;
    if deflate.total_in() != block.len() as u64 || !out.ends_with(&SYNC_MARKER) {
        return Err(io::Error::other("a block was not compressed completely"));
    }
    Ok(out)
}

/// Writes uncompressed blocks (RFC 1951, 3.2.4). This is faster than the encoder's level 0, which still visits each byte.
fn store(block: &[u8]) -> Vec<u8> {
    let parts = block.chunks(u16::MAX.into());
    let mut out = Vec::with_capacity(block.len() + 5 * parts.len());
    for part in parts {
        let [low, high] = (part.len() as u16).to_le_bytes();
        out.extend_from_slice(&[0, low, high, !low, !high]);
        out.extend_from_slice(part);
    }
    out
}

/// Estimates from a 3 % sample whether `block` is worth compressing. Encrypted or already compressed data is not, unless it repeats.
pub(crate) fn is_compressible(block: &[u8]) -> bool {
    block.len() < SAMPLED_BYTES_MIN || huffman_gain(block) > GAIN_MIN || match_gain(block) > GAIN_MIN
}

/// Returns the start offsets of the samples.
fn samples(block: &[u8]) -> impl ExactSizeIterator<Item = usize> {
    (SAMPLE_STRIDE..block.len() - SAMPLE_BYTES).step_by(SAMPLE_STRIDE)
}

/// Estimates the fraction of the samples that an ideal per-byte entropy code would save.
fn huffman_gain(block: &[u8]) -> f64 {
    let mut counts = [0u32; 256];
    for start in samples(block) {
        block[start..start + SAMPLE_BYTES].iter().for_each(|&byte| counts[usize::from(byte)] += 1);
    }
    let sampled = (samples(block).len() * SAMPLE_BYTES) as f64;
    let shares = counts.iter().filter(|&&n| n > 0).map(|&n| f64::from(n) / sampled);
    1.0 - shares.map(|share| -share * share.log2()).sum::<f64>() / 8.0
}

/// Samples `block`, and estimates the fraction of its bytes that deflate's back-references would save.
fn match_gain(block: &[u8]) -> f64 {
    let slot = |at: usize| {
        let word = u32::from_le_bytes([block[at], block[at + 1], block[at + 2], block[at + 3]]);
        (word.wrapping_mul(0x9e37_79b1) >> (32 - INDEX_BITS)) as usize
    };
    let mut index = [0; 1 << INDEX_BITS];
    let (mut indexed, mut saved) = (0, 0);
    for start in samples(block) {
        while indexed < start {
            index[slot(indexed)] = indexed;
            indexed += INDEX_STRIDE;
        }
        let (mut at, end) = (start, start + SAMPLE_BYTES);
        while at + MATCH_BYTES < end {
            let earlier = index[slot(at)];
            let length = block[at..end].iter().zip(&block[earlier..]).take_while(|(a, b)| a == b).count();
            if length > MATCH_BYTES && at - earlier <= WINDOW_BYTES {
                saved += length - MATCH_BYTES;
                at += length;
            } else {
                at += 1;
            }
        }
    }
    saved as f64 / (samples(block).len() * SAMPLE_BYTES) as f64
}
