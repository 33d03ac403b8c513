//! Reads extensions as a proxy's configuration would, to validate entries and to explain requests.

use super::{Change, ExtensionContext, Extensions, Side, proxy_type, read};
use crate::{
    function::{self, Function},
    kind::Kind,
    settings::Settings,
};
use entries::Refusal;
use proxy_plan::Fault;
use types::{
    Str, Tenancy,
    entry::{ConfigEntry, EntryBody},
    record::{EnvoyExtension, ServiceKind},
};

const PROXY_TYPES: [&str; 5] =
    ["connect-proxy", "api-gateway", "ingress-gateway", "terminating-gateway", "mesh-gateway"];

fn scope<'a>(proxy: &'a str, tenancy: &'a Tenancy) -> ExtensionContext<'a> {
    ExtensionContext { proxy, tenancy, datacenter: "", trust_domain: "" }
}

/// The `EnvoyExtensions` of an entry.
pub fn extensions_of(entry: &ConfigEntry) -> &[EnvoyExtension] {
    match &entry.body {
        EntryBody::ServiceDefaults(body) => &body.envoy_extensions,
        EntryBody::ProxyDefaults(body) => &body.envoy_extensions,
        _ => &[],
    }
}

/// Reads an extension for the kind of proxy that it names.
fn change(extension: &EnvoyExtension, tenancy: &Tenancy) -> Result<Change, String> {
    if extension.name == function::NAME {
        return Function::of(std::slice::from_ref(extension)).map(|_| Change::Nothing);
    }
    let args = Settings::new(extension.arguments.as_ref());
    match proxy_type(&args) {
        known if PROXY_TYPES.contains(&known) => {
            read(extension, None, &scope(known, tenancy), &mut Vec::new())
        }
        other => Err(format!("ProxyType {other:?} is not one of {}", PROXY_TYPES.join(", "))),
    }
}

/// Checks the arguments that a proxy's configuration ignores. Released versions store them, so they cause only a warning.
fn check_ignored(extension: &EnvoyExtension) -> Result<(), String> {
    let args = Settings::new(extension.arguments.as_ref());
    let is_given = |of: &Settings, key| of.get(key).is_some_and(|value| !value.is_null() && value != "");
    let config = args.inner("Config").unwrap_or_default();
    if is_given(&config, "StatusOnError")
        && !config.number("StatusOnError").is_some_and(|status| (100..600).contains(&status))
    {
        return Err("StatusOnError is not an HTTP status".to_owned());
    }
    let targets = ["GrpcService", "HttpService"].map(|key| config.inner(key)?.inner("Target"));
    if targets
        .iter()
        .flatten()
        .any(|target| is_given(target, "Timeout") && target.nanos("Timeout").is_none_or(|nanos| nanos < 0))
    {
        return Err("Target.Timeout is not a duration, such as \"1s\"".to_owned());
    }
    args.list("Patches").iter().map(|one| Settings::of(Some(one.clone()))).try_for_each(|patch| {
        let filter = patch.inner("ResourceFilter").unwrap_or_default();
        if patch.text("Op") == "remove" && is_given(&patch, "Value") {
            Err("Patches: Op \"remove\" takes no Value".to_owned())
        } else if filter.text("TrafficDirection") == "inbound" && !filter.list("Services").is_empty() {
            Err("Patches: Services needs the TrafficDirection \"outbound\"".to_owned())
        } else {
            Ok(())
        }
    })
}

/// Checks the arguments of the extensions of an entry that is about to be written.
///
/// # Errors
/// No proxy could apply one of them.
pub fn check_extensions(entry: &ConfigEntry) -> Result<(), Refusal> {
    extensions_of(entry).iter().enumerate().try_for_each(|(i, one)| {
        let refuse = |why| format!("invalid EnvoyExtensions[{i}][{}]: {why}", one.name).into();
        change(one, &entry.tenancy).map(drop).map_err(refuse)
    })
}

/// The index of each extension of a `service-defaults` entry that cannot act as written, and why. `proxies` are the kinds of the service's registered
/// proxies, and `is_http` says whether its sidecars see requests.
pub fn ineffective_extensions(entry: &ConfigEntry, proxies: &[&str], is_http: bool) -> Vec<(usize, String)> {
    let problem = |extension: &EnvoyExtension| {
        let (args, name) = (Settings::new(extension.arguments.as_ref()), &extension.name);
        let wanted = proxy_type(&args);
        match change(extension, &entry.tenancy).ok()? {
            Change::Nothing => check_ignored(extension).err(),
            _ if !proxies.is_empty() && !proxies.contains(&wanted) => Some(format!(
                "{name} has ProxyType {wanted:?}, but the proxies of {} are of the kind {}",
                entry.name,
                proxies.join(" and ")
            )),
            Change::Filter(filter) | Change::Authorize(filter, ..)
                if filter.side == Side::Inbound
                    && filter.network.is_none()
                    && !is_http
                    && !proxies.is_empty() =>
            {
                Some(format!(
                    "{name} needs an HTTP protocol; Envoy skips it, and the built-in proxy refuses all traffic"
                ))
            }
            _ => check_ignored(extension).err(),
        }
    };
    extensions_of(entry).iter().enumerate().filter_map(|(i, one)| Some((i, problem(one)?))).collect()
}

/// The services that the extensions of an entry ask for authorization, each with the index of its extension.
pub fn authorizer_services(entry: &ConfigEntry) -> Vec<(usize, Tenancy, Str)> {
    let each =
        extensions_of(entry).iter().enumerate().filter_map(|(i, one)| match change(one, &entry.tenancy) {
            Ok(Change::Authorize(_, _, Some(service))) => Some((i, service.tenancy, service.name)),
            _ => None,
        });
    each.collect()
}

/// What an extension does to a call.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Asks an authorizer: a service, or else a program on the proxy's host.
    Authorizes(Option<(Tenancy, Str)>),
    /// Injects a fault.
    Fault(Fault),
    /// Runs a script, or changes Envoy's configuration.
    Unknown,
    /// It cannot be applied, for this reason.
    Invalid(String),
}

/// An extension that acts on a call.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Extended {
    /// The name of the extension.
    pub name: String,
    /// Whether Envoy refuses the call if the extension fails. The built-in proxy always does.
    pub is_required: bool,
    /// Whether the built-in proxy refuses the call, because it cannot run the extension.
    pub needs_envoy: bool,
    /// What it does.
    pub effect: Effect,
}

/// The extensions of a sidecar that act on its calls to `upstream`, or without one on the calls that it receives.
pub fn extensions(
    given: &[EnvoyExtension],
    tenancy: &Tenancy,
    upstream: Option<&str>,
    is_http: bool,
) -> Vec<Extended> {
    let all = Extensions::new(given, None, &scope(ServiceKind::ConnectProxy.as_str(), tenancy));
    let (side, listener) = upstream.map_or((Side::Inbound, "public_listener"), |name| (Side::Outbound, name));
    let each = all.list.into_iter().filter_map(|extension| {
        let alone = Extensions { list: vec![extension.clone()], clusters: Vec::new() };
        let mut needs_envoy = alone.needing_envoy(listener, (Kind::Route, listener), false).is_some();
        let effect = match extension.effect {
            Ok(Change::Authorize(filter, _, service)) if filter.side == side => {
                let acts = is_http || filter.network.is_some();
                needs_envoy |= !acts;
                let service = service.map(|service| (service.tenancy, service.name));
                if acts { Effect::Authorizes(service) } else { Effect::Unknown }
            }
            Ok(Change::Fault(own, fault)) if own == side && is_http => Effect::Fault(fault),
            Err(why) if needs_envoy || extension.required => Effect::Invalid(why),
            _ if needs_envoy => Effect::Unknown,
            _ => return None,
        };
        Some(Extended { name: extension.name, is_required: extension.required, needs_envoy, effect })
    });
    each.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value as Json, json};

    fn entry(name: &str, arguments: Json) -> ConfigEntry {
        let list = json!([{ "Name": format!("builtin/{name}"), "Arguments": arguments }]);
        entries::read(&json!({ "Kind": "service-defaults", "Name": "api", "EnvoyExtensions": list })).unwrap()
    }

    fn authorizer(proxy: &str, uri: &str) -> ConfigEntry {
        entry(
            "ext-authz",
            json!({ "ProxyType": proxy, "Config": { "HttpService": { "Target": { "URI": uri } } } }),
        )
    }

    #[test]
    fn an_extension_that_no_proxy_can_apply_is_refused() {
        assert_eq!(check_extensions(&authorizer("api-gateway", "localhost:1")), Ok(()));
        let asks = |timeout, status| {
            let service = json!({ "Target": { "URI": "localhost:1", "Timeout": timeout } });
            entry("ext-authz", json!({ "Config": { "HttpService": service, "StatusOnError": status } }))
        };
        let patches = |op, direction| {
            let filter = json!({ "ResourceType": "cluster", "TrafficDirection": direction, "Services": [{ "Name": "db" }] });
            entry(
                "property-override",
                json!({ "Patches": [{ "Op": op, "Path": "/respect_dns_ttl", "Value": true, "ResourceFilter": filter }] }),
            )
        };
        assert_eq!(
            [asks("2s", 503), patches("add", "outbound")].each_ref().map(check_extensions),
            [Ok(()), Ok(())]
        );
        for (entry, field) in [
            (asks("soon", 503), "Timeout"),
            (asks("2s", 999), "StatusOnError"),
            (patches("remove", "outbound"), "Value"),
            (patches("add", "inbound"), "Services"),
            (asks("-1s", 503), "Timeout"),
        ] {
            assert_eq!(check_extensions(&entry), Ok(()));
            assert!(ineffective_extensions(&entry, &[], true)[0].1.contains(field), "{field}");
        }
        for (entry, field) in [
            (authorizer("", "opa.example:1"), "Target.URI"),
            (authorizer("api-gateway", "opa.example:1"), "Target.URI"),
            (authorizer("sidecar", "localhost:1"), "ProxyType"),
            (entry("lua", json!({ "Listener": "inbound" })), "Script"),
            (entry("aws/lambda", json!({})), "ARN"),
        ] {
            let why = check_extensions(&entry).unwrap_err().to_string();
            assert!(why.starts_with("invalid EnvoyExtensions[0][builtin/") && why.contains(field), "{why}");
        }
    }

    #[test]
    fn an_extension_needs_a_proxy_of_its_type_and_protocol() {
        for (proxy, registered, is_http, expected) in [
            ("api-gateway", &["connect-proxy"][..], true, 1),
            ("api-gateway", &["api-gateway"], false, 0),
            ("api-gateway", &[], true, 0),
            ("", &["connect-proxy"], true, 0),
            ("", &["connect-proxy"], false, 1),
        ] {
            let found = ineffective_extensions(&authorizer(proxy, "localhost:1"), registered, is_http);
            assert_eq!(found.len(), expected, "{proxy} {registered:?} {is_http}");
        }
    }

    #[test]
    fn an_extension_acts_on_one_side() {
        let effects = |entry: &ConfigEntry, upstream| {
            let found = extensions(extensions_of(entry), &entry.tenancy, upstream, true);
            Vec::from_iter(found.into_iter().map(|one| (one.effect, one.needs_envoy)))
        };
        let (script, asks) =
            (entry("lua", json!({ "Listener": "outbound", "Script": "x" })), authorizer("", "localhost:1"));
        assert_eq!(
            [None, Some("db")].map(|side| effects(&script, side)),
            [vec![], vec![(Effect::Unknown, true)]]
        );
        assert_eq!(
            [None, Some("db")].map(|side| effects(&asks, side)),
            [vec![(Effect::Authorizes(None), false)], vec![]]
        );
    }
}
