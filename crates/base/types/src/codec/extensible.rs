//! The encoding of extensible records, to which later releases can add fields.

use super::{
    CodecError,
    layout::{self, Layout, Needs},
    tags::{Items, Tags, Unknown, is_critical, tag_of},
};
use crate::format::TAGGED;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

/// Declares a record that later releases can extend. Its original ("frozen") fields never change, and each added field has a tag:
///
/// ```text
/// pub struct Example { pub name: Str, }
/// added {
///     pub notes: Str => optional(1, format = 4),
///     pub sources: Vec<Str> => critical(2, format = 5),
/// }
/// named by name
/// ```
///
/// Field classes are constructors of [`Tag`](super::Tag). `named by` gives the field that identifies the record in errors. With
/// `packed in legacy`, that module implements [`Packed`]. The record also gets a field `unknown`, and a test that compares its tags
/// with `codec/tags.txt`.
macro_rules! extensible {
    (
        $(#[$attribute:meta])*
        pub struct $record:ident { $($(#[$doc:meta])* pub $field:ident: $ty:ty,)* }
        $(added {
            $($(#[$added_doc:meta])* pub $added:ident: $added_ty:ty => $class:ident($tag:literal $(, format = $format:literal)?),)*
        })?
        $(named by $name:ident)?
        $(packed in $legacy:ident)?
    ) => {
        $(#[$attribute])*
        pub struct $record {
            $($(#[$doc])* pub $field: $ty,)*
            $($($(#[$added_doc])* pub $added: $added_ty,)*)?
            /// Tagged fields from later releases, preserved unchanged.
            pub unknown: $crate::codec::Unknown,
        }

        #[allow(unused_variables, unused_mut, reason = "a record may have no fields")]
        impl $crate::codec::Frozen for $record {
            fn serialize_frozen<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                let mut out = to.serialize_struct(stringify!($record), <[&str]>::len(&[$(stringify!($field)),*]))?;
                $(serde::ser::SerializeStruct::serialize_field(&mut out, stringify!($field), &self.$field)?;)*
                serde::ser::SerializeStruct::end(out)
            }
            fn deserialize_frozen<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                #[derive(serde::Deserialize)]
                struct $record { $($field: $ty,)* }
                let frozen = <$record as serde::Deserialize>::deserialize(from)?;
                Ok(Self { $($field: frozen.$field,)* $($($added: Default::default(),)*)? unknown: Default::default() })
            }
        }

        #[allow(unused_variables, reason = "a record may have no added fields")]
        impl $crate::codec::Added for $record {
            fn record(&self) -> &'static str {
                stringify!($record)
            }
            $(fn name(&self) -> Option<&str> {
                Some(self.$name.as_str())
            })?
            #[inline]
            fn has_tags(&self) -> bool {
                !self.unknown.is_empty() $($(|| self.$added != <$added_ty>::default())*)?
            }
            fn needs(&self) -> $crate::codec::Needs {
                $crate::codec::needs(self)
            }
            fn write_tags(&self, out: &mut $crate::codec::Tags) -> Result<&$crate::codec::Unknown, $crate::codec::CodecError> {
                $($(out.put(
                    const { $crate::codec::Tag::$class($tag $(, $format)?) },
                    concat!(stringify!($record), ".", stringify!($added)),
                    &self.$added,
                )?;)*)?
                Ok(&self.unknown)
            }
            #[deny(unreachable_patterns, reason = "a tag is used once")]
            fn read_tag(&mut self, tag: u32, value: &[u8]) -> Option<Result<(), $crate::codec::CodecError>> {
                match tag {
                    $($($tag => Some($crate::codec::read(value).map(|value| self.$added = value)),)*)?
                    _ => None,
                }
            }
            fn set_unknown(&mut self, unknown: $crate::codec::Unknown) {
                self.unknown = unknown;
            }
        }

        $crate::codec::extensible!(@packed $record $($legacy)?);

        impl serde::Serialize for $record {
            fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                $crate::codec::serialize(self, to)
            }
        }
        impl<'de> serde::Deserialize<'de> for $record {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                $crate::codec::deserialize(from)
            }
        }

        $(
            #[cfg(test)]
            #[test]
            #[allow(non_snake_case, reason = "a macro cannot derive another name")]
            fn $record() {
                let declared = [$((stringify!($added), stringify!($added_ty), stringify!($class), $tag, concat!("" $(, $format)?))),*];
                $crate::codec::check_recorded(stringify!($record), &declared);
            }
        )?
    };
    (@packed $record:ident) => { impl $crate::codec::Packed for $record {} };
    (@packed $record:ident legacy) => {};
}
pub(crate) use extensible;

/// Serializes the original ("frozen") fields of an extensible record, which are encoded by position.
pub(crate) trait Frozen: Sized {
    fn serialize_frozen<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error>;
    fn deserialize_frozen<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error>;
}

/// Gives access to the fields that were added to an extensible record later, which are identified by numeric tags.
pub(crate) trait Added {
    /// The name of the type.
    fn record(&self) -> &'static str;
    /// The name that identifies this record in errors.
    fn name(&self) -> Option<&str> {
        None
    }
    /// Whether any tagged field is set, not counting nested records.
    fn has_tags(&self) -> bool;
    /// Returns what an agent must support in order to decode this record's tagged fields, including those of nested records.
    fn needs(&self) -> Needs;
    /// Writes the known tagged fields, and returns the unknown ones.
    fn write_tags(&self, out: &mut Tags) -> Result<&Unknown, CodecError>;
    /// Sets a field; `None` if the tag is unknown.
    fn read_tag(&mut self, tag: u32, value: &[u8]) -> Option<Result<(), CodecError>>;
    fn set_unknown(&mut self, unknown: Unknown);
}

/// Embeds ("packs") a record's added fields in its original fields, because formats 1 to 3 cannot encode tagged fields.
pub(crate) trait Packed: Sized {
    /// Returns a copy with the added fields packed into the frozen ones, or `None` if nothing needs packing.
    #[inline]
    fn packed(&self) -> Option<Self> {
        None
    }
    /// The inverse of `packed`. The error names the record.
    #[inline]
    fn unpack(&mut self) -> Result<(), CodecError> {
        Ok(())
    }
}

struct FrozenPart<T>(T);

impl<T: Frozen> Serialize for FrozenPart<&T> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.0.serialize_frozen(to)
    }
}

impl<'de, T: Frozen> Deserialize<'de> for FrozenPart<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        T::deserialize_frozen(from).map(Self)
    }
}

#[inline(never)]
pub(crate) fn serialize<T: Frozen + Added + Packed, S: Serializer>(
    record: &T,
    to: S,
) -> Result<S::Ok, S::Error> {
    if layout::is_tagged() {
        return (FrozenPart(record), items(record).map_err(ser::Error::custom)?).serialize(to);
    }
    match record.packed() {
        None if !record.has_tags() => record.serialize_frozen(to),
        packed => {
            check_positional(record).map_err(ser::Error::custom)?;
            packed.as_ref().unwrap_or(record).serialize_frozen(to)
        }
    }
}

#[inline(never)]
pub(crate) fn deserialize<'de, T: Frozen + Added + Packed, D: Deserializer<'de>>(
    from: D,
) -> Result<T, D::Error> {
    if layout::is_tagged() {
        let (FrozenPart(mut record), items) = <(FrozenPart<T>, Items)>::deserialize(from)?;
        take_items(&mut record, items).map_err(refused)?;
        return Ok(record);
    }
    let mut record = T::deserialize_frozen(from)?;
    record.unpack().map_err(refused)?;
    Ok(record)
}

/// Converts to a serde error without the prefix "cannot decode", which the codec adds again.
fn refused<E: de::Error>(error: CodecError) -> E {
    if let CodecError::Decode(why) = error { E::custom(why) } else { E::custom(error) }
}

fn items(record: &dyn Added) -> Result<Items, CodecError> {
    let mut tags = Tags::default();
    let unknown = record.write_tags(&mut tags)?;
    Ok(tags.finish(record.record(), unknown))
}

/// Fails if positional encoding would lose a field of `record`. The codec then encodes the message again in the tagged layout.
fn check_positional(record: &dyn Added) -> Result<(), CodecError> {
    if layout::current() == Layout::Lossy {
        return Ok(());
    }
    let needs = record.needs();
    if needs.format < TAGGED {
        return Ok(());
    }
    layout::note(needs);
    Err(CodecError::Encode(format!("{} has a field of format {}", record.record(), needs.format)))
}

fn take_items(record: &mut dyn Added, mut items: Items) -> Result<(), CodecError> {
    let kind = record.record();
    if !items.is_sorted_by(|a, b| tag_of(a.0) < tag_of(b.0)) {
        layout::fail(format!("the tags of {kind} do not ascend"));
    }
    items.retain(|(key, value)| {
        let tag = tag_of(*key);
        match record.read_tag(tag, value) {
            Some(Ok(())) => {}
            Some(Err(error)) => layout::fail(format!("field {tag} of {kind} is damaged: {error}")),
            None if is_critical(*key) => {
                layout::fail(format!("field {tag} of {kind} is critical, and unknown to this version"));
            }
            None => return true,
        }
        false
    });
    record.set_unknown(Unknown::of(items));
    match record.name().and_then(|name| Some((name, layout::take_fault()?))) {
        Some((name, why)) => Err(CodecError::Decode(format!("{kind} {name:?}: {why}"))),
        None => Ok(()),
    }
}
