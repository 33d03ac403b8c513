//! Cargo applies the features of `[build-dependencies]` only to a crate with a build script.

fn main() {}
