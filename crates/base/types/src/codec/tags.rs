//! The list of tagged fields that follows a record's original, positionally encoded fields.
//!
//! Each item is a key and a value. The key is twice the tag, plus one if the field is critical. The value is the encoded field, as bytes.
//! Items are sorted by tag, and a field with its default value is omitted.

use super::{
    CodecError,
    layout::{self, Critical, Layout, Needs},
};
use crate::format::{FIRST, TAGGED};
use bytes::Bytes;
use serde::Serialize;
use std::{fmt, sync::Arc};

/// A record's tagged fields, as keys and encoded values.
pub(super) type Items = Vec<(u32, Bytes)>;

pub(super) const fn tag_of(key: u32) -> u32 {
    key >> 1
}

pub(super) const fn is_critical(key: u32) -> bool {
    key & 1 == 1
}

/// Describes a field that was added to a record: its wire key and the format version that introduced it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tag {
    key: u32,
    format: u8,
}

impl Tag {
    /// Tags a field that formats 1 to 3 embed ("pack") in one of the record's original fields. Do not use this for new fields.
    pub(crate) const fn packed(tag: u32) -> Self {
        Self { key: tag << 1, format: FIRST }
    }

    /// A field that an older agent may ignore.
    #[cfg_attr(not(test), allow(dead_code, reason = "only a declaration with this class calls it"))]
    pub(crate) const fn optional(tag: u32, format: u8) -> Self {
        assert!(format >= TAGGED, "released formats are frozen");
        Self { key: tag << 1, format }
    }

    /// A field that restricts access, so no reader may ignore it.
    #[cfg_attr(not(test), allow(dead_code, reason = "only a declaration with this class calls it"))]
    pub(crate) const fn critical(tag: u32, format: u8) -> Self {
        Self { key: Self::optional(tag, format).key | 1, format }
    }
}

/// The tagged fields of a record that this program does not know. They are stored and passed on unchanged.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Unknown(Option<Arc<Items>>);

impl Unknown {
    /// Builds a single unknown field, as a later release would write it. Decoding never yields an unknown critical field.
    pub fn field(tag: u16, critical: bool, value: &[u8]) -> Self {
        Self::of(vec![(u32::from(tag) << 1 | u32::from(critical), Bytes::copy_from_slice(value))])
    }

    pub(super) fn of(items: Items) -> Self {
        Self((!items.is_empty()).then(|| Arc::new(items)))
    }

    /// Whether there are no unknown fields.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    fn items(&self) -> &[(u32, Bytes)] {
        self.0.as_deref().map_or(&[], Vec::as_slice)
    }
}

/// Shows only the tags, because a value may be a secret.
impl fmt::Debug for Unknown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.items().iter().map(|(key, _)| tag_of(*key))).finish()
    }
}

/// Collects the encoded tagged fields of one record.
#[derive(Default)]
pub(crate) struct Tags(Items);

impl Tags {
    /// Adds a field, unless it has its default value.
    pub(crate) fn put<T: Serialize + Default + PartialEq>(
        &mut self,
        tag: Tag,
        field: &'static str,
        value: &T,
    ) -> Result<(), CodecError> {
        if *value != T::default() && include(tag, field) {
            let mut bytes = Vec::new();
            super::write(value, Some(&mut bytes))?;
            self.0.push((tag.key, bytes.into()));
        }
        Ok(())
    }

    /// Returns the collected fields, merged with the record's `unknown` fields.
    pub(super) fn finish(mut self, record: &'static str, unknown: &Unknown) -> Items {
        for (key, value) in unknown.items() {
            // We cannot tell which format introduced an unknown critical field, so require the highest possible format.
            let format = if is_critical(*key) { u8::MAX } else { TAGGED };
            if include(Tag { key: *key, format }, record) {
                layout::note(Needs { unknown: Some(record), ..Needs::NONE });
                self.0.push((*key, value.clone()));
            }
        }
        self.0.sort_unstable_by_key(|(key, _)| *key);
        self.0
    }
}

/// Whether the current layout can encode this field. If so, records that the message requires the field's format.
fn include(Tag { key, format }: Tag, field: &'static str) -> bool {
    let included = matches!(layout::current(), Layout::Tagged { up_to } if format <= up_to);
    if included {
        let critical = is_critical(key).then_some(Critical { format, field });
        layout::note(Needs { format, critical, unknown: None });
    }
    included
}
