//! A client of the agent's HTTP API, over TCP, TLS or a Unix socket.
//!
//! [`Client`] is for long-running programs: it sends concurrent requests over pooled connections. [`blocking::Client`] is for
//! one-shot commands. Both take their [`Settings`] from the same flags and environment variables as Consul's tools, follow redirects
//! without leaking the token to other hosts, and fail with a [`ClientError`] that suggests a remedy.
//!
//! This crate knows nothing about individual endpoints or their payloads.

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
pub use client::{ApiResponse, Client, Room};
pub use error::{ClientError, RelayError, StreamError};
pub use path::Path;
pub use rejection::Rejection;
pub use settings::{Settings, parse_bool};
pub use setup_error::{PemError, SetupError};
pub use token::TokenFileError;
