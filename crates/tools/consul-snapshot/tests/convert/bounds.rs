//! Damaged input is refused, within limits and without a panic.

use super::{load, state, unpack};
use serde_json::json;

#[test]
fn malformed_states_are_refused_with_their_place() {
    let with = |bytes: &[u8]| [state(&[]).as_slice(), bytes].concat();
    let node = |name: &str| (0, json!({ "Node": name }));
    let vip = |name: &str, ip: &str| (32, json!({"Service": {"Name": name}, "IP": ip}));
    for (input, expected) in [
        (b"\x80".to_vec(), "no LastIndex"),
        (with(b"\x02"), "record 1 (KVS): it ends early"),
        (with(b"\x02\xdb\xff\xff\xff\xff"), "larger than"),
        (with(b"\x02\xdb\x00\xff\xff\xff"), "ends early"),
        (with(b"\x02\xdd\xff\xff\xff\xff"), "ends early"),
        (with(&[&b"\x02\xdd\xff\xff\xff\xff"[..], &vec![0; 1_000_000]].concat()), "more than 1000000 values"),
        (with(&[0x91; 200]), "nested"),
        (state(&[(2, json!({"Key": 1}))]), "Key is not a string"),
        (state(&[(2, json!({"Key": "k", "ModifyIndex": u64::MAX}))]), "too high"),
        (state(&[node("a"), node("b"), node("A")]), "record 3 (Register): a node appears twice"),
        (state(&[vip("a", "\0\0\0\u{1}"), vip("b", "\0\0\0\u{1}")]), "one virtual IP"),
        (state(&[vip("a", "\u{f}\0\0\0")]), "not between"),
    ] {
        let error = load(&input).map(drop).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn the_report_is_bounded() {
    let records: Vec<_> =
        (0..1000).map(|n| (22, json!({"Kind": format!("kind\n{n}"), "Name": "n".repeat(1000)}))).collect();
    let (_, losses) = load(&state(&records)).unwrap();
    assert_eq!(losses.len(), 101);
    assert!(
        losses[100].starts_with("Config entry (900)")
            && losses[100].len() < 4000
            && !losses.concat().contains('\n')
    );
}

/// Corrupts bytes in a few adjacent records of a real snapshot. If the conversion accepts the input, a server must be able to load the
/// result. The `MUTATIONS` environment variable sets the number of inputs.
#[test]
fn mutated_records_never_panic() {
    let (original, mut ends) = (unpack("rich.snap"), Vec::new());
    consul_snapshot::walk(original.as_slice(), |seen| {
        ends.push(ends.last().unwrap_or(&0) + seen.bytes as usize);
    })
    .unwrap();
    let mut seed = 1u64;
    let mut below = |n: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) as usize % n
    };
    let (header, mut accepted) = (state(&[]), 0);
    let rounds = std::env::var("MUTATIONS").map_or(2000, |n| n.parse().unwrap());
    for _ in 0..rounds {
        let first = below(ends.len() - 3);
        let mut records = original[ends[first]..ends[first + 1 + below(3)]].to_vec();
        for _ in 0..=below(3) {
            let at = below(records.len());
            match below(5) {
                0 => records[at] ^= 1 << below(8),
                1 => records[at] = [0, 0x7f, 0x80, 0x90, 0xa0, 0xc0, 0xc3, 0xff][below(8)],
                2 => records[0] = below(44) as u8,
                3 => records.extend_from_within(..),
                _ => records[at] = below(256) as u8,
            }
        }
        let input = [header.as_slice(), &records].concat();
        let _ = consul_snapshot::walk(input.as_slice(), |seen| drop(seen.data()));
        accepted += usize::from(load(&input).is_ok());
    }
    assert!(accepted > rounds / 10 && accepted < rounds, "{accepted}");
}
