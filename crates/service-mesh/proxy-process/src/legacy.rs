//! Converts the Envoy resources that an older agent sends for a TCP-only proxy into the built-in proxy's format. Does no I/O.

mod clusters;
mod rbac;

use crate::json::{address, at, list, number, text};
use proxy_plan::{
    Certificate, Chain, ChainMatch, ClientAuth, Direction, Guard, Handler, KeyPair, Listener, Pattern, Ports,
    Resource, Secret, SecretValue, ServerTls, Source, Tcp, TlsParams, TlsVersion, access::METADATA_KEY,
};
use serde_json::Value as Json;
use std::collections::BTreeSet;

const LOCAL_ROOTS: &str = "roots";

/// The resources converted from Envoy's format, and messages about what could not be converted.
#[derive(Default)]
pub(crate) struct Converted {
    pub(crate) resources: Vec<Resource>,
    pub(crate) problems: BTreeSet<String>,
}

/// Converts a response of Envoy resources, keyed by kind and name, into the built-in proxy's format.
pub(crate) fn convert(response: &Json) -> Converted {
    let mut out = Converted::default();
    let all = |kind: &str| response[kind].as_object().into_iter().flatten();
    out.resources.extend(all("secret").filter_map(|(name, value)| secret(name, value)));
    let leaf = all("secret").find(|(_, secret)| secret["tls_certificate"].is_object());
    let leaf = Certificate::Secret(leaf.map_or("", |(name, _)| name).into());
    for (name, value) in all("cluster") {
        match clusters::convert(name, value, &response["endpoints"][name], &leaf) {
            Ok(resources) => out.resources.extend(resources),
            Err(why) => drop(out.problems.insert(format!("{name}: {why}"))),
        }
    }
    for (name, value) in all("listener") {
        match listener(name, value, &leaf, &mut out.problems) {
            Ok(listener) => out.resources.push(Resource::Listener(Box::new(listener))),
            Err(why) => drop(out.problems.insert(format!("{name}: {why}"))),
        }
    }
    out
}

fn secret(name: &str, value: &Json) -> Option<Resource> {
    let inline = |path: &str| at(value, path)["inline_string"].as_str();
    let value = match inline("validation_context.trusted_ca") {
        Some(roots) => SecretValue::Roots(roots.into()),
        None => SecretValue::Certificate(KeyPair {
            chain: Source::Inline(inline("tls_certificate.certificate_chain")?.into()),
            key: Source::Inline(inline("tls_certificate.private_key")?.into()),
        }),
    };
    Some(Resource::Secret(Secret { name: name.into(), value }))
}

fn listener(
    name: &str,
    value: &Json,
    leaf: &Certificate,
    problems: &mut BTreeSet<String>,
) -> Result<Listener, String> {
    let (of_peers, others): (Vec<_>, Vec<_>) = list(value, "filter_chains").iter().partition(|chain| {
        chain["transport_socket"].is_object() && chain["filter_chain_match"]["server_names"].is_array()
    });
    let [local] = others[..] else {
        return Err("it selects among filter chains, which needs a newer agent or Envoy".to_owned());
    };
    let mut chains = vec![chain(local, leaf, ClientAuth::Mesh(LOCAL_ROOTS.into()))?];
    for value in of_peers {
        // A peer's filter chain that cannot be converted is dropped. This is safe, because that peer's clients then fail verification
        // against the local roots.
        let names = list(value, "filter_chain_match.server_names").iter().filter_map(Json::as_str);
        let matches = ChainMatch { server_names: names.map(Into::into).collect(), ..ChainMatch::default() };
        match peer(value).and_then(|clients| chain(value, leaf, clients)) {
            Ok(chain) => chains.push(Chain { matches, ..chain }),
            Err(why) => drop(problems.insert(format!("{}: {why}", matches.server_names.join(", ")))),
        }
    }
    Ok(Listener {
        name: name.into(),
        address: address(value, "address").ok_or("it has no address")?,
        direction: Some(if chains[0].tls.is_some() { Direction::Inbound } else { Direction::Outbound }),
        inspect_tls: (chains.len() > 1).then_some(Ports::ALL),
        chains,
        ..Listener::default()
    })
}

fn chain(value: &Json, leaf: &Certificate, clients: ClientAuth) -> Result<Chain, String> {
    let mut out = Chain::default();
    for filter in list(value, "filters") {
        let settings = &filter["typed_config"];
        match text(settings, "@type").rsplit('.').next().unwrap_or_default() {
            "RBAC" => {
                let rules = match value["metadata"]["filter_metadata"].get(METADATA_KEY) {
                    Some(plan) => serde_json::from_value(plan.clone())
                        .map_err(|e| format!("its access rules need a newer proxy: {e}"))?,
                    None => rbac::convert(&settings["rules"])?,
                };
                out.access = Some(Box::new(Guard { rules, dry_run: None }));
            }
            "ConnectionLimit" => out.max_connections = number(settings, "max_connections"),
            "TcpProxy" => {
                let cluster = settings["cluster"].as_str().ok_or("it has no cluster")?;
                let stat_prefix = text(settings, "stat_prefix").into();
                out.handler = Handler::Tcp(Box::new(Tcp {
                    stat_prefix,
                    cluster: Some(cluster.into()),
                    ..Tcp::default()
                }));
            }
            _ => return Err(format!("{} needs a newer agent or Envoy", text(filter, "name"))),
        }
    }
    let socket = &value["transport_socket"];
    if socket.is_object() != out.access.is_some() {
        return Err("it needs both TLS and access rules, or neither".to_owned());
    }
    if socket.is_object() {
        let (params, certificates) = (params(socket)?, vec![leaf.clone()]);
        out.tls = Some(Box::new(ServerTls { params, certificates, clients, ..ServerTls::default() }));
    }
    Ok(out)
}

/// Returns the name of a transport socket's roots secret, and its SPIFFE ID matchers.
fn validation(socket: &Json) -> (&str, &[Json]) {
    let context = at(socket, "typed_config.common_tls_context.combined_validation_context");
    let matchers = list(context, "default_validation_context.match_typed_subject_alt_names");
    (text(context, "validation_context_sds_secret_config.name"), matchers)
}

fn peer(chain: &Json) -> Result<ClientAuth, String> {
    let (roots, [matcher]) = validation(&chain["transport_socket"]) else {
        return Err("it does not limit the peer to its trust domain".to_owned());
    };
    let identities: Pattern = text(matcher, "matcher.safe_regex.regex").into();
    identities.regex().ok_or("its pattern for identities is invalid")?;
    Ok(ClientAuth::Peer(roots.into(), identities))
}

fn params(socket: &Json) -> Result<TlsParams, String> {
    let params = at(socket, "typed_config.common_tls_context.tls_params");
    let version = |field| match text(params, field) {
        "" | "TLS_AUTO" => Ok(None),
        "TLSv1_0" => Ok(Some(TlsVersion::V1_0)),
        "TLSv1_1" => Ok(Some(TlsVersion::V1_1)),
        "TLSv1_2" => Ok(Some(TlsVersion::V1_2)),
        "TLSv1_3" => Ok(Some(TlsVersion::V1_3)),
        other => Err(format!("unknown TLS version {other}")),
    };
    let out = TlsParams {
        min_version: version("tls_minimum_protocol_version")?,
        max_version: version("tls_maximum_protocol_version")?,
        cipher_suites: list(params, "cipher_suites")
            .iter()
            .filter_map(Json::as_str)
            .map(Into::into)
            .collect(),
        curves: list(params, "ecdh_curves").iter().filter_map(Json::as_str).map(Into::into).collect(),
    };
    match out.is_built_in() {
        true => Ok(out),
        false => Err("the TLS versions and cipher suites of the mesh entry need Envoy".to_owned()),
    }
}

#[cfg(test)]
mod tests;
