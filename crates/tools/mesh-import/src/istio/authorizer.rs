//! Converts an external authorizer in Istio's mesh configuration to the `builtin/ext-authz` extension.

use crate::{cluster::Cluster, names::Name};
use serde_json::{Value as Json, json};
use types::{names::Opaque, record::EnvoyExtension};

/// Istio's default timeout for external authorization.
const TIMEOUT: &str = "600s";

#[derive(Clone)]
pub(super) struct Provider {
    pub service: Name,
    pub is_grpc: bool,
    pub extension: EnvoyExtension,
}

impl Provider {
    /// Returns `None` if the provider is not an authorizer, is outside the cluster, or has an unknown or malformed setting.
    pub fn read(provider: &Json) -> Option<(String, Self)> {
        let is_grpc = provider["envoyExtAuthzGrpc"].is_object();
        let settings = &provider[if is_grpc { "envoyExtAuthzGrpc" } else { "envoyExtAuthzHttp" }];
        let host = settings["service"].as_str()?.rsplit('/').next().filter(|host| host.contains('.'))?;
        let service = Cluster::host(host, "", |_| false)?;
        if !settings.as_object()?.iter().all(|(key, value)| is_convertible(key, value)) {
            return None;
        }
        let target = json!({
            "Service": { "Name": service.name, "Namespace": service.namespace },
            "Timeout": settings["timeout"].as_str().unwrap_or(TIMEOUT),
        });
        let mut config = match is_grpc {
            true => json!({ "GrpcService": { "Target": target } }),
            false => json!({ "HttpService": http_service(settings, &target) }),
        };
        if let Some(status) = settings.get("statusOnError") {
            config["StatusOnError"] = text(status).parse::<u16>().ok()?.into();
        }
        if let Some(body) = settings.get("includeRequestBodyInCheck") {
            config["WithRequestBody"] = json!({
                "MaxRequestBytes": body["maxRequestBytes"].as_u64()?,
                "AllowPartialMessage": body["allowPartialMessage"] == true,
                "PackAsBytes": body["packAsBytes"] == true,
            });
        }
        // Insert the filter first, so that other policies see the authorizer's headers, as in Istio.
        let arguments = json!({ "InsertOptions": { "Location": "First" }, "Config": config });
        let extension = EnvoyExtension {
            name: "builtin/ext-authz".into(),
            required: settings["failOpen"] != true,
            arguments: Some(Opaque::from_json(&arguments)),
            ..EnvoyExtension::default()
        };
        Some((provider["name"].as_str()?.to_owned(), Self { service, is_grpc, extension }))
    }

    /// The extension for the `service-defaults` of an API gateway.
    pub fn for_gateway(&self) -> EnvoyExtension {
        let mut arguments = self.extension.arguments.as_ref().map(Opaque::to_json).unwrap_or_default();
        arguments["ProxyType"] = "api-gateway".into();
        // Declare the extension as outbound, because agents of release 0.2.0 skip an inbound extension on a gateway.
        arguments["ListenerType"] = "outbound".into();
        EnvoyExtension { arguments: Some(Opaque::from_json(&arguments)), ..self.extension.clone() }
    }
}

fn is_convertible(key: &str, value: &Json) -> bool {
    match key {
        "service" | "port" | "statusOnError" => true,
        "timeout" | "pathPrefix" => value.is_string(),
        "failOpen" => value.is_boolean(),
        "includeRequestBodyInCheck" | "includeAdditionalHeadersInCheck" => value.is_object(),
        "includeHeadersInCheck"
        | "includeRequestHeadersInCheck"
        | "headersToUpstreamOnAllow"
        | "headersToDownstreamOnAllow"
        | "headersToDownstreamOnDeny" => value.is_array() || value.is_null(),
        _ => false,
    }
}

fn text(value: &Json) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn http_service(settings: &Json, target: &Json) -> Json {
    let matcher = |name: &Json| {
        let name = text(name).to_ascii_lowercase();
        match (name.strip_prefix('*'), name.strip_suffix('*')) {
            (Some(""), _) => json!({ "SafeRegex": ".+" }),
            (Some(suffix), _) => json!({ "Suffix": suffix }),
            (_, Some(prefix)) => json!({ "Prefix": prefix }),
            _ => json!({ "Exact": name }),
        }
    };
    let names = |keys: &[&str]| -> Json {
        keys.iter().filter_map(|key| settings[key].as_array()).flatten().map(matcher).collect()
    };
    let added = settings["includeAdditionalHeadersInCheck"].as_object().into_iter().flatten();
    json!({
        "Target": target,
        "PathPrefix": settings["pathPrefix"].as_str().unwrap_or_default(),
        "AuthorizationRequest": {
            "AllowedHeaders": names(&["includeRequestHeadersInCheck", "includeHeadersInCheck"]),
            "HeadersToAdd": added.map(|(key, value)| json!({ "Key": key, "Value": text(value) })).collect::<Json>(),
        },
        "AuthorizationResponse": {
            "AllowedUpstreamHeaders": names(&["headersToUpstreamOnAllow"]),
            "AllowedClientHeaders": names(&["headersToDownstreamOnDeny"]),
            "AllowedClientHeadersOnSuccess": names(&["headersToDownstreamOnAllow"]),
        },
    })
}
