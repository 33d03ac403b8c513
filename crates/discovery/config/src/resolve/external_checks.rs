//! The `external_checks` stanza.

use super::Reader;
use crate::settings::ExternalCheckSettings;
use types::SecretToken;

pub(super) fn read(r: &Reader<'_>) -> ExternalCheckSettings {
    let enabled = r.bool("external_checks.enabled", false);
    let (allowed_networks, invalid) = r.cidrs("external_checks.allowed_networks");
    for text in &invalid {
        r.error(format!(
            "external_checks.allowed_networks: {text:?} is not a network such as \"10.0.0.0/8\""
        ));
    }
    if enabled && allowed_networks.is_empty() && invalid.is_empty() {
        r.error("external_checks.allowed_networks must list the networks that checks may connect to");
    }
    if r.is_set("external_checks") && !r.is_set("external_checks.enabled") {
        r.warn("external_checks has no effect without external_checks.enabled = true");
    }
    let threshold = |key| {
        if r.int(key, 0) < 0 {
            r.error(format!("{key} must not be negative"));
        }
        r.u32(key, 0)
    };
    ExternalCheckSettings {
        enabled,
        allowed_networks,
        passing_threshold: threshold("external_checks.passing_threshold"),
        critical_threshold: threshold("external_checks.critical_threshold"),
        token: SecretToken::new(r.text("external_checks.token")),
    }
}
