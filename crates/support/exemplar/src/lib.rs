//! Examples of everything that is stored or sent, held against the bytes that released versions write. For tests only.
//!
//! [`Book`] is a text file in the repository with a line `Type::Variant <hex>` for each variant of a type. Its examples are made from
//! the type alone ([`make`]), so a field or variant that moves, comes or goes changes a line, and the test says what to do instead.
//! Lines `struct Name: fields` tell fields of one type apart that change places.

mod book;
mod maker;

pub use book::Book;
pub use maker::{Choice, Dice, Made, Step, make, throw, variants};
