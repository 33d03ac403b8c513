//! An empty build script. Without one, Cargo would ignore the features listed under `[build-dependencies]`.

fn main() {}
