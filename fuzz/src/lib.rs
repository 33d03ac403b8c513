//! Fuzz targets for the code that reads external input. `fuzz/run.py` drives them with libFuzzer, and a test replays their corpus.
//!
//! No target uses the network: servers run on in-memory streams, and the proxy on Unix sockets in a temporary directory.

#[cfg(test)]
mod corpus;
mod fixture;
mod input;
mod targets;

pub use targets::{Target, target};
