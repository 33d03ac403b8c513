//! The server behind `ports.grpc` and `ports.grpc_tls`: tonic services on `http2-server`. [`Client`] calls other clusters.
//!
//! This crate owns listeners, TLS handshakes, routing and response streams. It does not authorize: each service checks its
//! caller's token. tonic's own transport is not used because it spawns tasks that have no owner.
//!
//! To add a service:
//!
//! 1. Write `proto/NAME.proto` in the crate that implements it, run `cargo xtask proto`, and import the result with [`include_proto!`].
//! 2. Implement the generated trait. A method with a response stream returns [`streaming()`].
//! 3. Add it to the agent's [`Router`]: `.with(NameServer::new(service).max_decoding_message_size(MESSAGE_MAX))`.

// This alias lets the path `grpc::Codec` in generated code resolve inside this crate too.
extern crate self as grpc;

mod client;
mod clients;
mod codec;
mod connection;
mod health;
mod listener;
mod receiver;
mod router;
mod streaming;
#[cfg(test)]
mod tests;

pub use client::Client;
pub use codec::{Codec, MESSAGE_MAX};
pub use health::health;
pub use http2_server::{Incoming, Keepalive};
pub use listener::{GrpcListener, serve};
pub use receiver::{ReceiveError, Receiver};
pub use router::Router;
pub use streaming::{ResponseStream, SendError, Sender, attach, channel, respond, streaming};

/// Declares a module `proto` with the code that `cargo xtask proto` generated for a protobuf package.
#[macro_export]
macro_rules! include_proto {
    ($package:literal) => {
        #[allow(unused_qualifications, clippy::all, clippy::use_self, reason = "generated code")]
        #[allow(clippy::allow_attributes_without_reason, reason = "generated code")]
        pub(crate) mod proto {
            include!(concat!(env!("CARGO_MANIFEST_DIR"), "/proto/generated/", $package, ".rs"));
        }
    };
}
