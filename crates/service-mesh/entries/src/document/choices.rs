//! Fields with a fixed set of valid values.

use super::Value;
use types::entry::EntryKind;

pub(crate) const PROTOCOLS: &[&str] = &["tcp", "http", "http2", "grpc"];

impl Value<'_> {
    /// Returns an error message if the field is an enumeration and this value is not one of its choices.
    pub(crate) fn invalid_choice(&self) -> Option<String> {
        let valid: &[&str] = match (self.field.record, self.field.name) {
            (
                "ServiceDefaults" | "UpstreamSettings" | "IngressListener" | "ApiGatewayListener",
                "Protocol",
            ) => PROTOCOLS,
            ("ExposePath", "Protocol") => &["http", "http2"],
            ("IntentionSource" | "IntentionPermission", "Action") => &["allow", "deny"],
            ("AccessLogs", "Type") => &["stdout", "stderr", "file"],
            ("LoadBalancer", "Policy") => &["round_robin", "random", "least_request", "ring_hash", "maglev"],
            ("HashPolicy", "Field") => &["header", "cookie", "query_parameter"],
            ("HttpNamedMatch", "Match") => &["present", "exact", "prefix", "suffix", "regex"],
            ("HttpPathMatch", "Match") => &["exact", "prefix", "regex"],
            ("RouteHttpMatch" | "IntentionHttp", "Methods") | ("HttpMatch", "Method") => {
                &crate::fields::HTTP_METHODS
            }
            (_, "MutualTLSMode") => &["strict", "permissive"],
            (_, "BalanceInboundConnections" | "BalanceOutboundConnections") => &["exact_balance"],
            _ => return None,
        };
        invalid_choice(self.text(), valid)
    }
}

/// Returns an error message unless `word` is empty or in `valid`, ignoring case.
pub(crate) fn invalid_choice(word: &str, valid: &[&str]) -> Option<String> {
    let is_valid = word.is_empty() || valid.iter().any(|one| one.eq_ignore_ascii_case(word));
    (!is_valid).then(|| format!("{:?} is not valid; {}", format!("{word:.64}"), hint(word, valid)))
}

/// Suggests valid kinds for an unknown one.
pub fn kind_hint(word: &str) -> String {
    let kinds = EntryKind::ALL.iter().filter(|kind| **kind != EntryKind::BoundApiGateway);
    hint(word, &Vec::from_iter(kinds.map(|kind| kind.as_str())))
}

fn hint(word: &str, valid: &[&str]) -> String {
    let list = valid.join(", ");
    match syntax::nearest(word, valid.iter().copied()) {
        Some(nearest) => format!("did you mean {nearest:?}? Valid values: {list}"),
        None => format!("use one of: {list}"),
    }
}
