//! The migration rehearsal.
