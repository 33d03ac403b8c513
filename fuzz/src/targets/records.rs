//! The decoder of extensible records, in both the tagged and the positional layout.

use serde::{Serialize, de::DeserializeOwned};
use types::{
    codec,
    command::Command,
    entry::ConfigEntry,
    format::{FIRST, FORMAT, TAGGED},
    query::QueryResult,
    record::NodeService,
};

/// Checks that a record survives a codec round trip. The first input byte selects the type; the rest is the encoded record.
pub(super) fn tagged_record(input: &[u8]) {
    let Some((selector, message)) = input.split_first() else { return };
    match selector % 4 {
        0 => drop(round_trips::<Command>(message)),
        1 => drop(round_trips::<NodeService>(message)),
        2 => drop(round_trips::<QueryResult>(message)),
        _ => {
            let Some(entry) = round_trips::<ConfigEntry>(message) else { return };
            for reader in FIRST..=FORMAT {
                let sent = entry.restricted_for(reader).unwrap_or_else(|| entry.clone());
                let bytes =
                    codec::encode_for(reader, &sent).expect("a decoded entry has no unknown critical field");
                assert!(bytes[0] <= reader, "the reader can open it");
            }
        }
    }
}

/// Asserts that any decoded value round-trips through the tagged layout. Compares bytes, because a coordinate may be NaN.
fn round_trips<T: Serialize + DeserializeOwned>(message: &[u8]) -> Option<T> {
    let value: T = codec::decode(message).ok()?;
    let tagged = |value: &T| codec::encode_as(TAGGED, value).expect("what was decoded can be encoded");
    let again: T = codec::decode(&tagged(&value)).expect("what was encoded can be decoded");
    assert_eq!(tagged(&again), tagged(&value), "round trip");
    // For the positional encoding, check only that nothing panics. It need not round-trip, because the fuzzer produces values that no API
    // accepts.
    let _ = codec::decode::<T>(&codec::encode(&value).expect("what was decoded can be encoded"));
    Some(value)
}
