//! Clusters and upstream listeners that users write as Envoy's JSON.

use crate::{
    built_in::{CLUSTER_KEY, is_set},
    endpoints::{self, Endpoint, Resolve},
    kind::Kind,
    resources::{Resources, Style},
    settings::Settings,
    write,
};
use entries::proxy::EscapeHatch;
use proxy_plan::{Cluster, Discovery};
use serde_json::Value as Json;
use types::Str;

/// Adds the custom cluster from `envoy_cluster_json`, or returns false if that key is unset. The cluster takes its name and TLS settings
/// from `plan`. Its endpoints come from `found`, unless it sets its own discovery type.
pub(crate) fn add_cluster(
    out: &mut Resources,
    settings: &Settings,
    plan: &Cluster,
    found: impl FnOnce() -> Option<Vec<Endpoint>>,
) -> bool {
    let name = &plan.name;
    if out.is_planned() {
        let is_custom = is_set(settings, CLUSTER_KEY);
        if is_custom {
            out.close_cluster(name, CLUSTER_KEY);
        }
        return is_custom;
    }
    match EscapeHatch::CLUSTER.read(settings) {
        Ok(None) => return false,
        Ok(Some(custom)) => add_discovered(out, custom, plan.clone(), found()),
        Err(why) => out.refused.push((Kind::Cluster, name.clone(), why.into())),
    }
    true
}

fn add_discovered(out: &mut Resources, mut custom: Json, mut plan: Cluster, found: Option<Vec<Endpoint>>) {
    let name = plan.name.clone();
    custom["name"] = name.as_str().into();
    custom["transport_socket"] = plan.tls.as_deref().map(write::tls::client).into();
    if custom.get("cluster_type").is_some() || custom.get("type").is_some_and(|kind| kind != "EDS") {
        return out.add(Kind::Cluster, name, &custom);
    }
    let endpoints = endpoints::discover(&mut plan, found, Resolve::ALL);
    out.writer().discovery(&mut custom, &plan, Style::Plain);
    let children =
        Vec::from_iter((plan.discovery == Discovery::Catalog).then(|| (Kind::Endpoints, name.clone())));
    out.add_with(Kind::Cluster, name, &custom, children);
    endpoints.into_iter().for_each(|endpoints| out.add_endpoints(endpoints));
}

/// Adds the custom cluster from `envoy_local_cluster_json`. Returns false if that key is unset, or if the proxy is the current built-in
/// proxy, which does not support the key.
pub(crate) fn add_application(out: &mut Resources, name: &str, settings: &Settings) -> bool {
    if out.is_planned() {
        return false;
    }
    match EscapeHatch::LOCAL_CLUSTER.read(settings) {
        Ok(None) => return false,
        Ok(Some(mut custom)) => {
            // Add the cluster under both names: a custom listener may use the custom name, while generated listeners use the
            // standard one.
            if let Some(own) = custom["name"].as_str().filter(|own| *own != name) {
                out.add(Kind::Cluster, own, &custom);
            }
            custom["name"] = name.into();
            out.add(Kind::Cluster, name, &custom);
        }
        Err(why) => out.refused.push((Kind::Cluster, Str::new(name), why.into())),
    }
    true
}

/// Adds the custom listener from `envoy_listener_json`, or returns false if that key is unset.
///
/// The built-in proxy does not support the key, but needs no check here: its upstreams that set the key were disabled earlier.
pub(crate) fn add_listener(out: &mut Resources, name: &str, settings: &Settings) -> bool {
    match EscapeHatch::LISTENER.read(settings) {
        Ok(None) => return false,
        Ok(Some(mut custom)) => {
            custom["name"] = name.into();
            out.add(Kind::Listener, name, &custom);
        }
        Err(why) => out.refused.push((Kind::Listener, Str::new(name), why.into())),
    }
    true
}
