//! What clients of a listener or route must present: GatewayPolicy, RouteAuthFilter and client certificates.

use super::{
    gateway::Gateways,
    listeners::Listener,
    snapshot::{CA_KEY, Key, Kind, Snapshot, items, text, without_nulls},
    status::{Problem, Statuses},
};
use serde_json::{Value, json};

fn has_providers(jwt: &Value) -> bool {
    !items(&jwt["providers"]).is_empty()
}

/// The JWT requirement of a RouteAuthFilter. One that requires nothing is a mistake, which must not open the route.
pub(super) fn auth_filter(spec: &Value) -> Result<&Value, String> {
    Some(&spec["jwt"])
        .filter(|jwt| has_providers(jwt))
        .ok_or_else(|| "spec.jwt.providers is empty".to_owned())
}

fn target(key: &Key, policy: &Value) -> Option<Key> {
    let target = &policy["spec"]["targetRef"];
    // The group is not compared: manifests in use give it with or without a version.
    let gateway = (target["kind"] == "Gateway").then(|| key.target(Kind::Gateway, target));
    gateway.filter(|gateway| gateway.namespace == key.namespace)
}

/// The oldest GatewayPolicy of a Gateway.
pub(super) fn oldest(snapshot: &Snapshot, gateway: &Key) -> Option<Key> {
    let all = snapshot.within(Kind::GatewayPolicy, &gateway.namespace);
    let own = all.filter(|(key, policy)| target(key, policy).as_ref() == Some(gateway));
    own.min_by_key(|(_, policy)| text(&policy["metadata"]["creationTimestamp"])).map(|(key, _)| key.clone())
}

fn covers(policy: &Value, listener: &Listener<'_>) -> bool {
    let section = text(&policy["spec"]["targetRef"]["sectionName"]);
    section.is_empty() || (section == listener.name && listener.is_the_gateways())
}

/// The fields of the entry's listener that GatewayPolicies set.
pub(super) fn of_listener(
    snapshot: &Snapshot,
    gateway: &Key,
    listener: &Listener<'_>,
) -> Result<Value, String> {
    let (mut fields, is_http) = (json!({}), listener.route_kind == Some(Kind::HTTPRoute));
    for (key, policy) in snapshot.within(Kind::GatewayPolicy, &gateway.namespace) {
        if target(key, policy).as_ref() != Some(gateway) || !covers(policy, listener) {
            continue;
        }
        let spec = &policy["spec"];
        let jwt = ["default", "override"].into_iter().filter(|part| has_providers(&spec[part]["jwt"]));
        for part in jwt.chain((is_http && !spec["trustedHops"].is_null()).then_some("trustedHops")) {
            if !is_http {
                return Err(format!("{key}: a JWT needs the protocol HTTP or HTTPS"));
            }
            if !fields[part].is_null() {
                return Err(format!("{key}: another policy also sets {part} for listener {}", listener.name));
            }
            fields[part] = spec[part].clone();
        }
        if let Some(access) = spec.get("access") {
            // The servers take an empty list for no restriction.
            if items(access).is_empty() {
                return Err(format!("{key}: access is empty"));
            }
            if !fields["Access"].is_null() {
                return Err(format!("{key}: another policy also sets access for listener {}", listener.name));
            }
            fields["Access"] = access.clone();
        }
        let (mut checked, protocol) = (fields.clone(), if is_http { "http" } else { "tcp" });
        (checked["Name"], checked["Port"], checked["Protocol"]) =
            (json!("policy"), json!(80), json!(protocol));
        let entry = json!({ "Kind": "api-gateway", "Name": "policy", "Listeners": [checked] });
        entries::read(&without_nulls(entry)).map_err(|refusal| format!("{key}: {refusal}"))?;
    }
    Ok(fields)
}

/// The validation of client certificates on a listener that terminates TLS; null for none.
pub(super) fn client_validation<'a>(gateway: &'a Value, listener: &Listener<'a>) -> &'a Value {
    let frontend = &gateway["spec"]["tls"]["frontend"];
    let of_port = items(&frontend["perPort"]).iter().find(|item| item["port"] == listener.port);
    let of_gateway = &of_port.map_or(&frontend["default"], |item| &item["tls"])["validation"];
    // Gateway API versions before 1.4 have the field on the listener.
    listener.spec["tls"]
        .get("frontendValidation")
        .filter(|_| listener.is_the_gateways())
        .unwrap_or(of_gateway)
}

/// The PEM text of the CA certificates that `validation` names.
pub(super) fn client_cas(snapshot: &Snapshot, gateway: &Key, validation: &Value) -> Result<String, Problem> {
    let invalid = |message: String| Problem::new("InvalidCACertificateRef", message);
    let mut pem = String::new();
    for (i, reference) in items(&validation["caCertificateRefs"]).iter().enumerate() {
        if !Kind::ConfigMap.is_named_by(reference, Kind::ConfigMap) {
            let message = format!("caCertificateRefs[{i}] is not a ConfigMap");
            return Err(Problem::new("InvalidCACertificateKind", message));
        }
        let key = gateway.target(Kind::ConfigMap, reference);
        snapshot.require_grant(gateway, &key)?;
        match snapshot.objects.get(&key).map(|found| text(&found["data"][CA_KEY]).trim()) {
            None | Some("") => {
                return Err(invalid(format!("{key} does not exist or lacks the key {CA_KEY}")));
            }
            Some(found) => pem.extend([found, "\n"]),
        }
    }
    if pem.is_empty() {
        return Err(invalid("caCertificateRefs is empty".to_owned()));
    }
    let tls = json!({ "Certificates": [{ "Name": "tls" }], "ClientCA": pem });
    let listener = json!({ "Name": "tls", "Port": 443, "Protocol": "http", "TLS": tls });
    entries::read(&json!({ "Kind": "api-gateway", "Name": "tls", "Listeners": [listener] }))
        .map_err(|refusal| invalid(format!("caCertificateRefs: {refusal}")))?;
    Ok(pem)
}

/// Sets the status of every GatewayPolicy and RouteAuthFilter.
pub(super) fn report(snapshot: &Snapshot, gateways: &Gateways<'_>, statuses: &mut Statuses<'_>) {
    let invalid = |message: &str| Problem::new("Invalid", message);
    for (key, policy) in snapshot.all(Kind::GatewayPolicy) {
        let target = target(key, policy);
        let gateway = target.as_ref().and_then(|target| gateways.get(target));
        let listeners = gateway.iter().flat_map(|gateway| &gateway.listeners);
        let covered: Vec<_> = listeners.filter(|l| l.is_the_gateways() && covers(policy, l)).collect();
        let problem = match target {
            None => Some(invalid("targetRef must name a Gateway in the policy's namespace")),
            Some(target) if gateway.is_none() && snapshot.objects.contains_key(&target) => continue,
            Some(_) if covered.is_empty() => {
                Some(Problem::new("TargetNotFound", "the Gateway or its listener does not exist"))
            }
            Some(_) => {
                covered.iter().find_map(|listener| listener.policy.as_ref().err()).map(|why| invalid(why))
            }
        };
        statuses.set_accepted(key, policy, problem.as_ref());
    }
    for (key, filter) in snapshot.all(Kind::RouteAuthFilter) {
        let problem = auth_filter(&filter["spec"]).err().map(|why| invalid(&why));
        statuses.set_accepted(key, filter, problem.as_ref());
    }
}
