//! The `auto_config` stanza, and the settings that a client receives through it.

use super::{Env, Reader, addresses::Expander, reader::invalid_duration};
use crate::{
    merge::{Settings, Value},
    settings::AutoConfigSettings,
};
use serde_json::json;
use types::SecretToken;

const STATIC: &str = "auto_config.authorization.static";

pub(super) fn settings(r: &Reader<'_>, env: &Env<'_>, x: &Expander<'_>) -> AutoConfigSettings {
    let written = r.text("auto_config.intro_token");
    let from_env = env.intro_token.as_deref().filter(|token| !token.is_empty());
    if from_env.is_some() && !written.is_empty() {
        r.warn("Both auto_config.intro_token and the CONSUL_INTRO_TOKEN environment variable are set. Using the value from the environment variable");
    }
    let settings = AutoConfigSettings {
        enabled: r.bool("auto_config.enabled", false),
        intro_token: SecretToken::new(from_env.unwrap_or(written)),
        intro_token_file: r.str("auto_config.intro_token_file"),
        server_addresses: x.targets("auto_config.server_addresses"),
        dns_sans: r.texts("auto_config.dns_sans"),
        ip_sans: r.ips("auto_config.ip_sans", "auto_config.ip_sans"),
        authorization_enabled: r.bool("auto_config.authorization.enabled", false),
        jwt: jwt(r),
        claim_assertions: r.texts(&format!("{STATIC}.claim_assertions")),
        allow_reuse: r.bool(&format!("{STATIC}.allow_reuse"), false),
    };
    if settings.authorization_enabled {
        if !settings.allow_reuse && r.is_set(&format!("{STATIC}.allow_reuse")) {
            r.warn(format!(
                "{STATIC}.allow_reuse = false has no effect: an intro token works until it expires"
            ));
        }
        if !settings.claim_assertions.iter().any(|text| text.replace(' ', "").contains("${node}")) {
            r.warn(format!(
                "{STATIC}.claim_assertions do not check ${{node}}: any intro token can obtain the credentials of any node"
            ));
        }
    }
    settings
}

/// Builds the JWT settings. The server validates them at startup, as it does an auth method's configuration.
fn jwt(r: &Reader<'_>) -> serde_json::Value {
    let text = |key: &str| r.text(&format!("{STATIC}.{key}"));
    let list = |key: &str| r.texts(&format!("{STATIC}.{key}"));
    let map = |key: &str| r.text_map(&format!("{STATIC}.{key}"));
    let leeway = |key: &str| {
        let path = format!("{STATIC}.{key}");
        let given = r.text_or(&path, "0");
        match api::duration::parse_ns(given) {
            Ok(ns) => json!(ns),
            Err(e) => {
                r.warn(invalid_duration(&path, given, &e));
                if given.is_empty() { json!(0) } else { json!(given) }
            }
        }
    };
    json!({
        "BoundAudiences": list("bound_audiences"),
        "BoundIssuer": text("bound_issuer"),
        "ClaimMappings": map("claim_mappings"),
        "ClockSkewLeeway": leeway("clock_skew_leeway"),
        "ExpirationLeeway": leeway("expiration_leeway"),
        "JWKSCACert": text("jwks_ca_cert"),
        "JWKSURL": text("jwks_url"),
        "JWTSupportedAlgs": list("jwt_supported_algs"),
        "JWTValidationPubKeys": list("jwt_validation_pub_keys"),
        "ListClaimMappings": map("list_claim_mappings"),
        "NotBeforeLeeway": leeway("not_before_leeway"),
        "OIDCDiscoveryCACert": text("oidc_discovery_ca_cert"),
        "OIDCDiscoveryURL": text("oidc_discovery_url"),
    })
}

/// Merges in the `auto_config` settings that are not set locally. Lists are concatenated.
pub(super) fn fill_in(merged: &mut Settings, received: &[(&str, Value)]) {
    let is_local_tls = |key: &str| {
        ["defaults", "internal_rpc"].iter().any(|part| merged.get(&format!("tls.{part}.{key}")).is_some())
    };
    // The TLS version and cipher suites depend on each other, so take both from local settings or both from `auto_config`.
    let own_protocol = is_local_tls("tls_min_version") || is_local_tls("tls_cipher_suites");
    let overridden = |path: &str| match path.strip_prefix("tls.internal_rpc.") {
        Some("tls_min_version" | "tls_cipher_suites") => own_protocol,
        Some(key) => is_local_tls(key),
        None => false,
    };
    let wanted: Vec<_> = received.iter().filter(|(path, _)| !overridden(path)).cloned().collect();
    for (path, value) in wanted {
        let value = match (merged.take(path), value) {
            (Some(Value::List(own)), Value::List(more)) => Value::List([own, more].concat()),
            (own, value) => own.unwrap_or(value),
        };
        merged.set(path, value);
    }
}
