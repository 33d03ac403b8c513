//! Replays recorded configurations of a real Consul.
//!
//! Checks of `validate` run in-process in a white-box test. Checks that need a running agent start the real binary.
//! `golden/config/README.md` describes the case format.

mod agent;
mod case;
mod compare;
mod judge;
mod place;

pub use agent::run;
pub use case::{Case, Gap, cases, gaps};
pub use judge::{AGENTS, VERDICTS, judge, wanted};
pub use place::CaseDir;
