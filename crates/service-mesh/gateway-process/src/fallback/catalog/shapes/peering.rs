//! Decodes the responses to cluster peering queries.

use super::{Row, decode, services};
use crate::{
    fallback::catalog::peers::{PeerRead, PeerResponse},
    fallback::table::{HostPort, Target},
};
use serde_json::Value;
use std::collections::BTreeMap;

pub(in crate::fallback::catalog) fn answer(read: &PeerRead, body: &[u8]) -> Result<PeerResponse, String> {
    Ok(match read {
        PeerRead::Mesh => {
            let entries: Vec<Value> = decode(body)?;
            PeerResponse::Mesh(entries.iter().any(|e| e["Peering"]["PeerThroughMeshGateways"] == true))
        }
        PeerRead::Peerings => {
            let all: Vec<Value> = decode(body)?;
            let live = all.iter().filter(|p| !matches!(text(&p["State"]), "DELETING" | "TERMINATED"));
            PeerResponse::Peerings(live.map(|p| (text(&p["Name"]).to_owned(), dialed(p))).collect())
        }
        PeerRead::Exports => {
            let all: Vec<Value> = decode(body)?;
            let supported = all.iter().filter(|e| matches!(text(&e["Namespace"]), "" | "default"));
            let peers = |e: &Value| texts(&e["Consumers"]["Peers"]).map(str::to_owned).collect();
            PeerResponse::Exports(supported.map(|e| (text(&e["Service"]).to_owned(), peers(e))).collect())
        }
        PeerRead::Servers => {
            let rows: Vec<Row> = decode(body)?;
            let host_port = |row: &Row| {
                Row::host_port(&row.lan()?.host, row.service.meta.get("grpc_tls_port")?.parse().ok()?)
            };
            PeerResponse::Servers(rows.iter().filter_map(host_port).collect())
        }
        PeerRead::Chain(_) => PeerResponse::Chain(target(&decode::<Value>(body)?["Chain"])),
        PeerRead::Imports(_) => {
            let names = services(body)?;
            // The name is untrusted input from the peer, and becomes part of a URL path.
            let in_mesh =
                names.iter().filter_map(|n| n.strip_suffix("-sidecar-proxy")).filter(|n| !n.contains('/'));
            PeerResponse::Imports(in_mesh.map(str::to_owned).collect())
        }
        PeerRead::Import { .. } => {
            let mut by_name = BTreeMap::<String, Vec<HostPort>>::new();
            for row in decode::<Vec<Row>>(body)? {
                if let Some(name) = texts(&row.service.connect["PeerMeta"]["SNI"]).next() {
                    let healthy = row.wan().filter(|_| row.no_check(&["critical"]));
                    by_name.entry(name.to_owned()).or_default().extend(healthy);
                }
            }
            PeerResponse::Import(by_name)
        }
    })
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn texts(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
}

/// The server name and addresses of a peering that this cluster dials.
fn dialed(peering: &Value) -> Option<(String, Vec<HostPort>)> {
    let name = Some(text(&peering["PeerServerName"])).filter(|name| !name.is_empty())?;
    let manual = &peering["ManualServerAddresses"];
    let addresses = if texts(manual).next().is_some() { manual } else { &peering["PeerServerAddresses"] };
    let host_port = |address: &str| {
        let (host, port) = address.rsplit_once(':')?;
        Row::host_port(host.trim_matches(['[', ']']), port.parse().ok()?)
    };
    Some((name.to_owned(), texts(addresses).filter_map(host_port).collect()))
}

fn target(chain: &Value) -> Target {
    if matches!(text(&chain["Protocol"]), "http" | "http2" | "grpc") {
        return Target::Http;
    }
    let resolver = &chain["Nodes"][text(&chain["StartNode"])]["Resolver"];
    Target::Tcp(text(&chain["Targets"][text(&resolver["Target"])]["SNI"]).to_owned())
}
