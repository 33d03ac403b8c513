//! The key that was probably meant.

use crate::schema::Field;

/// The known key nearest to `written`, if any is near enough.
pub(super) fn key(written: &str, fields: &[Field]) -> Option<&'static str> {
    syntax::nearest(written, fields.iter().map(|field| field.name))
}
