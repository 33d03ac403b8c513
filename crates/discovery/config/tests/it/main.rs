//! The example files, the generated reference and the messages for typical mistakes.

mod examples;
mod manual;
mod mistakes;
