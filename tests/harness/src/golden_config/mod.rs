//! Replays recorded configurations of a real Consul.
//!
//! What only needs `validate` is judged in the process of a white-box test; what needs a running agent starts the real program.
//! `golden/config/README.md` says what a case holds.

mod agent;
mod case;
mod compare;
mod judge;
mod place;

pub use agent::run;
pub use case::{Case, Gap, cases, gaps};
pub use judge::{AGENTS, VERDICTS, judge, wanted};
pub use place::Place;
