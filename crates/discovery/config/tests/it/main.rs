//! The example files and the generated reference.

mod examples;
mod manual;
