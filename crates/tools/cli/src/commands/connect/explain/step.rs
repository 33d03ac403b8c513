//! A step in the output of `connect explain`: the result of one check on the request's path.

/// How a finding affects the request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Severity {
    Ok,
    /// Informational; the request is not affected.
    Note,
    /// Something is wrong or unknown, but the request may still succeed.
    Warning,
    /// The request fails.
    Blocked,
}

/// A finding at one stage of the request path.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Step {
    pub(crate) about: &'static str,
    pub(crate) severity: Severity,
    pub(crate) text: String,
}

impl Step {
    pub(crate) fn good(about: &'static str, text: impl Into<String>) -> Self {
        Self { about, severity: Severity::Ok, text: text.into() }
    }
    pub(crate) fn note(about: &'static str, text: impl Into<String>) -> Self {
        Self { about, severity: Severity::Note, text: text.into() }
    }
    pub(crate) fn warning(about: &'static str, text: impl Into<String>) -> Self {
        Self { about, severity: Severity::Warning, text: text.into() }
    }
    pub(crate) fn bad(about: &'static str, text: impl Into<String>) -> Self {
        Self { about, severity: Severity::Blocked, text: text.into() }
    }
    /// A step that blocks the request unless it `passes`.
    pub(crate) fn verdict(passes: bool, about: &'static str, text: String) -> Self {
        if passes { Self::good(about, text) } else { Self::bad(about, text) }
    }

    pub(crate) fn stops(&self) -> bool {
        self.severity == Severity::Blocked
    }
}
