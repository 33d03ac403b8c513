//! `migrate check` and `migrate copy`.
