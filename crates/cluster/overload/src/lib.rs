//! Shares an agent's processors and memory among its callers, and counts what each one uses.
//!
//! An interface runs each request in [`Governor::serve`]. The code below it calls the functions of [`current`] before it does costly
//! work, and they wait for a turn or refuse the request. Outside a request they do nothing, so an agent's own work is never held up.
//! The crate's README describes the design.

mod costs;
pub mod current;
mod governor;
mod lanes;
mod lines;
mod memory;
mod request;
mod reserve;
mod stall;
mod stopwatch;
#[cfg(test)]
mod tests;
mod ticket;
pub mod top;
mod writes;

pub use governor::{Governor, Levels, Resources};
pub use lines::{Lines, Places};
pub use memory::LARGE_BYTES;
pub use request::{Name, Origin, Request, Source};
pub use stall::{Output, Stall};
pub use ticket::beside_workers;
pub use writes::{Admitted, Write};
