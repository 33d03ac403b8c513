//! Connections and HTTP requests to endpoints outside the cluster: health check targets, identity providers, watch handlers
//! and metrics backends.
//!
//! Start with [`Client`] and [`Request`]. Each request uses a new connection, honours the proxy and CA variables of the
//! [`Environment`], and has a timeout and a size limit. Error messages are for operators, worded like Go's, with credentials
//! redacted. [`dial`] and [`wire`] are the lower layers, for protocols other than plain HTTP.

mod address;
mod allow_list;
mod client;
pub mod dial;
mod environment;
mod hop;
mod proxy;
mod request;
mod tail;
mod tls;
mod trace;
pub mod wire;

pub use address::redact_url;
pub use allow_list::AllowList;
pub use client::{Client, FetchError, Response, ResponseTail};
pub use environment::{Environment, NoCertificate};
pub use request::{Request, TlsOptions, USER_AGENT};
pub use tail::Tail;
pub use trace::DialTrace;
