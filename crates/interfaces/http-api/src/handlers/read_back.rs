//! Builds write responses by reading the object back, because applying a write does not return it.

use crate::error::HttpError;
use http::StatusCode;

/// Returns the object as it was read back after a write, or `submitted` if that read failed. `rows` extracts the objects from `read`.
///
/// The read can fail because the write revoked its own token's access, the leader is gone, or the object was deleted again. The write is
/// already applied, so reporting an error would make the client repeat it or lose a new token's secret.
pub(super) fn or_submitted<A, T>(
    read: Result<A, HttpError>,
    rows: impl FnOnce(A) -> Option<Vec<T>>,
    submitted: impl Into<T>,
) -> T {
    // An ACL denial is expected here if the write revoked its own token's access.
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

#[cfg(test)]
mod tests {
    use super::*;

    fn log_of(error: HttpError) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt().with_writer(file.reopen().unwrap()).finish();
        let object: &str =
            tracing::subscriber::with_default(subscriber, || or_submitted(Err(error), Some, "secret"));
        assert_eq!(object, "secret");
        std::fs::read_to_string(file).unwrap()
    }

    #[test]
    fn a_failure_other_than_a_denial_is_logged_without_the_object() {
        assert_eq!(log_of(HttpError::forbidden("Permission denied")), "");
        let log = log_of(HttpError::internal("No cluster leader"));
        assert!(
            log.contains("WARN") && log.contains("No cluster leader") && !log.contains("secret"),
            "{log}"
        );
    }
}
