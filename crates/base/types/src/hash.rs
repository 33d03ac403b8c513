//! Non-cryptographic 64-bit hashes whose values are the same on every platform and in every release.

use fnv::FnvHasher;
use std::hash::Hasher as _;

/// FNV-1a.
pub fn fnv1a(bytes: &[u8]) -> u64 {
    let mut hasher = FnvHasher::default();
    hasher.write(bytes);
    hasher.finish()
}

/// Computes FNV-1, which Consul uses for content hashes.
///
/// FNV-1 multiplies and then mixes in a byte, and FNV-1a does the reverse. So FNV-1 is FNV-1a with the input delayed by one byte.
pub fn fnv1(bytes: impl IntoIterator<Item = u8>) -> u64 {
    let (mut hasher, mut previous) = (FnvHasher::default(), 0);
    for byte in bytes {
        hasher.write_u8(previous);
        previous = byte;
    }
    hasher.finish() ^ u64::from(previous)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_those_of_the_reference_implementation() {
        for (text, one, one_a) in [
            ("", 0xcbf2_9ce4_8422_2325, 0xcbf2_9ce4_8422_2325),
            ("a", 0xaf63_bd4c_8601_b7be, 0xaf63_dc4c_8601_ec8c),
            ("foobar", 0x340d_8765_a4dd_a9c2, 0x8594_4171_f739_67e8),
        ] {
            assert_eq!((fnv1(text.bytes()), fnv1a(text.as_bytes())), (one, one_a), "{text:?}");
        }
    }
}
