//! `snapshot`: saves, restores and inspects backups.

pub(super) mod agent;
pub(super) mod inspect;
pub(super) mod transfer;
