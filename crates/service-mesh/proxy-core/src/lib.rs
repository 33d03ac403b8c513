//! The decisions of the built-in proxy about connections and requests.
//!
//! A request passes [`admit`], which validates and normalizes it, and [`decide`], which chooses its route and applies the filters.
//! [`rewrite`] and [`headers`] then make the upstream request. Time and randomness are arguments; `proxy` owns the sockets.

pub mod admit;
pub mod authorize;
pub mod balance;
pub mod connection;
pub mod cors;
pub mod decide;
pub mod eject;
pub mod format;
pub mod head;
pub mod headers;
pub mod jwt;
pub mod names;
mod path;
mod rate_limit;
pub mod reply;
pub mod retry;
pub mod rewrite;
pub mod routing;
pub mod target;
pub mod trace;

#[cfg(test)]
mod testing;

use proxy_plan::Ppm;
use rand::{Rng, RngExt as _};

/// Returns true with the probability `share`.
pub fn happens(share: Ppm, rng: &mut dyn Rng) -> bool {
    share >= Ppm::ALL || rng.random_range(0..Ppm::ALL.0) < share.0
}
