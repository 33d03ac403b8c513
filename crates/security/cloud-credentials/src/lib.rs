//! Credentials for cloud APIs, shared by auth methods, cloud auto-join and backups.
//!
//! [`aws`] has the AWS credential chain and request signing. Requests go through [`Fetch`], which tests replace. Only [`HttpFetch`] and
//! [`aws::Machine::of_process`] do I/O.
//! Google's credentials are in the separate crate `google-credentials`, because its dependencies are slow to compile.

pub mod aws;
pub mod causes;
mod fetch;
mod http;

pub use fetch::{Fetch, FetchError, FetchResponse, Request, quoted};
pub use http::HttpFetch;
