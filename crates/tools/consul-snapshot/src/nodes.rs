//! Converts nodes, services and checks. Each snapshot record holds a full copy of its node, and at most one service or check.

use crate::{Result, convert::Output, damaged, value::Value};
use api::decode::DecodeError;
use catalog::snapshot::Row;
use types::{
    NodeName, PeerName, Str, Tenancy,
    command::Register,
    peering::PeerMeta,
    record::{Node, NodeService},
};

const UNKNOWN_FIELDS_MAX: usize = 16;

#[derive(Default)]
pub(crate) struct Nodes {
    /// The node of the previous record.
    current: Option<(Tenancy, PeerName, NodeName)>,
}

impl Nodes {
    pub(crate) fn register(&mut self, mut record: Value, out: &mut Output<'_>) -> Result<()> {
        let (mut service, check) = (record.take("Service"), record.take("Check"));
        let node = (
            record.tenancy()?.node_scope(),
            PeerName::new(&record.text("PeerName")?),
            record.text("Node")?.into(),
        );
        let (home, peer, name) = node.clone();
        if self.current.replace(node) != self.current {
            record.take("Checks");
            let index = out.index_of(&record)?;
            let read = decode(record, "Node field", &home, &name, out)?;
            out.add(Row::Node(Node {
                id: read.id,
                name: name.clone(),
                address: read.address,
                datacenter: read.datacenter,
                tenancy: home.clone(),
                peer: peer.clone(),
                tagged_addresses: read.tagged_addresses,
                meta: read.node_meta,
                locality: read.locality,
                index,
                ..Default::default()
            }))?;
        }
        let tenancy =
            |row: &Value| Ok::<_, crate::Error>(Tenancy::new(home.partition(), &row.text("Namespace")?));
        let alone = |key, row| Value::Map(vec![(Str::new_static(key), row)]);
        if !service.is_nil() {
            // Drop this field: only the agent that registered the sidecar uses it.
            service.take("LocallyRegisteredAsSidecar");
            let (tenancy, index, meta) = (tenancy(&service)?, out.index_of(&service)?, peer_meta(&service)?);
            let name = format!("{name}/{}", service.text("ID")?);
            let read = decode(alone("Service", service), "Service field", &tenancy, &name, out)?;
            let mut row =
                NodeService { tenancy, peer: peer.clone(), index, ..*read.service.unwrap_or_default() };
            if let Some(meta) = meta.filter(|_| !peer.is_local()) {
                // Drop an imported sidecar's `Config`: proxies do not read it, and storage format 3 cannot hold it.
                row.proxy.get_or_insert_default().config = None;
                row.peer_meta = Some(meta.into());
            }
            out.add(Row::Service(row))?;
        }
        if !check.is_nil() {
            let (tenancy, index, kind) = (tenancy(&check)?, out.index_of(&check)?, check.text("Type")?);
            let id = format!("{name}/{}", check.text("CheckID")?);
            let mut row = decode(alone("Check", check), "Check field", &tenancy, &id, out)?
                .checks
                .pop()
                .unwrap_or_default();
            (row.node, row.kind, row.tenancy, row.peer, row.index) = (name, kind, tenancy, peer, index);
            out.add(Row::Check(row))?;
        }
        Ok(())
    }
}

/// Decodes a catalog registration. An unknown field is removed and reported as a loss. The row itself is kept, because dropping a check
/// could make a failing service look healthy.
fn decode(
    mut record: Value,
    kind: &'static str,
    tenancy: &Tenancy,
    name: &str,
    out: &mut Output<'_>,
) -> Result<Register> {
    for _ in 0..=UNKNOWN_FIELDS_MAX {
        match api::request::register(&record.body()) {
            Err(DecodeError::UnknownField(field)) => {
                remove(&mut record, &field);
                out.losses.add(kind, tenancy, name, format!("{field:?} is unknown; the rest is restored"));
            }
            other => return other.map_err(damaged),
        }
    }
    Err(damaged(format!("it has more than {UNKNOWN_FIELDS_MAX} unknown fields")))
}

/// Removes a field at any depth, except from maps with user-defined keys.
fn remove(value: &mut Value, field: &str) {
    match value {
        Value::List(items) => items.iter_mut().for_each(|item| remove(item, field)),
        Value::Map(fields) => fields.retain_mut(|(key, value)| {
            if !["Meta", "NodeMeta", "Config", "Arguments", "Header"].contains(&key.as_str()) {
                remove(value, field);
            }
            key != field
        }),
        _ => {}
    }
}

fn peer_meta(service: &Value) -> Result<Option<PeerMeta>> {
    let meta = service.get("Connect").get("PeerMeta");
    if meta.is_nil() {
        return Ok(None);
    }
    Ok(Some(PeerMeta {
        sni: meta.texts("SNI")?,
        spiffe_ids: meta.texts("SpiffeID")?,
        protocol: meta.text("Protocol")?,
    }))
}
