//! EnvoyFilter, WasmPlugin, and the kinds that have no config entry.

use super::{
    Converter, NETWORKING,
    mesh_config::{JSON_FACTOR, json},
    scope::Target,
};
use crate::{
    budget::{ITEM_BYTES, size},
    names::Name,
    object::{Field, Object},
};
use serde_json::json;
use types::{
    entry::{InstanceRateLimits, RateLimits},
    names::Opaque,
    record::EnvoyExtension,
};

/// An access control object that could not be converted, with the targets that it protected.
pub(super) type Guard<'a> = (&'a Object, Vec<(Target, bool)>);

/// Substrings of Envoy filter names, each with the suggested replacement and whether the filter controls access.
const FILTERS: [(&str, &str, bool); 15] = [
    ("ext_authz", "builtin/ext-authz in EnvoyExtensions", true),
    ("rbac", "service-intentions", true),
    ("jwt_authn", "a jwt-provider", true),
    ("oauth2", "builtin/ext-authz in EnvoyExtensions", true),
    ("basic_auth", "builtin/ext-authz in EnvoyExtensions", true),
    ("api_key_auth", "builtin/ext-authz in EnvoyExtensions", true),
    ("ratelimit", "RateLimits in service-defaults, which limits each instance", false),
    ("rate_limit", "RateLimits in service-defaults, which limits each instance", false),
    ("lua", "builtin/lua in EnvoyExtensions", false),
    ("wasm", "builtin/wasm in EnvoyExtensions", false),
    ("access_log", "AccessLogs in proxy-defaults, or builtin/otel-access-logging", false),
    ("tracing", "Tracing in proxy-defaults", false),
    ("cors", "CORS in a route", false),
    ("fault", "Fault in a route", false),
    ("xff_num_trusted_hops", "TrustedHops", false),
];

/// Identifies a patch's filter from its names and keys. Returns the suggested replacement and whether the filter controls access.
fn filter_of(value: &Field<'_>, raw: &serde_json::Value) -> (&'static str, bool) {
    fn names(value: &serde_json::Value, out: &mut String) {
        for (key, member) in value.as_object().into_iter().flatten() {
            let is_name = matches!(key.as_str(), "name" | "@type" | "type_url");
            out.extend([" ", key, " ", member.as_str().filter(|_| is_name).unwrap_or_default()]);
            names(member, out);
        }
    }
    let mut text = value.get("name").text().to_string();
    names(raw, &mut text);
    let found = FILTERS.iter().find(|(part, ..)| {
        text.split([' ', '.']).any(|word| word.ends_with(part) || word.strip_suffix('s') == Some(part))
    });
    found.map_or(("builtin/property-override in EnvoyExtensions", false), |(_, replacement, guards)| {
        (*replacement, *guards)
    })
}

/// Whether a runtime fraction is 100%.
fn is_always(field: &Field<'_>) -> bool {
    field.get("runtime_key").skip();
    let denominator = match field.at("default_value.denominator").str() {
        Some("MILLION") => 1_000_000,
        Some("TEN_THOUSAND") => 10_000,
        _ => 100,
    };
    field.at("default_value.numerator").u32().is_some_and(|numerator| numerator >= denominator)
}

/// Returns the rate limit, if the patch adds a local rate limit for all inbound requests.
fn local_rate_limit(patch: &Field<'_>) -> Option<InstanceRateLimits> {
    let (value, matcher) = (patch.at("patch.value"), patch.get("match"));
    let is_inbound = patch.get("applyTo").str() == Some("HTTP_FILTER")
        && matcher.get("context").str() == Some("SIDECAR_INBOUND")
        && patch
            .at("patch.operation")
            .str()
            .is_some_and(|operation| operation.starts_with("INSERT") || operation == "ADD");
    matcher.at("listener.filterChain.filter").skip();
    if !is_inbound || !matcher.is_converted() || !value.get("name").text().ends_with("local_ratelimit") {
        return None;
    }
    let typed = value.get("typed_config");
    let config = typed.get("value").present().unwrap_or_else(|| typed.clone());
    [typed.get("@type"), typed.get("type_url"), config.get("stat_prefix")].iter().for_each(Field::skip);
    let bucket = config.get("token_bucket");
    let interval = bucket.get("fill_interval").duration().filter(|interval| interval.0 > 0)?;
    let tokens = i64::from(bucket.get("tokens_per_fill").u32().unwrap_or(1)) * 1_000_000_000;
    let burst = bucket.get("max_tokens").u32()?.into();
    if !(is_always(&config.get("filter_enabled")) && is_always(&config.get("filter_enforced"))) {
        return None;
    }
    let rate = (tokens / interval.0).max(1);
    if tokens % interval.0 != 0 {
        bucket.differs(format!("the rate is a whole number of requests per second: {rate}"));
    }
    Some(InstanceRateLimits {
        requests_per_second: rate,
        requests_max_burst: burst,
        ..InstanceRateLimits::default()
    })
}

/// Returns the services in `scope`. `None` if it includes a non-service target or selects only some pods of a service.
fn whole_services(scope: &[(Target, bool)]) -> Option<Vec<&Name>> {
    let services = scope.iter().map(|(target, all_pods)| match target {
        Target::Service(service) if *all_pods => Some(service),
        _ => None,
    });
    services.collect::<Option<Vec<_>>>().filter(|services| !services.is_empty())
}

impl<'a> Converter<'_, 'a> {
    pub(super) fn extensions(&mut self) -> Vec<Guard<'a>> {
        for (kind, replacement) in [
            ("ProxyConfig", "use Config in proxy-defaults, or the annotations of pods"),
            ("WorkloadEntry", "register it as a service instance with an agent on its machine"),
            ("WorkloadGroup", "register its machines' services with an agent on each"),
        ] {
            self.cx.objects(NETWORKING, kind).iter().for_each(|object| object.spec().lost(replacement));
        }
        let filters = self.cx.objects(NETWORKING, "EnvoyFilter");
        let mut guards: Vec<_> = filters.iter().filter_map(|object| self.envoy_filter(object)).collect();
        let mut plugins = self.by_age("extensions.istio.io", "WasmPlugin");
        plugins
            .sort_by_key(|object| std::cmp::Reverse(object.spec().get("priority").i64().unwrap_or_default()));
        guards.extend(plugins.into_iter().filter_map(|object| self.wasm_plugin(object)));
        guards
    }

    fn envoy_filter(&mut self, object: &'a Object) -> Option<Guard<'a>> {
        let spec = object.spec();
        let (selector, mut guards) = (spec.get("workloadSelector"), false);
        let raw = object
            .body
            .peek("spec")
            .filter(|node| object.borrow(JSON_FACTOR, node.bytes()))
            .map(json)
            .unwrap_or_default();
        for (i, patch) in spec.get("configPatches").items().iter().enumerate() {
            if let Some(limits) = local_rate_limit(patch)
                && let scope = self.scope(&selector, "labels")
                && let Some(services) = whole_services(&scope)
            {
                for service in services {
                    self.settle_protocol(service, "http", object);
                    self.cx.entries.defaults(service, object).rate_limits =
                        Some(RateLimits { instance_level: limits.clone(), ..Default::default() });
                }
                continue;
            }
            let raw = &raw["configPatches"][i];
            let (replacement, controls_access) = filter_of(&patch.at("patch.value"), &raw["patch"]["value"]);
            let controls_access = controls_access && raw["match"]["context"] != "SIDECAR_OUTBOUND";
            let result =
                if controls_access { "; until then, all requests that it protected are denied" } else { "" };
            patch.lost(format!("Envoy configuration is not converted; use {replacement}{result}"));
            guards |= controls_access;
        }
        let guard = guards.then(|| {
            let is_edge = |patch: &serde_json::Value| patch["match"]["context"] == "GATEWAY";
            let scope = if !selector.exists()
                && raw["configPatches"].as_array().is_some_and(|all| all.iter().all(is_edge))
            {
                (0..self.gateways.len())
                    .take_while(|_| object.reserve(1, ITEM_BYTES))
                    .map(|index| (Target::Gateway(index), true))
                    .collect()
            } else {
                self.restriction_scope(&selector, "labels")
            };
            (object, scope)
        });
        [selector, spec.get("targetRefs"), spec.get("priority")].iter().for_each(Field::skip);
        guard
    }

    fn wasm_plugin(&mut self, object: &'a Object) -> Option<Guard<'a>> {
        let (spec, scope) = (object.spec(), self.policy_scope(object));
        let controls_access = matches!(spec.get("phase").str(), Some("AUTHN" | "AUTHZ"));
        let possible_targets = if controls_access {
            self.further_targets(&spec.get("selector"), "matchLabels", &scope)
        } else {
            Vec::new()
        };
        let file = spec.get("url").str().and_then(|url| url.strip_prefix("file://"));
        let services = whole_services(&scope);
        let is_everywhere = scope == [(Target::Mesh, true)] && self.gateways.is_empty();
        let Some(file) =
            file.filter(|_| !spec.get("match").exists() && (services.is_some() || is_everywhere))
        else {
            let result =
                if controls_access { "; until then, all requests that it protected are denied" } else { "" };
            spec.lost(format!("only a file:// module for all traffic of whole services is converted; use builtin/wasm with a file{result}"));
            return controls_access.then(|| (object, [scope, possible_targets].concat()));
        };
        let is_tcp =
            spec.get("type").word(&["UNSPECIFIED_PLUGIN_TYPE", "HTTP", "NETWORK"]) == Some("NETWORK");
        let configuration = object
            .body
            .peek("spec")
            .and_then(|spec| spec.peek("pluginConfig"))
            .filter(|node| object.borrow(JSON_FACTOR, node.bytes()))
            .map(|node| json(node).to_string());
        spec.get("pluginConfig").skip();
        let arguments = json!({
            "Protocol": if is_tcp { "tcp" } else { "http" },
            "ListenerType": "inbound",
            "PluginConfig": {
                "Name": object.name,
                "RootID": spec.get("pluginName").text().as_str(),
                "Configuration": configuration.unwrap_or_default(),
                "VmConfig": { "Code": { "Local": { "Filename": file } } },
            },
        });
        let extension = EnvoyExtension {
            name: "builtin/wasm".into(),
            required: spec.get("failStrategy").str() != Some("FAIL_OPEN"),
            arguments: Some(Opaque::from_json(&arguments)),
            ..EnvoyExtension::default()
        };
        spec.differs("it runs on inbound traffic only, after intentions, and quoted numbers in pluginConfig become numbers");
        spec.get("url").todo("mount the module at the same path of each proxy");
        let bytes = size(&extension);
        for service in services.into_iter().flatten().take_while(|_| object.reserve(1, bytes)) {
            self.settle_protocol(service, if is_tcp { "tcp" } else { "http" }, object);
            self.cx.entries.defaults(service, object).envoy_extensions.push(extension.clone());
        }
        if is_everywhere {
            self.cx.entries.proxy_defaults(object).envoy_extensions.push(extension);
        }
        // Return the targets that the plugin's selector might match. They do not get the Wasm module, so to fail closed they must deny all
        // requests.
        (!possible_targets.is_empty()).then_some((object, possible_targets))
    }
}
