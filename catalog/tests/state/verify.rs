//! Verifying a snapshot without restoring it.

use catalog::{
    Store,
    snapshot::{Verifier, Writer, restore},
};
use std::io::{self, Write as _};
use types::format::SNAPSHOT_MAGIC;

fn snapshot() -> Vec<u8> {
    Writer::new(Store::new()).flatten().collect()
}

fn verified(bytes: &[u8], piece: usize) -> Option<Vec<u8>> {
    let mut verifier = Verifier::new(Vec::new());
    bytes.chunks(piece).try_for_each(|piece| verifier.write_all(piece)).ok()?;
    verifier.finish().ok()
}

#[test]
fn agrees_with_restore_on_every_truncation_and_flipped_byte() {
    let good = snapshot();
    for at in 0..good.len() {
        assert_eq!(verified(&good, at + 1).as_ref(), Some(&good));
        let mut flipped = good.clone();
        flipped[at] ^= 0x40;
        for bad in [&good[..at], &flipped, &[&good, &good[at..]].concat()] {
            assert!(verified(bad, 7).is_none() && restore(bad).is_err(), "at {at}");
        }
    }
}

/// Zero bytes must be rejected explicitly, because they would parse as empty frames with correct checksums.
#[test]
fn zeros_are_refused_at_once_even_behind_a_header() {
    for header in [0, SNAPSHOT_MAGIC.len() + 2] {
        let mut verifier = Verifier::new(io::sink());
        verifier.write_all(&snapshot()[..header]).unwrap();
        assert!(verifier.write_all(&[0; 16]).is_err());
    }
}
