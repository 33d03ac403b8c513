use super::*;
use crate::{
    Str,
    command::{Command, KvOp, Proposal},
};
use proptest::prelude::*;

/// Compares a record's added fields with its lines in `tags.txt`. Each field is given as (name, type, class, tag, format).
pub(crate) fn check_recorded(record: &str, declared: &[(&str, &str, &str, u32, &str)]) {
    let line = |(name, ty, class, tag, format): &(&str, &str, &str, u32, &str)| {
        let ty: String = ty.split_whitespace().collect();
        format!("{record}.{name} {tag} {ty} {class} {format}").trim_end().to_owned()
    };
    let declared: Vec<_> = declared.iter().map(line).collect();
    let prefix = format!("{record}.");
    let recorded: Vec<_> =
        include_str!("tags.txt").lines().filter(|line| line.starts_with(&prefix)).collect();
    let changed: Vec<_> = recorded.iter().filter(|line| !declared.iter().any(|own| own == **line)).collect();
    assert!(changed.is_empty(), "an added field keeps its tag, type, class and format: {changed:?}");
    let new: Vec<_> = declared.iter().filter(|line| !recorded.contains(&line.as_str())).cloned().collect();
    assert!(new.is_empty(), "add to crates/base/types/src/codec/tags.txt:\n{}\n", new.join("\n"));
}

extensible! {
    /// A record as an earlier release defines it.
    #[derive(Clone, Default, PartialEq, Debug)]
    pub struct Earlier {
        pub name: Str,
    }
    added {
        pub weight: u32 => optional(2, format = 4),
    }
    named by name
}

extensible! {
    /// `Earlier` as the next release defines it.
    #[derive(Clone, Default, PartialEq, Debug)]
    pub struct Later {
        pub name: Str,
    }
    added {
        pub notes: Vec<Str> => optional(1, format = 5),
        pub weight: u32 => optional(2, format = 4),
        pub sources: Vec<Str> => critical(3, format = 5),
        pub inner: Option<Earlier> => optional(4, format = 5),
    }
}

fn later() -> Later {
    Later { name: "a".into(), ..Later::default() }
}

#[test]
fn the_layout_is_the_lowest_that_holds_the_value() {
    assert_eq!(encode(&later()).unwrap(), [1, 1, b'a']);
    assert_eq!(encode_as(4, &later()).unwrap(), [4, 1, b'a', 0]);
    assert_eq!(encode_as(3, &Later { weight: 7, ..later() }).unwrap(), [4, 1, b'a', 1, 4, 1, 7]);
    let restricted = Later { sources: vec!["b".into()], ..later() };
    assert_eq!(encode_as(1, &restricted).unwrap(), [5, 1, b'a', 1, 7, 3, 1, 1, b'b']);
    assert_eq!(encode(&restricted).unwrap()[0], 4);
    assert!(serde_json::to_string(&restricted).is_err(), "no other serializer drops the field");
}

#[test]
fn an_unknown_critical_field_is_never_ignored() {
    let restricted = vec![later(), Later { sources: vec!["b".into()], ..later() }];
    let error = decode::<Vec<Earlier>>(&encode(&restricted).unwrap()).unwrap_err().to_string();
    assert_eq!(
        error,
        "cannot decode: Earlier \"a\": field 3 of Earlier is critical, and unknown to this version"
    );
    for reader in 1..=4 {
        let error = encode_for(reader, &restricted).unwrap_err().to_string();
        assert!(error.contains("Later.sources restricts access") && error.contains("format 5"), "{error}");
    }
    assert_eq!(decode::<Vec<Later>>(&encode_for(5, &restricted).unwrap()).unwrap(), restricted);

    let nameless = encode(&Later { unknown: Unknown::field(9, true, b""), ..later() }).unwrap();
    assert!(decode::<Later>(&nameless).unwrap_err().to_string().contains("field 9 of Later is critical"));
    assert_eq!(
        decode::<Later>(&[4, 1, b'a', 0]).unwrap(),
        later(),
        "the failure does not outlive its message"
    );
}

#[test]
fn damaged_tags_are_errors() {
    for (tags, expected) in [
        (&[2, 4, 1, 7, 4, 1, 8][..], "do not ascend"),
        (&[2, 8, 0, 2, 0], "do not ascend"),
        (&[1, 4, 0], "field 2 of Earlier is damaged"),
        (&[1, 4, 2, 7, 7], "field 2 of Earlier is damaged"),
    ] {
        let error = decode::<Earlier>(&[&[4, 1, b'a'], tags].concat()).unwrap_err().to_string();
        assert!(error.contains("Earlier \"a\"") && error.contains(expected), "{error}");
    }
}

proptest! {
    #[test]
    fn unknown_tags_pass_through_unchanged(notes in prop::collection::vec(".*", 0..3), weight: u32, nested: Option<u32>) {
        let inner = nested.map(|weight| Earlier { weight, ..Earlier::default() });
        let value = Later { notes: notes.iter().map(Str::new).collect(), weight, inner, ..later() };
        let sent = encode(&value).unwrap();
        let between: Earlier = decode(&sent).unwrap();
        prop_assert_eq!(between.weight, weight);
        prop_assert_eq!(&encode(&between).unwrap(), &sent);
        prop_assert_eq!(&decode::<Later>(&sent).unwrap(), &value);
        prop_assert_eq!(encode_for(4, &value).unwrap(), sent);
        prop_assert_eq!(encode_for(3, &value).unwrap(), encode(&later()).unwrap());
        prop_assert_eq!(without_newer(4, &value).unwrap(), Later { weight, ..later() });
    }
}

#[test]
fn depth_is_bounded() {
    let level = |empty: &Command, one: &Command| {
        let (empty, one) = (encode(empty).unwrap(), encode(one).unwrap());
        // Find the prefix that each nesting level adds to the encoding.
        assert_eq!(empty[1], one[1]);
        vec![one[1], 1]
    };
    let batch = level(&Command::Batch(vec![]), &Command::Batch(vec![Command::Noop]));
    let mut bytes = vec![FIRST];
    for _ in 0..200_000 {
        bytes.extend_from_slice(&batch);
    }
    bytes.push(0);
    assert!(matches!(decode::<Command>(&bytes), Err(CodecError::Decode(why)) if why.contains("deeply")));
    let mut op = KvOp::Delete { key: "k".into() };
    for _ in 0..8 {
        op = KvOp::WithTtl { ttl_ms: 1, write: Box::new(op) };
    }
    assert!(decode::<KvOp>(&encode(&op).unwrap()).is_err());
    let fine = Command::Batch(vec![Command::Noop, Command::Batch(vec![])]);
    for _ in 0..2 * NESTED_MAX {
        assert_eq!(decode::<Command>(&encode(&fine).unwrap()).unwrap(), fine, "levels are given back");
    }
}

#[test]
fn round_trip_and_refusals() {
    let p = Proposal {
        proposed_at_ms: 7,
        command: Command::Kv {
            tenancy: crate::Tenancy::default(),
            op: KvOp::Set { key: "a".into(), value: bytes::Bytes::from_static(b"v"), flags: 3 },
        },
    };
    let mut b = encode(&p).unwrap();
    assert_eq!(decode::<Proposal>(&b).unwrap(), p);
    b.push(0);
    assert!(matches!(decode::<Proposal>(&b), Err(CodecError::Trailing(1))));
    b[0] = 99;
    assert!(matches!(decode::<Proposal>(&b), Err(CodecError::Version(99))));
    assert!(decode::<Proposal>(&[]).is_err());
    for n in 0..b.len() {
        let _ = decode::<Proposal>(&b[..n]);
    }
}

/// Applying a `Register` command copies its unknown tagged fields to the `Node`, so a tag must mean the same in both records.
#[test]
fn a_node_and_its_registration_have_the_same_tags() {
    let of = |record| include_str!("tags.txt").lines().filter_map(move |line| line.strip_prefix(record));
    assert_eq!(of("Node.").collect::<Vec<_>>(), of("Register.").collect::<Vec<_>>());
}
