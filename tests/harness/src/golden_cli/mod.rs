//! Replays CLI sessions recorded with a real Consul against our binary.
//!
//! The cases of a group run in order, in one working directory, against one fresh server. `golden/cli/README.md` describes the case format.
//! Start reading at [`replay`].

mod case;
mod judge;
mod normal;
mod process;
mod server;
mod world;

pub use case::{Case, Gap, cases, gaps};
pub use world::replay;
