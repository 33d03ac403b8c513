//! Encodes `ExportedService`. Only the fields written here reach a peer. Check output and definitions, proxy settings and indexes do not.

use super::{OVERALL_CHECK, VIRTUAL_TAG, worst_status};
use crate::wire::Writer;
use prost::bytes::Bytes;
use types::{
    peering::{PeerMeta, SIDECAR_SUFFIX},
    record::{CheckServiceNode, Locality, Map, Node, NodeService, ServiceKind},
};

/// Encodes the instances of an ordinary service under its name on the wire.
pub fn service(name: &str, rows: &[CheckServiceNode]) -> Bytes {
    let mut out = Writer::default();
    for row in rows.iter().filter(|row| row.service.kind == ServiceKind::Typical) {
        let service = &row.service;
        instance(&mut out, row, name, &service.id, |out| {
            service.tags.iter().flatten().for_each(|tag| out.element(4, tag));
            map(out, 6, service.meta.as_ref());
            out.int(9, service.enable_tag_override.into());
        });
    }
    out.0.into()
}

/// Encodes the synthetic sidecar of a service: one instance for each mesh gateway, with the gateway's addresses and health.
pub(crate) fn sidecar(destination: &str, gateways: &[CheckServiceNode], meta: &PeerMeta) -> Bytes {
    let (mut out, name) = (Writer::default(), format!("{destination}{SIDECAR_SUFFIX}"));
    for (number, gateway) in gateways.iter().enumerate() {
        instance(&mut out, gateway, &name, &format!("{name}-instance-{number}"), |out| {
            out.text(1, ServiceKind::ConnectProxy.as_str());
            out.message(11, |proxy| {
                proxy.text(1, destination);
                proxy.text(2, &format!("{destination}-instance-{number}"));
            });
            out.message(12, |connect| {
                connect.message(4, |out| {
                    meta.sni.iter().for_each(|sni| out.element(1, sni));
                    meta.spiffe_ids.iter().for_each(|id| out.element(2, id));
                    out.text(3, &meta.protocol);
                });
            });
        });
    }
    out.0.into()
}

/// Encodes one instance. `rest` writes the service fields that differ between ordinary services and sidecars.
fn instance(out: &mut Writer, row: &CheckServiceNode, name: &str, id: &str, rest: impl FnOnce(&mut Writer)) {
    out.message(1, |out| {
        out.message(1, |out| node(out, &row.node));
        out.message(2, |out| {
            out.text(2, id);
            out.text(3, name);
            endpoint(out, &row.service);
            rest(out);
        });
        if let Some(status) = worst_status(row) {
            out.message(3, |out| {
                out.text(1, &row.node.name);
                out.message(2, |check_id| {
                    [id, ":", OVERALL_CHECK]
                        .iter()
                        .for_each(|part| check_id.0.extend_from_slice(part.as_bytes()));
                });
                out.text(3, OVERALL_CHECK);
                out.text(4, status);
                out.text(7, id);
                out.text(8, name);
                out.message(13, |_tenancy| {});
            });
        }
    });
}

fn node(out: &mut Writer, node: &Node) {
    out.text(1, &node.id);
    out.text(2, &node.name);
    out.text(3, &node.address);
    out.text(4, &node.datacenter);
    map(out, 5, node.tagged_addresses.as_ref());
    map(out, 6, node.meta.as_ref());
    locality(out, 10, node.locality.as_ref());
}

fn endpoint(out: &mut Writer, service: &NodeService) {
    out.text(5, &service.address);
    out.int(7, service.port);
    out.message(8, |out| {
        out.int(1, service.weights.passing);
        out.int(2, service.weights.warning);
    });
    // The peering protocol has no field for named ports, so send them as tagged addresses.
    let service = types::legacy::services::as_released(service);
    for (tag, address) in
        service.tagged_addresses.iter().flatten().filter(|(tag, _)| !tag.starts_with(VIRTUAL_TAG))
    {
        out.message(15, |entry| {
            entry.text(1, tag);
            entry.message(2, |out| {
                out.text(1, &address.address);
                out.int(2, address.port);
            });
        });
    }
    out.message(16, |_tenancy| {});
    out.text(17, &service.socket_path);
    locality(out, 19, service.locality.as_ref());
}

fn map(out: &mut Writer, field: u64, map: Option<&Map>) {
    for (key, value) in map.into_iter().flatten() {
        out.message(field, |entry| {
            entry.text(1, key);
            entry.text(2, value);
        });
    }
}

fn locality(out: &mut Writer, field: u64, locality: Option<&Locality>) {
    if let Some(locality) = locality {
        out.message(field, |out| {
            out.text(1, &locality.region);
            out.text(2, &locality.zone);
        });
    }
}
