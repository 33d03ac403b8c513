//! The snapshot agent.
