//! The result of a probe.

use types::record::status::{CRITICAL, PASSING, WARNING};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Outcome {
    pub(crate) status: &'static str,
    pub(crate) output: String,
}

impl Outcome {
    pub(super) fn passing(output: impl Into<String>) -> Self {
        Self { status: PASSING, output: output.into() }
    }
    pub(super) fn warning(output: impl Into<String>) -> Self {
        Self { status: WARNING, output: output.into() }
    }
    pub(super) fn critical(output: impl Into<String>) -> Self {
        Self { status: CRITICAL, output: output.into() }
    }
}
