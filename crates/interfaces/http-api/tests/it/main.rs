//! The HTTP server over mocks of its ports.

mod common;
mod network;
mod parking;
mod server;
