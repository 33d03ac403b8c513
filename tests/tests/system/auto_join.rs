//! Cloud auto-join against mock APIs.
