//! Stored and wire encodings must match those of released versions. These tests are in this crate because it compiles without optimisation,
//! and they generate many examples.

mod mixed;
mod rpc;
mod types;
