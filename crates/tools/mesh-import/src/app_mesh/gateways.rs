//! Virtual gateways as API gateways, and the gateway routes that belong to each.

mod order;
mod paths;
mod routes;

use super::{
    Allowed, GROUP, PROTOCOLS, health_check,
    nodes::Nodes,
    proxy_settings,
    references::{Directory, ServiceNames},
    services::Services,
    spec,
    unresolved::Incomplete,
};
use crate::{
    Context,
    budget::LOOKUP_STEPS,
    cluster::Selector,
    names::Name,
    object::{Field, Object},
};
use std::collections::HashMap;
use types::entry::{ApiGatewayListener, EntryBody, EntryKind, ResourceReference};

/// The label that Kubernetes gives every namespace.
const NAMESPACE_LABEL: &str = "kubernetes.io/metadata.name";

struct Gateway<'a> {
    object: &'a Object,
    name: Name,
    listeners: Vec<ApiGatewayListener>,
    namespaces: Option<Selector<'a>>,
    routes: Option<Selector<'a>>,
}

pub(super) fn convert<'a>(
    cx: &mut Context<'a>,
    nodes: &Nodes<'a>,
    services: &Services<'a>,
    names: &mut ServiceNames,
    allowed: &mut Allowed<'a>,
) {
    let directory = Directory::new(cx, "VirtualGateway");
    let gateways: Vec<Gateway<'a>> =
        directory.objects.iter().map(|object| gateway(cx, object, names)).collect();
    let (mut attached, mut by_namespace) = (vec![Vec::new(); gateways.len()], HashMap::new());
    for route in Directory::new(cx, "GatewayRoute").objects {
        let found = if route.group != GROUP {
            Vec::from_iter(directory.by_aws_name(&route.scope[0], &route.scope[1]))
        } else if let Some(reference) = route.spec().get("virtualGatewayRef").present() {
            Vec::from_iter(directory.by_reference(&reference))
        } else {
            if !route.work(gateways.len(), 2 * LOOKUP_STEPS) {
                return;
            }
            let candidates = by_namespace
                .entry(&route.namespace)
                .or_insert_with(|| selecting(cx, &gateways, &route.namespace));
            let labels = route.root().at("metadata.labels").labels();
            candidates
                .iter()
                .copied()
                .take_while(|i| route.work(gateways[*i].routes.as_ref().map_or(0, Selector::weight), 1))
                .filter(|i| gateways[*i].routes.as_ref().is_none_or(|s| s.matches(&labels)))
                .collect()
        };
        match found[..] {
            [i] => attached[i].push(route),
            [] => route
                .root()
                .lost("no virtual gateway in the input selects it; is its Namespace in the input?"),
            _ => route.root().lost("several virtual gateways select it"),
        }
    }
    let incomplete = Incomplete::new(cx, "GatewayRoute");
    let mut converter = routes::Converter {
        cx,
        nodes,
        services,
        names,
        allowed,
        route_names: Default::default(),
        subset_services: Default::default(),
    };
    for (gateway, routes) in gateways.iter().zip(attached) {
        match incomplete.closes(gateway.object) {
            true => {
                routes.iter().for_each(|route| route.root().lost("another route of its gateway is left out"));
            }
            false => converter.convert(gateway, &routes),
        }
    }
}

/// Returns the gateways whose namespace selector matches `namespace`. A gateway matches only its own namespace if it has no selector, or if
/// the selector needs labels that are not in the input.
fn selecting(cx: &Context<'_>, gateways: &[Gateway<'_>], namespace: &str) -> Vec<usize> {
    let object = cx.cluster.namespaces.get(namespace);
    let mut labels = object.map(|object| object.root().at("metadata.labels").labels()).unwrap_or_default();
    labels.insert(NAMESPACE_LABEL, namespace);
    let selects = |gateway: &Gateway<'_>| match &gateway.namespaces {
        Some(selector) if !gateway.object.work(selector.weight(), 1) => false,
        Some(selector) if object.is_some() || selector.reads_only(NAMESPACE_LABEL) => {
            selector.matches(&labels)
        }
        _ => gateway.object.group == GROUP && gateway.object.namespace == namespace,
    };
    (0..gateways.len()).filter(|i| selects(&gateways[*i])).collect()
}

fn gateway<'a>(cx: &mut Context<'a>, object: &'a Object, names: &mut ServiceNames) -> Gateway<'a> {
    let (spec, name) = (spec(object), names.unique(&object.id(), &format!("{}-gateway", object.name)));
    if name != object.id() {
        object.root().todo(format!("run the gateway as {name}, because a service has its name"));
    }
    proxy_settings(cx, &spec);
    let listeners: Vec<_> =
        spec.get("listeners").items().iter().filter_map(|field| listener(cx, field, &name)).collect();
    if !listeners.is_empty() {
        cx.entries.api_gateway(&name, object).listeners.clone_from(&listeners);
    }
    let (namespaces, routes) =
        (Selector::read(&spec.get("namespaceSelector")), Selector::read(&spec.get("gatewayRouteSelector")));
    Gateway { object, name, listeners, namespaces, routes }
}

fn listener<'a>(cx: &mut Context<'a>, field: &Field<'a>, gateway: &Name) -> Option<ApiGatewayListener> {
    let (protocol, port) =
        (field.at("portMapping.protocol").word(&PROTOCOLS[..3]), field.at("portMapping.port").u32());
    let Some((protocol, port)) = protocol.zip(port) else { return field.malformed("a port and a protocol") };
    let name = format!("{protocol}-{port}").into();
    let mut listener =
        ApiGatewayListener { name, port: port.into(), protocol: "http".into(), ..Default::default() };
    health_check(field);
    if let Some(pool) = field.get("connectionPool").present() {
        pool.lost("a gateway has no limits of its own; set them in the resolvers of the services behind it");
    }
    let Some(tls) = field.get("tls").present() else { return Some(listener) };
    match tls.get("mode").word(&["STRICT", "PERMISSIVE", "DISABLED"]) {
        Some("DISABLED") => {
            tls.skip();
            return Some(listener);
        }
        Some("PERMISSIVE") => tls.get("mode").differs("the listener accepts only TLS"),
        _ => {}
    }
    if let Some(validation) = tls.get("validation").present() {
        tls.skip();
        validation.lost(
            "the trusted CAs are not in the input, so the listener is left out; add it with TLS.ClientCA",
        );
        return None;
    }
    let (certificate, name) =
        (tls.get("certificate"), Name::new(&gateway.namespace, &format!("{}-{port}", gateway.name)));
    let (chain, key) =
        (certificate.at("file.certificateChain").text(), certificate.at("file.privateKey").text());
    let kind = if chain.is_empty() || key.is_empty() {
        EntryKind::InlineCertificate
    } else {
        EntryKind::FileSystemCertificate
    };
    if kind == EntryKind::InlineCertificate {
        certificate.skip();
        certificate.todo(format!("write the certificate and its key as the inline-certificate {name}"));
    } else if let EntryBody::FileSystemCertificate(files) =
        &mut cx.entries.entry(kind, &name, field.object).body
    {
        certificate.todo("give the new gateway these files at the same paths");
        (files.certificate, files.private_key) = (chain, key);
    }
    listener.tls.certificates.push(ResourceReference {
        kind: kind.as_str().into(),
        name: name.name,
        ..Default::default()
    });
    Some(listener)
}
