//! Decodes and validates an instance of `ExportedService`.
//!
//! Only the fields read here are imported. In particular a peer cannot set an owner, a socket path, proxy settings or `Connect.Native`.

use super::{OVERALL_CHECK, VIRTUAL_TAG, worse};
use crate::{
    error::{Refusal, excerpt},
    limits::{INSTANCE_BYTES_MAX, MAP_ENTRIES_MAX, MAP_TEXT_LEN_MAX, SPIFFE_IDS_MAX},
    names::{ServiceKey, is_host, is_host_name},
    wire::{Value, fields},
};
use connect_ca::SpiffeId;
use std::{collections::BTreeMap, sync::Arc};
use types::{
    Str,
    peering::PeerMeta,
    record::{
        CheckServiceNode, HealthCheck, Locality, Node, NodeService, ServiceAddress, ServiceKind, Weights,
        status,
    },
    text::is_uuid,
    validate::limits::{self, TAGS_MAX},
};

/// Decodes an instance of the service `key`. A sidecar needs the peer's `trust_domain`.
///
/// The instance's checks are collapsed into one check with the worst status, so a peer cannot create node checks that would affect other
/// instances.
pub(crate) fn instance(
    bytes: &[u8],
    key: &ServiceKey,
    trust_domain: Option<&str>,
) -> Result<CheckServiceNode, Refusal> {
    if bytes.len() > INSTANCE_BYTES_MAX {
        return Err(Refusal::Limit("bytes in an instance", INSTANCE_BYTES_MAX));
    }
    let (mut node, mut service) = (Node::default(), NodeService::default());
    let (mut worst, mut in_maintenance) = (None, false);
    let parsed = fields(bytes, |field, value| {
        match field {
            1 => read_node(value.bytes()?, &mut node)?,
            2 => read_service(value.bytes()?, key, trust_domain, &mut service)?,
            3 => {
                let reported = text_field(value.bytes()?, 4)?;
                in_maintenance |= reported == status::MAINTENANCE;
                worst = worse(worst, reported);
            }
            _ => {}
        }
        Ok(())
    });
    parsed.and_then(|()| check_complete(&node, &service)).map_err(|why| {
        let (id, node) = (excerpt(&service.id), excerpt(&node.name));
        Refusal::Invalid(format!("instance {id:?} on node {node:?}: {why}"))
    })?;
    let check = worst.map(|status| HealthCheck {
        node: node.name.clone(),
        check_id: format!("{}:{OVERALL_CHECK}", service.id).into(),
        name: Str::new_static(OVERALL_CHECK),
        status: Str::new_static(status),
        output: Str::new_static(if in_maintenance { status::MAINTENANCE } else { "" }),
        service_id: service.id.clone(),
        service_name: service.service.clone(),
        ..HealthCheck::default()
    });
    let checks = check.into_iter().map(Arc::new).collect();
    Ok(CheckServiceNode { node: Arc::new(node), service: Arc::new(service), checks })
}

/// Checks an instance's required fields. A sidecar's address must also be an IP or host name, because proxies dial it.
fn check_complete(node: &Node, service: &NodeService) -> Result<(), Refusal> {
    if node.name.is_empty() || service.id.is_empty() {
        return Err(Refusal::invalid("node name or service ID is missing"));
    }
    let address = if service.address.is_empty() { &node.address } else { &service.address };
    if service.kind == ServiceKind::ConnectProxy && !address.is_empty() && !is_host(address) {
        return Err(Refusal::Invalid(format!("{:?} is not an IP address or host name", excerpt(address))));
    }
    Ok(())
}

fn read_node(bytes: &[u8], node: &mut Node) -> Result<(), Refusal> {
    fields(bytes, |field, value| {
        match field {
            1 => node.id = Some(value.text()?).filter(|id| is_uuid(id)).map(Str::new).unwrap_or_default(),
            2 => node.name = name("node name", value)?.into(),
            3 => node.address = name("node address", value)?,
            4 => node.datacenter = name("datacenter", value)?.into(),
            5 => entry(value, &mut node.tagged_addresses, |_, address| host(address))?,
            6 => entry(value, &mut node.meta, |_, text| map_text(text).map(Some))?,
            10 => node.locality = Some(locality(value)?),
            _ => {}
        }
        Ok(())
    })
}

fn read_service(
    bytes: &[u8],
    key: &ServiceKey,
    trust_domain: Option<&str>,
    service: &mut NodeService,
) -> Result<(), Refusal> {
    let (mut kind, mut proxy, mut connect) = ("", &[][..], &[][..]);
    let tags = service.tags.insert(Vec::new());
    fields(bytes, |field, value| {
        match field {
            1 => kind = value.text()?,
            2 => service.id = name("service ID", value)?.into(),
            4 if tags.len() == TAGS_MAX => return Err(Refusal::Limit("tags", TAGS_MAX)),
            4 => tags.push(Str::new(value.text()?)),
            5 => service.address = name("address", value)?,
            6 => entry(value, &mut service.meta, |_, text| map_text(text).map(Some))?,
            7 => service.port = number("port", value)?,
            8 => service.weights = weights(value)?,
            9 => service.enable_tag_override = value.int()? != 0,
            11 => proxy = value.bytes()?,
            12 => connect = value.bytes()?,
            15 => entry(value, &mut service.tagged_addresses, tagged_address)?,
            19 => service.locality = Some(locality(value)?),
            _ => {}
        }
        Ok(())
    })?;
    let ports = types::service_ports::accept(Vec::new(), &mut service.port, &mut service.tagged_addresses);
    service.ports = ports.map_err(|why| Refusal::Invalid(why.to_string()))?;
    service.service = key.name.clone().into();
    service.kind = ServiceKind::parse(kind);
    match (&service.kind, key.destination()) {
        (ServiceKind::Typical, None) => Ok(()),
        (ServiceKind::ConnectProxy, Some(destination)) => {
            let trust_domain =
                trust_domain.ok_or_else(|| Refusal::invalid("the peer has no trust bundle"))?;
            service.peer_meta = Some(Arc::new(peer_meta(connect, trust_domain)?));
            let settings = service.proxy.get_or_insert_default();
            // Derive the destination from the resource name, so that a sidecar is removed together with its service.
            settings.destination_service_name = Str::new(destination);
            let id = Value::Delimited(text_field(proxy, 2)?.as_bytes());
            settings.destination_service_id = name("destination service ID", id)?;
            Ok(())
        }
        _ => Err(Refusal::Invalid(format!("kind {:?} is not allowed under this name", excerpt(kind)))),
    }
}

/// Reads `Connect.PeerMeta`. Its SNIs and SPIFFE IDs become Envoy cluster names and SAN matchers, so they must be in the peer's trust
/// domain.
fn peer_meta(connect: &[u8], trust_domain: &str) -> Result<PeerMeta, Refusal> {
    let foreign = |what: &str, text: &str| {
        Refusal::Invalid(format!("{what} {:?} is not valid in trust domain {trust_domain}", excerpt(text)))
    };
    let suffix = format!(".external.{trust_domain}");
    let mut meta = PeerMeta { protocol: Str::new_static("tcp"), ..PeerMeta::default() };
    let mut read = |field, value: Value<'_>| {
        match field {
            1 => {
                let sni = value.text()?;
                if !is_host_name(sni) || !sni.to_ascii_lowercase().ends_with(&suffix) {
                    return Err(foreign("SNI", sni));
                }
                meta.sni.push(Str::new(sni));
            }
            2 if meta.spiffe_ids.len() == SPIFFE_IDS_MAX => {
                return Err(Refusal::Limit("SPIFFE IDs", SPIFFE_IDS_MAX));
            }
            // Skip SPIFFE IDs with an empty datacenter, which match no certificate.
            // Consul sends them for a TCP service that fails over to a peer.
            2 if value.text()?.contains("/dc//svc/") => {}
            2 => {
                let id = value.text()?;
                let is_plain = id.len() <= MAP_TEXT_LEN_MAX && id.bytes().all(|b| b.is_ascii_graphic());
                let is_own = |id: SpiffeId| id.trust_domain == trust_domain && id.datacenter().is_some();
                if !is_plain || !id.starts_with("spiffe://") || !SpiffeId::parse(id).is_ok_and(is_own) {
                    return Err(foreign("SPIFFE ID", id));
                }
                meta.spiffe_ids.push(Str::new(id));
            }
            // Import the protocol only if it is HTTP-based, because proxies treat all others as TCP.
            3 if service_config::is_http(value.text()?) => meta.protocol = Str::new(value.text()?),
            _ => {}
        }
        Ok(())
    };
    fields(connect, |field, value| if field == 4 { fields(value.bytes()?, &mut read) } else { Ok(()) })?;
    if meta.sni.len() != 1 || meta.spiffe_ids.is_empty() {
        return Err(Refusal::invalid("PeerMeta needs exactly one SNI and at least one SPIFFE ID"));
    }
    Ok(meta)
}

fn text_field(message: &[u8], wanted: u64) -> Result<&str, Refusal> {
    let mut found = "";
    fields(
        message,
        |field, value| if field == wanted { value.text().map(|text| found = text) } else { Ok(()) },
    )?;
    Ok(found)
}

/// Decodes one protobuf map entry into `map`. `read` converts the value, or returns `None` to skip the entry.
fn entry<T>(
    entry: Value<'_>,
    map: &mut Option<BTreeMap<Str, T>>,
    read: impl FnOnce(&str, Value<'_>) -> Result<Option<T>, Refusal>,
) -> Result<(), Refusal> {
    let (mut key, mut content) = (Str::default(), Value::Delimited(&[]));
    fields(entry.bytes()?, |field, value| {
        match field {
            1 => key = map_text(value)?,
            2 => content = value,
            _ => {}
        }
        Ok(())
    })?;
    let Some(content) = read(&key, content)? else { return Ok(()) };
    let map = map.get_or_insert_default();
    map.insert(key, content);
    if map.len() > MAP_ENTRIES_MAX { Err(Refusal::Limit("map entries", MAP_ENTRIES_MAX)) } else { Ok(()) }
}

fn map_text(value: Value<'_>) -> Result<Str, Refusal> {
    match value.text()? {
        text if text.len() > MAP_TEXT_LEN_MAX => {
            Err(Refusal::Limit("bytes in a map entry", MAP_TEXT_LEN_MAX))
        }
        text => Ok(Str::new(text)),
    }
}

fn name(what: &'static str, value: Value<'_>) -> Result<Str, Refusal> {
    let text = value.text()?;
    limits::name(what, text).map(|()| Str::new(text)).map_err(|why| Refusal::Invalid(why.to_string()))
}

/// A tagged address; `None` if it is neither an IP address nor a host name.
fn host(value: Value<'_>) -> Result<Option<Str>, Refusal> {
    Ok(Some(value.text()?).filter(|text| text.is_empty() || is_host(text)).map(Str::new))
}

fn number(what: &str, value: Value<'_>) -> Result<i64, Refusal> {
    match value.int()? {
        number @ 0..=65_535 => Ok(number),
        number => Err(Refusal::Invalid(format!("{what} {number} is out of range"))),
    }
}

fn weights(value: Value<'_>) -> Result<Weights, Refusal> {
    let mut weights = Weights { passing: 1, warning: 0 };
    fields(value.bytes()?, |field, value| {
        match field {
            1 => weights.passing = number("weight", value)?.max(1),
            2 => weights.warning = number("weight", value)?,
            _ => {}
        }
        Ok(())
    })?;
    Ok(weights)
}

fn tagged_address(tag: &str, value: Value<'_>) -> Result<Option<ServiceAddress>, Refusal> {
    if tag.starts_with(VIRTUAL_TAG) {
        return Ok(None);
    }
    let (mut address, mut port) = (Some(Str::default()), Some(0));
    fields(value.bytes()?, |field, value| {
        match field {
            1 => address = host(value)?,
            2 => port = number("port", value).ok(),
            _ => {}
        }
        Ok(())
    })?;
    Ok(address.zip(port).map(|(address, port)| ServiceAddress { address, port }))
}

fn locality(value: Value<'_>) -> Result<Locality, Refusal> {
    let mut locality = Locality::default();
    fields(value.bytes()?, |field, value| {
        match field {
            1 => locality.region = name("region", value)?,
            2 => locality.zone = name("zone", value)?,
            _ => {}
        }
        Ok(())
    })?;
    Ok(locality)
}
