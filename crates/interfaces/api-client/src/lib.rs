//! A client of the agent's HTTP API, over TCP, TLS or a Unix socket.
//!
//! [`Client`] is for programs that run on: many requests at a time over connections that are kept. [`blocking::Client`] is for a
//! command that asks once. Both take their [`Settings`] from the flags and the environment variables that Consul's tools have,
//! follow redirects without showing a token to strangers, and fail with a [`ClientError`] that says what to do.
//!
//! Refuses to know what is asked and what answers mean.

mod address;
pub mod blocking;
mod client;
mod connect;
mod error;
mod file_body;
mod path;
pub mod program;
mod redirect;
mod rejection;
mod request;
mod settings;
mod setup_error;
pub mod text;
mod tls;
mod token;

pub use address::AddressError;
pub use client::{Answer, Client};
pub use error::{ClientError, StreamError};
pub use path::Path;
pub use rejection::Rejection;
pub use settings::{Settings, parse_bool};
pub use setup_error::{PemError, SetupError};
pub use token::TokenFileError;
