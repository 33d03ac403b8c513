//! Encodes TLS transport sockets and SDS secrets for Envoy.

use super::json::{ads, list, some, typed};
use proxy_plan::{
    AltName, Certificate, ClientAuth, ClientTls, KeyPair, Secret, SecretValue, ServerTls, Source, TlsParams,
    TlsVersion, Trust,
};
use serde_json::{Value as Json, json};

pub(crate) fn secret(plan: &Secret) -> Json {
    match &plan.value {
        SecretValue::Certificate(pair) => json!({ "name": plan.name, "tls_certificate": key_pair(pair) }),
        SecretValue::Roots(pem) => {
            json!({ "name": plan.name, "validation_context": { "trusted_ca": { "inline_string": pem } } })
        }
    }
}

pub(super) fn source(source: &Source) -> Json {
    match source {
        Source::Inline(text) => json!({ "inline_string": text }),
        Source::Base64(text) => json!({ "inline_bytes": text }),
        Source::File(path) => json!({ "filename": path }),
        Source::Environment(name) => json!({ "environment_variable": name }),
    }
}

fn key_pair(pair: &KeyPair) -> Json {
    json!({ "certificate_chain": source(&pair.chain), "private_key": source(&pair.key) })
}

fn reference(secret: &str) -> Json {
    json!({ "name": secret, "sds_config": ads(None) })
}

/// A validation context that requires a chain to the SDS secret `roots`, and a URI SAN accepted by one of `matchers`.
fn validation(roots: &str, matchers: impl Iterator<Item = Json>) -> Json {
    let names: Json = matchers.map(|matcher| json!({ "san_type": "URI", "matcher": matcher })).collect();
    json!({
        "default_validation_context": { "match_typed_subject_alt_names": names },
        "validation_context_sds_secret_config": reference(roots),
    })
}

fn params(plan: &TlsParams) -> Json {
    let version = |version| match version {
        TlsVersion::Auto => "TLS_AUTO",
        TlsVersion::V1_0 => "TLSv1_0",
        TlsVersion::V1_1 => "TLSv1_1",
        TlsVersion::V1_2 => "TLSv1_2",
        TlsVersion::V1_3 => "TLSv1_3",
    };
    some(json!({
        "tls_minimum_protocol_version": plan.min_version.map(version),
        "tls_maximum_protocol_version": plan.max_version.map(version),
        "cipher_suites": list(&plan.cipher_suites),
        "ecdh_curves": list(&plan.curves),
    }))
}

/// Builds a `CommonTlsContext` without a validation context.
fn common(plan: Option<&TlsParams>, alpn: &[types::Str], certificates: &[Certificate]) -> Json {
    let (mut secrets, mut pairs) = (Vec::new(), Vec::new());
    for certificate in certificates {
        match certificate {
            Certificate::Secret(name) => secrets.push(reference(name)),
            Certificate::Pair(pair) => pairs.push(key_pair(pair)),
            Certificate::Sds(cluster, name) => {
                let service = json!({ "envoy_grpc": { "cluster_name": cluster }, "timeout": "5s" });
                let api =
                    json!({ "api_type": "GRPC", "transport_api_version": "V3", "grpc_services": [service] });
                let config = json!({ "resource_api_version": "V3", "api_config_source": api });
                secrets.push(json!({ "name": name, "sds_config": config }));
            }
        }
    }
    some(json!({
        "tls_params": plan.map(params),
        "tls_certificate_sds_secret_configs": list(&secrets),
        "tls_certificates": list(&pairs),
        "alpn_protocols": list(alpn),
    }))
}

pub(super) fn socket(message: &str, context: Json) -> Json {
    let message = format!("envoy.extensions.transport_sockets.tls.v3.{message}");
    json!({ "name": "tls", "typed_config": typed(&message, context) })
}

/// The transport socket of a filter chain.
pub(crate) fn server(plan: &ServerTls) -> Json {
    let mut common = common(Some(&plan.params), &plan.alpn, &plan.certificates);
    let required = match &plan.clients {
        ClientAuth::Anonymous => false,
        ClientAuth::Mesh(roots) => {
            common["validation_context_sds_secret_config"] = reference(roots);
            true
        }
        ClientAuth::Peer(roots, uri) => {
            let matcher = json!({ "safe_regex": { "regex": uri.as_str() } });
            common["combined_validation_context"] = validation(roots, std::iter::once(matcher));
            true
        }
        ClientAuth::Ca { roots, optional, accept_untrusted } => {
            common["validation_context"] = some(json!({
                "trusted_ca": { "inline_string": roots },
                "trust_chain_verification": accept_untrusted.then_some("ACCEPT_UNTRUSTED"),
            }));
            !optional
        }
    };
    socket(
        "DownstreamTlsContext",
        json!({ "common_tls_context": common, "require_client_certificate": required }),
    )
}

/// The transport socket of a cluster.
pub(crate) fn client(plan: &ClientTls) -> Json {
    let mut common = common(plan.params.as_ref(), &plan.alpn, plan.certificate.as_slice());
    match &plan.trust {
        Trust::Mesh(roots, ids) => {
            common["combined_validation_context"] =
                validation(roots, ids.iter().map(|id| json!({ "exact": id })));
        }
        Trust::External(roots, names) => {
            let names: Vec<Json> = names.iter().map(alt_name).collect();
            common["validation_context"] =
                some(json!({ "trusted_ca": source(roots), "match_typed_subject_alt_names": list(&names) }));
        }
    }
    socket("UpstreamTlsContext", json!({ "common_tls_context": common, "sni": plan.sni }))
}

fn alt_name(name: &AltName) -> Json {
    let (kind, name) = match name {
        AltName::Uri(name) => ("URI", name),
        AltName::Dns(name) => ("DNS", name),
        AltName::Email(name) => ("EMAIL", name),
        AltName::Ip(name) => ("IP_ADDRESS", name),
    };
    json!({ "san_type": kind, "matcher": { "exact": name } })
}
