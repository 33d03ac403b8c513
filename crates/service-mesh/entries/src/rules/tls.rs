//! TLS versions and cipher suites.

use crate::refusal::{Checked, ensure};
use types::Str;

/// TLS versions, oldest first. `TLS_AUTO` lets the proxy choose.
const VERSIONS: [&str; 5] = ["TLS_AUTO", "TLSv1_0", "TLSv1_1", "TLSv1_2", "TLSv1_3"];

/// The cipher suites for TLS 1.2 and earlier that Envoy supports.
const SUITES: [&str; 14] = [
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
];

/// Validates a TLS version range and its cipher suites.
pub(super) fn check(min: &str, max: &str, suites: &[Str]) -> Checked {
    for version in [min, max] {
        ensure(version.is_empty() || VERSIONS.contains(&version), || {
            format!(
                "no matching TLS version found for {version}, please specify one of [{}]",
                VERSIONS.join(", ")
            )
        })?;
    }
    // `TLS_AUTO` is not ordered relative to other versions.
    let age = |version: &str| VERSIONS.iter().position(|v| *v == version).filter(|n| *n > 0);
    if let (Some(from), Some(to)) = (age(min), age(max)) {
        ensure(from <= to, || {
            format!("configuring max version {max} less than the configured min version {min} is invalid")
        })?;
    }
    ensure(suites.is_empty() || min != "TLSv1_3", || {
        "configuring CipherSuites is only applicable to connections negotiated with TLS 1.2 or earlier, \
         TLSMinVersion is set to TLSv1_3"
    })?;
    suites.iter().try_for_each(|s| {
        ensure(SUITES.contains(&s.as_str()), || {
            format!(
                "no matching TLS Cipher Suite found for {s}, please specify one of [{}]",
                SUITES.join(", ")
            )
        })
    })
}

/// Validates the groups for the key exchange.
pub(super) fn check_curves(curves: &[Str]) -> Checked {
    const CURVES: [&str; 5] = ["X25519MLKEM768", "X25519", "P-256", "P-384", "P-521"];
    curves.iter().enumerate().try_for_each(|(i, curve)| {
        ensure(CURVES.contains(&curve.as_str()), || {
            format!("no matching ECDH curve found for {curve}, please specify one of [{}]", CURVES.join(", "))
        })?;
        ensure(!curves[..i].contains(curve), || format!("ECDH curve {curve} is listed more than once"))
    })
}
