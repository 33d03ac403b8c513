//! The fields and types of config entries as data, from which their reference pages and JSON schemas are generated.

use super::{Origin, Value};

/// The type of a value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Shape {
    /// A string.
    Text,
    /// A boolean.
    Bool,
    /// A signed 64-bit integer.
    Int,
    /// An unsigned 32-bit integer.
    Uint,
    /// A number with decimals.
    Number,
    /// A duration that responses show as nanoseconds.
    Nanos,
    /// A duration that responses show as text.
    Span,
    /// An object with any content, or `null`.
    Free,
    /// A value or `null`.
    Optional(Box<Self>),
    /// A list. API responses encode an empty list as `null`.
    List(Box<Self>),
    /// An object with arbitrary keys. API responses encode an empty one as `null`.
    Map(Box<Self>),
    /// An object with fixed keys, and the name of its Rust type.
    Record(&'static str, Vec<Field>),
}

/// A field of a record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Field {
    /// The record that declares the field. For a flattened field, this is the inner record.
    pub record: &'static str,
    /// The field's key in responses.
    pub name: &'static str,
    /// Other keys that requests may use. Letter case never matters.
    pub aliases: &'static [&'static str],
    /// The field's type.
    pub shape: Shape,
    /// Whether Consul or Praetor defines the field.
    pub origin: Origin,
}

impl Shape {
    /// Returns the shape of the field that the accessor `_field` selects. The declaring macros cannot name the field's type, so it is
    /// inferred.
    pub(super) fn of<R, T: Value>(_field: fn(&R) -> &T) -> Self {
        T::shape()
    }

    /// The fields of a record; none for other values.
    pub fn into_fields(self) -> Vec<Field> {
        if let Self::Record(_, fields) = self { fields } else { Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::EntryKind;

    fn field(of: Shape, name: &str) -> Field {
        of.into_fields().into_iter().find(|field| field.name == name).unwrap()
    }

    #[test]
    fn a_flattened_record_contributes_its_fields_with_their_origin() {
        let Shape::List(rule) = field(EntryKind::HttpRoute.shape(), "Rules").shape else { panic!() };
        let filters = field(*rule, "Filters").shape;
        let timeout = field(filters.clone(), "PerTryTimeout");
        let (record, name, aliases) = ("RetryOptions", "PerTryTimeout", &["per_try_timeout"][..]);
        assert_eq!(timeout, Field { record, name, aliases, shape: Shape::Span, origin: Origin::Praetor });
        assert_eq!(field(filters, "URLRewrite").origin, Origin::Consul);
    }
}
