//! Watch logic without I/O: which request to send, when to call the handler, and how long to back off.
//!
//! The caller sends what [`request`] returns, passes the response to [`Progress::answered`], and calls the handler if that reports a
//! change. The callers are the `watch` command and the agent's configured watches. `config::watch` defines the targets and
//! parameters.
//!
//! Start with [`Progress`].

mod json;
mod progress;
mod replica;
mod request;
mod result;

pub use json::{compact, indent};
pub use progress::{InvalidResponse, Position, Progress, Step};
pub use request::{Request, request};
