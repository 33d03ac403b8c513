//! Member records: the name and tags, which are gossiped separately from the identity.

use crate::{
    NodeId,
    claim::Claim,
    wire::{Reader, WireError, put_node},
};
use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};
use types::Str;

/// Maximum size of an encoded record, which must fit in a packet together with a header.
pub(crate) const META_BYTES_MAX: usize = 1100;
const TAGS_MAX: usize = 64;

/// Tag keys that are encoded as their one-byte index. Do not extend this list: the first release rejects unknown indexes. Other keys
/// are sent in full.
pub(crate) const KNOWN_KEYS: [&str; 24] = [
    "role",
    "dc",
    "id",
    "port",
    "vsn",
    "vsn_min",
    "vsn_max",
    "build",
    "segment",
    "expect",
    "bootstrap",
    "raft_vsn",
    "acls",
    "ft_fs",
    "ft_si",
    "grpc_port",
    "grpc_tls_port",
    "wan_join_port",
    "use_tls",
    "read_replica",
    "nonvoter",
    "ap",
    "seg",
    "dlg",
];
const KEY_SPELLED: u8 = 255;
const VALUE_UUID: u16 = 0xffff;

/// Why a member's address, name or tags cannot be gossiped.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MemberError {
    /// This advertised address is a wildcard or has no port.
    #[error("others cannot reach the address {0}")]
    Unreachable(SocketAddr),
    /// The name is empty or too long.
    #[error("the name has {0} bytes, 1 to 255 are allowed")]
    NameLength(usize),
    /// There are too many tags.
    #[error("{0} tags, at most {max} are allowed", max = TAGS_MAX)]
    TagCount(usize),
    /// The name of a tag is too long.
    #[error("a tag name has {0} bytes, at most 255 are allowed")]
    TagNameLength(usize),
    /// The value of a tag is too long.
    #[error("tag {key} has {bytes} bytes")]
    TagValueLength {
        /// The tag's name.
        key: Str,
        /// The length of its value.
        bytes: usize,
    },
    /// Name and tags together do not fit into a packet.
    #[error("name and tags have {0} bytes, at most {max} are allowed", max = META_BYTES_MAX)]
    RecordLength(usize),
}

/// The tag that marks a clone. Its value is the original's address.
pub const CLONE_TAG: &str = "clone_of";

/// One version of a member's record. Cheap to clone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Meta(Arc<Fields>);

impl std::ops::Deref for Meta {
    type Target = Fields;
    fn deref(&self) -> &Fields {
        &self.0
    }
}

#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Fields {
    /// The identity that published this record.
    pub(crate) id: NodeId,
    /// The record's version, which is incremented on each change until the member restarts.
    pub(crate) version: u32,
    pub(crate) leaving: bool,
    pub(crate) name: Str,
    /// The member's cluster ID, which is hidden from [`Meta::tags`].
    pub(crate) claim: Option<Claim>,
    /// The encoded record, kept because it is sent far more often than its tags are read.
    encoded: Box<[u8]>,
    tags_at: usize,
}

impl Meta {
    /// Builds the local member's record.
    ///
    /// # Errors
    /// The name or tags are too large.
    pub(crate) fn new(
        id: NodeId,
        version: u32,
        leaving: bool,
        name: Str,
        tags: &BTreeMap<Str, Str>,
    ) -> Result<Self, MemberError> {
        if name.is_empty() || name.len() > 255 {
            return Err(MemberError::NameLength(name.len()));
        }
        if tags.len() > TAGS_MAX {
            return Err(MemberError::TagCount(tags.len()));
        }
        let mut out = Vec::with_capacity(160);
        put_node(&mut out, &id);
        out.extend(version.to_be_bytes());
        out.push(u8::from(leaving));
        out.push(name.len() as u8);
        out.extend(name.as_bytes());
        let tags_at = out.len();
        out.push(tags.len() as u8);
        for (key, value) in tags {
            match KNOWN_KEYS.iter().position(|k| k == key) {
                Some(at) => out.push(at as u8),
                None if key.len() <= 255 => {
                    out.extend([KEY_SPELLED, key.len() as u8]);
                    out.extend(key.as_bytes());
                }
                None => return Err(MemberError::TagNameLength(key.len())),
            }
            match packed_uuid(value) {
                Some(bytes) => {
                    out.extend(VALUE_UUID.to_be_bytes());
                    out.extend(bytes);
                }
                None if value.len() <= META_BYTES_MAX => {
                    out.extend((value.len() as u16).to_be_bytes());
                    out.extend(value.as_bytes());
                }
                None => return Err(MemberError::TagValueLength { key: key.clone(), bytes: value.len() }),
            }
        }
        if out.len() > META_BYTES_MAX {
            return Err(MemberError::RecordLength(out.len()));
        }
        let claim = tags.iter().find_map(|(key, value)| Claim::of_tag(key, value));
        Ok(Self(Arc::new(Fields { id, version, leaving, name, claim, encoded: out.into(), tags_at })))
    }

    /// Decodes and validates a record that spans all of `bytes`.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        if bytes.len() > META_BYTES_MAX {
            return Err(WireError::Malformed("member record too large"));
        }
        let mut r = Reader::new(bytes);
        let id = r.node()?;
        let version = r.u32()?;
        let leaving = match r.u8()? {
            0 => false,
            1 => true,
            _ => return Err(WireError::Malformed("member flags")),
        };
        let name = r.text()?;
        if name.is_empty() {
            return Err(WireError::Malformed("empty name"));
        }
        let tags_at = bytes.len() - r.rest().len();
        let mut claim = None;
        read_tags(&mut r, |key, value| claim = claim.or_else(|| Claim::of_tag(&key, &value)))?;
        r.end()?;
        Ok(Self(Arc::new(Fields { id, version, leaving, name, claim, encoded: bytes.into(), tags_at })))
    }

    pub(crate) fn encoded(&self) -> &[u8] {
        &self.encoded
    }

    pub(crate) fn tags(&self) -> BTreeMap<Str, Str> {
        let mut tags = BTreeMap::new();
        // Cannot fail, because the record was validated on construction.
        let _ = read_tags(&mut Reader::new(&self.encoded[self.tags_at..]), |key, value| {
            if !Claim::is_tag(&key) {
                tags.insert(key, value);
            }
        });
        tags
    }

    /// The agent's node ID, or empty if the tag is missing.
    pub(crate) fn node_id(&self) -> Str {
        self.tags().remove("id").unwrap_or_default()
    }

    /// Whether the member is a clone: it has the same node ID as another agent, and has given up its node name to that agent.
    pub(crate) fn is_clone(&self) -> bool {
        self.tags().contains_key(CLONE_TAG)
    }

    /// The lowercased datacenter, or empty if the tag is missing.
    pub(crate) fn datacenter(&self) -> Str {
        types::names::fold(&self.tags().remove("dc").unwrap_or_default())
    }

    /// The highest format version that the member understands.
    pub(crate) fn format(&self) -> u8 {
        types::format::of_tag(&self.tags().remove(types::format::TAG).unwrap_or_default())
    }

    /// Whether this record supersedes `other` for the same address.
    pub(crate) fn newer_than(&self, other: &Self) -> bool {
        (self.id.bump(), self.version) > (other.id.bump(), other.version)
    }

    /// Whether the records are equal, ignoring identity, version and cluster ID.
    pub(crate) fn same_content(&self, other: &Self) -> bool {
        self.name == other.name
            && (self.encoded[self.tags_at..] == other.encoded[other.tags_at..]
                || (self.claim != other.claim && self.tags() == other.tags()))
    }
}

fn read_tags(r: &mut Reader<'_>, mut each: impl FnMut(Str, Str)) -> Result<(), WireError> {
    let n = usize::from(r.u8()?);
    if n > TAGS_MAX {
        return Err(WireError::Malformed("too many tags"));
    }
    for _ in 0..n {
        let key = match r.u8()? {
            KEY_SPELLED => r.text()?,
            at => Str::new_static(KNOWN_KEYS.get(usize::from(at)).ok_or(WireError::Malformed("tag name"))?),
        };
        let value = match r.u16()? {
            VALUE_UUID => spelled_uuid(r.bytes(16)?),
            n => r.text_of(usize::from(n))?,
        };
        each(key, value);
    }
    Ok(())
}

/// Packs a lower-case UUID into 16 bytes. Returns `None` for any other text.
fn packed_uuid(text: &str) -> Option<[u8; 16]> {
    if text.len() != 36 {
        return None;
    }
    let mut out = [0; 16];
    let mut digits = 0;
    for (i, b) in text.bytes().enumerate() {
        if matches!(i, 8 | 13 | 18 | 23) {
            if b != b'-' {
                return None;
            }
            continue;
        }
        let nibble = match b {
            b'0'..=b'9' => b - b'0',
            b'a'..=b'f' => b - b'a' + 10,
            _ => return None,
        };
        out[digits / 2] = out[digits / 2] << 4 | nibble;
        digits += 1;
    }
    Some(out)
}

fn spelled_uuid(bytes: &[u8]) -> Str {
    let mut text = [b'-'; 36];
    for (byte, at) in bytes.iter().zip([0, 2, 4, 6, 9, 11, 14, 16, 19, 21, 24, 26, 28, 30, 32, 34]) {
        text[at] = b"0123456789abcdef"[usize::from(byte >> 4)];
        text[at + 1] = b"0123456789abcdef"[usize::from(byte & 15)];
    }
    Str::new(std::str::from_utf8(&text).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_round_trip_and_stay_small() {
        let id = NodeId::new("10.0.0.1:8301".parse().unwrap(), &Str::new("web-1"), 1_700_000_000_000);
        let mut tags = BTreeMap::new();
        for (k, v) in [
            ("role", "node"),
            ("dc", "dc1"),
            ("segment", ""),
            ("id", "a0000000-0000-4000-8000-00000000000f"),
            ("vsn", "2"),
            ("vsn_min", "2"),
            ("vsn_max", "3"),
            ("build", "1.21.4"),
            ("own", "värde"),
        ] {
            tags.insert(Str::new(k), Str::new(v));
        }
        let meta = Meta::new(id, 3, true, Str::new("web-1"), &tags).unwrap();
        assert!(meta.encoded().len() < 120, "{}", meta.encoded().len());
        let back = Meta::decode(meta.encoded()).unwrap();
        assert_eq!((back.tags(), &back), (tags, &meta));
        for cut in 0..meta.encoded().len() {
            assert!(Meta::decode(&meta.encoded()[..cut]).is_err());
        }
    }

    #[test]
    fn oversized_records_are_rejected_with_a_message() {
        let id = NodeId::new("10.0.0.1:8301".parse().unwrap(), &Str::new("x"), 1);
        let tags = BTreeMap::from([(Str::new("k"), Str::from("v".repeat(1200)))]);
        assert_eq!(
            Meta::new(id, 1, false, Str::new("x"), &tags).unwrap_err().to_string(),
            "tag k has 1200 bytes"
        );
        assert!(Meta::new(id, 1, false, Str::new(""), &BTreeMap::new()).is_err());
        let upper = "A0000000-0000-4000-8000-00000000000F";
        assert_eq!(packed_uuid(upper), None, "only what can be given back unchanged");
    }
}
