//! Golden tests for stored and wire types, which compare generated examples with the bytes that released versions write.
//!
//! A [`Book`] is a text file in the repository with a line `Type::Variant <hex>` for each variant of a type. Examples are generated
//! from the type alone ([`make`]), so moving, adding or removing a field or variant changes a line and fails the test with
//! instructions. Lines of the form `struct Name: fields` detect swapped fields of the same type.

mod book;
mod maker;

pub use book::Book;
pub use maker::{Choice, Dice, Made, Refused, Step, make, throw, variants};
