//! An empty crate that unifies dependency features. Every crate has it as a dev-dependency, so `cargo test -p CRATE` resolves the same
//! features as `cargo test --workspace` and each dependency is built once. Release builds do not include it.
