//! Stored and wire encodings match those of released versions. The many examples are generated in this crate, which compiles without
//! optimisation.

mod mixed;
mod rpc;
mod types;
