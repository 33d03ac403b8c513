//! Credentials for cloud APIs, shared by auth methods, cloud auto-join and backups.
//!
//! [`aws`] has the AWS credential chain and request signing. Requests go through [`Fetch`], which tests replace; only [`HttpFetch`]
//! and [`aws::Machine::of_process`] do I/O. Google's credentials are in the crate `google-credentials`, so that the HTTP API does not
//! wait for Google's libraries to compile.

pub mod aws;
pub mod causes;
mod fetch;
mod http;

pub use fetch::{Fetch, FetchError, FetchResponse, Request, quoted};
pub use http::HttpFetch;
