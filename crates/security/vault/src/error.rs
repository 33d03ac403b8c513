//! Errors of Vault API calls.

/// Maximum length of an error message copied from a response.
const TEXT_CHARS_MAX: usize = 500;

/// A failed Vault API call. The message is written for operators.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    /// The connection to Vault could not be opened, or broke.
    #[error("Vault is unreachable: {0}")]
    Unreachable(String),
    /// Vault did not respond in time.
    #[error("Vault did not respond within {0} s")]
    Timeout(u64),
    /// Vault is sealed.
    #[error("Vault is sealed")]
    Sealed,
    /// Vault returned an error status that no other variant covers.
    #[error("Vault answered {request} with status {status}: {text}")]
    Status {
        /// The HTTP method and path of the failed request.
        request: String,
        /// HTTP status.
        status: u16,
        /// Vault's error messages.
        text: String,
    },
    /// The response does not have the documented format.
    #[error("unexpected response from Vault: {0}")]
    Malformed(String),
    /// A setting, a file or a request cannot be used; nothing was sent.
    #[error("{0}")]
    Unusable(String),
}

impl Error {
    /// Builds the error for a failed response, with `secrets` redacted.
    pub(crate) fn of_response(request: String, status: u16, body: &str, secrets: &[&str]) -> Self {
        let body: serde_json::Value = serde_json::from_str(body).unwrap_or_default();
        let errors = body["errors"].as_array().into_iter().flatten().filter_map(|error| error.as_str());
        let mut text = errors.collect::<Vec<_>>().join("; ");
        if status == 503 && text.contains("sealed") {
            return Self::Sealed;
        }
        for secret in secrets.iter().filter(|secret| !secret.is_empty()) {
            text = text.replace(secret, "<hidden>");
        }
        // Vault lists several errors under a heading, one on each line.
        let lines = text.lines().map(|line| line.trim_matches([' ', '\t', '*']));
        let lines: Vec<_> = lines.filter(|line| !line.is_empty() && !line.ends_with("occurred:")).collect();
        let text = if lines.is_empty() { "no error message".to_owned() } else { lines.join("; ") };
        Self::Status { request, status, text: text.chars().take(TEXT_CHARS_MAX).collect() }
    }

    pub(crate) fn has_status(&self, wanted: u16) -> bool {
        matches!(self, Self::Status { status, .. } if *status == wanted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_one_line_without_secrets() {
        let text = |status, body| Error::of_response("POST x".into(), status, body, &["", "s3"]).to_string();
        assert_eq!(
            text(403, r#"{"errors":["2 errors occurred:\n\t* permission denied\n\t* bad \"s3\"\n\n"]}"#),
            "Vault answered POST x with status 403: permission denied; bad \"<hidden>\""
        );
        assert_eq!(text(502, "<html>s3"), "Vault answered POST x with status 502: no error message");
        assert_eq!(text(503, r#"{"errors":["Vault is sealed"]}"#), "Vault is sealed");
    }
}
