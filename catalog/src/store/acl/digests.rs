//! Digests of the replicated ACL rows, which a secondary datacenter uses to find changed rows.
//!
//! Digests are derived from the rows and not stored. Datacenters compare them, so the bucketing and the hash are part of format 3.

use imbl::OrdMap;
use serde::Serialize;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use types::{
    acl::{ReplicaKey, ReplicaSummary},
    codec,
};

/// A summary page stops adding buckets at this many rows, about 1 MiB.
const SUMMARY_PAGE_ROWS: usize = 16_384;

#[derive(Clone, Default, PartialEq, Debug)]
pub(super) struct Digests(OrdMap<u8, Bucket>);

#[derive(Clone, Default, PartialEq, Debug)]
struct Bucket {
    /// Wrapping sum of the rows' digests.
    sum: u128,
    rows: OrdMap<ReplicaKey, u128>,
}

fn bucket_of((ReplicaKey::Policy(id) | ReplicaKey::Role(id) | ReplicaKey::Token(id)): &ReplicaKey) -> u8 {
    crc32fast::hash(id.as_bytes()).to_le_bytes()[0]
}

impl Digests {
    /// Records the digest of an ACL row. The caller must clear the row's Raft indexes, which differ between datacenters.
    pub fn insert(&mut self, key: ReplicaKey, row: &impl Serialize) {
        // Encoding cannot fail, because the row was decoded with the same codec.
        let hash = Sha256::digest(codec::encode(row).unwrap_or_default());
        let digest = hash.iter().take(16).fold(0, |digest, byte| (digest << 8) | u128::from(*byte));
        let bucket = self.0.entry(bucket_of(&key)).or_default();
        let old = bucket.rows.insert(key, digest).unwrap_or(0);
        bucket.sum = bucket.sum.wrapping_sub(old).wrapping_add(digest);
    }

    pub fn remove(&mut self, key: &ReplicaKey) {
        let number = bucket_of(key);
        let Some(bucket) = self.0.get_mut(&number) else { return };
        bucket.sum = bucket.sum.wrapping_sub(bucket.rows.remove(key).unwrap_or(0));
        if bucket.rows.is_empty() {
            self.0.remove(&number);
        }
    }

    pub fn summary(&self, known: &BTreeMap<u8, u128>) -> ReplicaSummary {
        let (mut summary, mut listed) = (ReplicaSummary::default(), 0);
        for number in 0..=u8::MAX {
            let bucket = self.0.get(&number);
            let sum = bucket.map_or(0, |bucket| bucket.sum);
            summary.buckets.insert(number, sum);
            if listed < SUMMARY_PAGE_ROWS && known.get(&number).is_some_and(|known| *known != sum) {
                let rows = bucket.into_iter().flat_map(|bucket| &bucket.rows);
                let rows: Vec<_> = rows.map(|(key, digest)| (key.clone(), *digest)).collect();
                listed += rows.len();
                summary.listed.insert(number, rows);
            }
        }
        summary
    }
}
