//! The routes of a gateway whose agent cannot send it plans: one older than 0.2.0, as during an upgrade, or one that does not have the
//! gateway's registration in its catalog or refuses its token.
//!
//! It routes what those releases did, and is frozen. New features belong in the planner, `mesh::gateway::mesh`.

pub(crate) mod catalog;
pub(crate) mod table;
