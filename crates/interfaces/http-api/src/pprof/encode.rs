//! Encodes flat profiles with a subset of pprof's `profile.proto`.

use prost::Message as _;

/// A flat profile. Each named value is encoded as a sample with a single stack frame.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Profile {
    /// The sample type, such as `inuse_space`.
    pub(super) kind: &'static str,
    /// The sample unit, such as `bytes`.
    pub(super) unit: &'static str,
    /// Duration of the measurement; 0 for a snapshot.
    pub(super) duration_ns: u64,
    /// The profile's samples as (name, value) pairs. Names are unique.
    pub(super) values: Vec<(String, u64)>,
}

/// The `profile.proto` messages. Names are indexes into `string_table`. `int64` fields are declared as `uint64`, which has the same
/// encoding for the non-negative values used here.
mod proto {
    #[derive(prost::Message)]
    pub(super) struct Profile {
        #[prost(message, repeated, tag = "1")]
        pub(super) sample_type: Vec<ValueType>,
        #[prost(message, repeated, tag = "2")]
        pub(super) sample: Vec<Sample>,
        #[prost(message, repeated, tag = "4")]
        pub(super) location: Vec<Location>,
        #[prost(message, repeated, tag = "5")]
        pub(super) function: Vec<Function>,
        #[prost(string, repeated, tag = "6")]
        pub(super) string_table: Vec<String>,
        #[prost(uint64, tag = "10")]
        pub(super) duration_nanos: u64,
        #[prost(message, optional, tag = "11")]
        pub(super) period_type: Option<ValueType>,
        #[prost(uint64, tag = "12")]
        pub(super) period: u64,
    }

    #[derive(prost::Message)]
    pub(super) struct ValueType {
        #[prost(uint64, tag = "1")]
        pub(super) kind: u64,
        #[prost(uint64, tag = "2")]
        pub(super) unit: u64,
    }

    #[derive(prost::Message)]
    pub(super) struct Sample {
        #[prost(uint64, repeated, packed = "false", tag = "1")]
        pub(super) location_id: Vec<u64>,
        #[prost(uint64, repeated, packed = "false", tag = "2")]
        pub(super) value: Vec<u64>,
    }

    #[derive(prost::Message)]
    pub(super) struct Location {
        #[prost(uint64, tag = "1")]
        pub(super) id: u64,
        #[prost(message, repeated, tag = "4")]
        pub(super) line: Vec<Line>,
    }

    #[derive(prost::Message)]
    pub(super) struct Line {
        #[prost(uint64, tag = "1")]
        pub(super) function_id: u64,
    }

    #[derive(prost::Message)]
    pub(super) struct Function {
        #[prost(uint64, tag = "1")]
        pub(super) id: u64,
        #[prost(uint64, tag = "2")]
        pub(super) name: u64,
        #[prost(uint64, tag = "3")]
        pub(super) system_name: u64,
    }
}

impl Profile {
    /// The uncompressed protobuf encoding.
    pub(super) fn encode(&self) -> Vec<u8> {
        let value_type = || proto::ValueType { kind: 1, unit: 2 };
        let mut profile = proto::Profile {
            string_table: ["", self.kind, self.unit].map(String::from).into(),
            sample_type: vec![value_type()],
            duration_nanos: self.duration_ns,
            period_type: Some(value_type()),
            period: 1,
            ..proto::Profile::default()
        };
        // Number from 1, because the pprof format reserves ID 0.
        for (id, (text, value)) in (1..).zip(&self.values) {
            let name = profile.string_table.len() as u64;
            profile.string_table.push(text.clone());
            profile.sample.push(proto::Sample { location_id: vec![id], value: vec![*value] });
            profile.location.push(proto::Location { id, line: vec![proto::Line { function_id: id }] });
            profile.function.push(proto::Function { id, name, system_name: name });
        }
        profile.encode_to_vec()
    }

    /// Renders the profile as text, with one line per sample and the largest value first.
    pub(super) fn text(&self) -> String {
        let mut rows: Vec<&(String, u64)> = self.values.iter().collect();
        rows.sort_by(|a, b| b.1.cmp(&a.1).then_with(|| a.0.cmp(&b.0)));
        let total: u64 = rows.iter().map(|(_, n)| n).sum();
        let mut out = format!("{} ({}): {total} in all\n", self.kind, self.unit);
        for (name, n) in rows {
            out.push_str(&format!("{n:>16}  {name}\n"));
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_profile_byte_by_byte() {
        let profile = Profile { kind: "k", unit: "u", duration_ns: 300, values: vec![("a".to_owned(), 5)] };
        let expected: &[u8] = &[
            0x0a, 4, 8, 1, 16, 2, // sample_type { type: "k", unit: "u" }
            0x12, 4, 8, 1, 16, 5, // sample { location: 1, value: 5 }
            0x22, 6, 8, 1, 0x22, 2, 8, 1, // location { id: 1, line { function: 1 } }
            0x2a, 6, 8, 1, 16, 3, 24, 3, // function { id: 1, name: "a", system_name: "a" }
            0x32, 0, 0x32, 1, b'k', 0x32, 1, b'u', 0x32, 1, b'a', // strings
            0x50, 0xac, 2, // duration: 300
            0x5a, 4, 8, 1, 16, 2, // period_type
            0x60, 1, // period
        ];
        assert_eq!(profile.encode(), expected);
        assert_eq!(profile.text(), "k (u): 5 in all\n               5  a\n");
        // A sample encodes a value for each sample type, even if it is zero.
        let none = Profile { values: vec![("a".to_owned(), 0)], ..profile };
        assert_eq!(none.encode()[6..12], [0x12, 4, 8, 1, 16, 0]);
    }
}
