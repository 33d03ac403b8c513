//! The gateway on real sockets. `many.rs` measures the memory of its process, so it is a program of its own.

mod admin;
mod common;
mod tunnels;
