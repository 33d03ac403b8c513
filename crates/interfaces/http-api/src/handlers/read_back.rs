//! The response to a write whose object is read back, because applying it does not return the object.

use crate::error::HttpError;
use http::StatusCode;

/// The row that `rows` finds in `read`, or else the submitted one.
///
/// The write is applied, so it must not be reported as failed: a client would repeat it, or lose a new token's secret. But it may have
/// removed its own token's access, the leader may be gone, or another write may have deleted the object.
pub(super) fn or_submitted<A, T>(
    read: Result<A, HttpError>,
    rows: impl FnOnce(A) -> Option<Vec<T>>,
    submitted: impl Into<T>,
) -> T {
    // A denial is the expected result of a write that removes its own access.
    if let Err(error) = &read
        && error.status != StatusCode::FORBIDDEN
    {
        tracing::warn!(
            error = error.text,
            "failed to read back an applied write, responding with the submitted object"
        );
    }
    read.ok().and_then(rows).and_then(|rows| rows.into_iter().next()).unwrap_or_else(|| submitted.into())
}
