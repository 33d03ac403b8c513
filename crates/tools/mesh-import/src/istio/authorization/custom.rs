//! A CUSTOM policy as `builtin/ext-authz`.

use super::rule::Policy;
use crate::{
    budget::size,
    cluster::Cluster,
    istio::{Converter, extension::whole_services, scope::Target},
    names::Name,
};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use types::{
    entry::{EntryBody, EntryKind},
    names::Opaque,
    record::EnvoyExtension,
};

/// Istio's default.
const TIMEOUT: &str = "600s";
const CONVERTED_KEYS: [&str; 13] = [
    "service",
    "port",
    "timeout",
    "failOpen",
    "statusOnError",
    "pathPrefix",
    "includeRequestBodyInCheck",
    "includeHeadersInCheck",
    "includeRequestHeadersInCheck",
    "includeAdditionalHeadersInCheck",
    "headersToUpstreamOnAllow",
    "headersToDownstreamOnAllow",
    "headersToDownstreamOnDeny",
];

/// An external authorizer of the mesh configuration.
#[derive(Clone)]
pub(in crate::istio) struct Provider {
    service: Name,
    is_grpc: bool,
    extension: EnvoyExtension,
}

impl Provider {
    /// `None` for another kind of provider, one outside the cluster, or one with an unknown setting.
    pub fn read(provider: &Json) -> Option<(String, Self)> {
        let is_grpc = provider["envoyExtAuthzGrpc"].is_object();
        let settings = &provider[if is_grpc { "envoyExtAuthzGrpc" } else { "envoyExtAuthzHttp" }];
        let host = settings["service"].as_str()?.rsplit('/').next().filter(|host| host.contains('.'))?;
        let service = Cluster::host(host, "", |_| false)?;
        if !settings.as_object()?.keys().all(|key| CONVERTED_KEYS.contains(&key.as_str())) {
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
        // As in Istio, the other policies see the authorizer's headers.
        let arguments = json!({ "InsertOptions": { "Location": "First" }, "Config": config });
        let extension = EnvoyExtension {
            name: "builtin/ext-authz".into(),
            required: settings["failOpen"] != true,
            arguments: Some(Opaque::from_json(&arguments)),
            ..EnvoyExtension::default()
        };
        Some((provider["name"].as_str()?.to_owned(), Self { service, is_grpc, extension }))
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

impl<'a> Converter<'_, 'a> {
    /// Returns whether the policy became an extension. Otherwise it is to deny what it would have checked.
    pub(super) fn convert_custom(
        &mut self,
        policy: &Policy<'a>,
        scope: &[(Target, bool)],
        plaintext: &BTreeSet<Name>,
    ) -> bool {
        let (object, spec) = (policy.object, policy.object.spec());
        let (provider, services) = match self.custom_targets(policy, scope, plaintext) {
            Ok(found) => found,
            Err(why) => {
                spec.get("provider").lost(format!("{why}; use builtin/ext-authz in EnvoyExtensions; until then, the requests that it checked are denied"));
                return false;
            }
        };
        if !object.reserve(services.len(), size(&provider.extension)) {
            return false;
        }
        self.settle_protocol(&provider.service, if provider.is_grpc { "grpc" } else { "http" }, object);
        for service in services {
            self.settle_protocol(service, "http", object);
            let extensions = &mut self.cx.entries.defaults(service, object).envoy_extensions;
            if !extensions.contains(&provider.extension) {
                extensions.push(provider.extension.clone());
            }
        }
        if !policy.clauses.iter().any(|clause| clause.terms.is_empty()) {
            spec.get("rules")
                .differs("the authorizer gets all requests, and must allow those that these rules exempt");
        }
        spec.get("provider").todo("the authorizer needs a sidecar, the provider's port as its first, and an intention from each protected service");
        true
    }

    fn custom_targets<'s>(
        &self,
        policy: &Policy<'a>,
        scope: &'s [(Target, bool)],
        plaintext: &BTreeSet<Name>,
    ) -> Result<(Provider, Vec<&'s Name>), &'static str> {
        let name = policy.object.spec().at("provider.name").str().unwrap_or_default();
        let provider = self
            .config
            .authorizers
            .get(name)
            .ok_or("the mesh configuration has no such provider that can be converted")?;
        let services = whole_services(scope).ok_or("it does not select whole services")?;
        // Envoy would let that traffic pass unchecked.
        let has_other_traffic = |service: &&Name| {
            let defaults = self.cx.entries.get(EntryKind::ServiceDefaults, service);
            plaintext.contains(service)
                || !provider.is_grpc && self.protocol(service) == Some("tcp")
                || matches!(defaults, Some(EntryBody::ServiceDefaults(defaults)) if !defaults.ports.is_empty())
        };
        if policy.dry_run || policy.clauses.is_empty() {
            Err("it is not enforced")
        } else if services.contains(&&provider.service) {
            Err("it selects the authorizer itself")
        } else if services.iter().any(has_other_traffic) {
            Err("a service has plaintext, TCP or further ports that the authorizer would not see")
        } else {
            Ok((provider.clone(), services))
        }
    }
}
