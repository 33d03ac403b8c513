//! Has no code. As a dev-dependency of every crate, its manifest makes `cargo test -p CRATE` resolve the same dependency features
//! as `cargo test --workspace`, so that each dependency is built once. Release builds do not include it.
