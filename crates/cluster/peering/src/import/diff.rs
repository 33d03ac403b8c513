//! Compares a received service with its stored instances.

use super::batch::Batch;
use crate::{
    error::{Refusal, excerpt},
    export::digest,
    limits::{IMPORTED_BYTES_MAX, INSTANCES_MAX},
    names::ServiceKey,
    resource::{VIRTUAL_TAG, decode},
    wire::fields,
};
use std::collections::{BTreeMap, HashMap};
use types::{
    Str,
    record::{CheckServiceNode, Locality, Map, Node, NodeService, ServiceAddress},
};

/// Estimated memory of an instance's rows and index entries without their strings and maps, in bytes.
const INSTANCE_BYTES: usize = 2048;
/// Estimated memory of a map that is not empty, without its entries.
const MAP_BYTES: usize = 512;
/// Estimated memory of a map entry without its strings.
const ENTRY_BYTES: usize = 96;
/// Estimated memory of a tag, excluding its text. A tag is stored three times: in the service, its check and the tag index.
const TAG_BYTES: usize = 128;
/// After this many rejected instances, the rest of the resource is skipped.
const REFUSED_MAX: usize = 10_000;

/// Identifies a service instance by case-folded node name and service ID.
type InstanceKey = (Str, Str);
/// Maps the digest of each instance's protobuf encoding to the instance's key.
pub(super) type Digests = HashMap<u64, InstanceKey>;

/// The number and estimated memory of imported instances.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Usage {
    pub instances: usize,
    pub bytes: usize,
}

pub(super) struct Input<'a> {
    pub key: &'a ServiceKey,
    /// The encoded `ExportedService`.
    pub value: &'a [u8],
    pub stored: &'a [CheckServiceNode],
    pub trust_domain: Option<&'a str>,
    /// The quota available to this service.
    pub room: Usage,
    /// The cached digests of the `stored` instances. Only large services have them.
    pub known: Option<Digests>,
}

#[derive(Default)]
pub(super) struct Outcome {
    pub usage: Usage,
    pub digests: Digests,
    pub refusal: Option<Refusal>,
}

fn key_of(row: &CheckServiceNode) -> InstanceKey {
    (row.node.name.folded(), row.service.id.folded())
}

/// Adds the changes between the received and stored instances to `batch`. Removals go last, so the service never looks empty.
pub(super) fn service(input: Input<'_>, batch: &mut Batch) -> Outcome {
    let Input { key, value, stored, trust_domain, room, known } = input;
    // Each stored instance is set to `None` once it is found among the received ones. Those that remain have been removed by the peer.
    let mut rows: HashMap<_, _> = stored.iter().map(|row| (key_of(row), Some(row))).collect();
    let (mut usage, mut digests) =
        (Usage::default(), Digests::with_capacity(known.as_ref().map_or(0, Digests::len)));
    let mut admit = |bytes: &[u8]| {
        let digest = known.as_ref().map(|_| digest(bytes));
        let unchanged = digest.and_then(|digest| *rows.get(known.as_ref()?.get(&digest)?)?);
        let decoded;
        let row = match unchanged {
            Some(row) => row,
            None => {
                decoded = decode::instance(bytes, key, trust_domain)?;
                &decoded
            }
        };
        let (instance, size) = (key_of(row), size(row));
        if usage.instances == room.instances {
            return Err(Refusal::Limit("instances from one peer", INSTANCES_MAX));
        }
        if usage.bytes + size > room.bytes {
            return Err(Refusal::Limit("bytes of instances from one peer", IMPORTED_BYTES_MAX));
        }
        match rows.insert(instance.clone(), None) {
            Some(None) => {
                return Err(Refusal::Invalid(format!(
                    "instance {:?} is listed twice",
                    excerpt(&row.service.id)
                )));
            }
            Some(Some(old)) if unchanged.is_some() || (is_same(old, row) && !batch.overwrites(&row.node)) => {
            }
            _ => batch.set(key, row.clone()),
        }
        (usage.instances, usage.bytes) = (usage.instances + 1, usage.bytes + size);
        digests.extend(digest.map(|digest| (digest, instance)));
        Ok(())
    };
    let (mut refusal, mut refused) = (None, 0);
    let parsed = fields(value, |field, value| {
        let Err(why) = (if field == 1 { admit(value.bytes()?) } else { Ok(()) }) else { return Ok(()) };
        refused += 1;
        let first = refusal.get_or_insert(why);
        if refused == REFUSED_MAX { Err(first.clone()) } else { Ok(()) }
    });
    for row in stored.iter().filter(|row| rows.get(&key_of(row)).is_some_and(Option::is_some)) {
        batch.remove(key, row);
    }
    Outcome { usage, digests, refusal: refusal.or(parsed.err()) }
}

/// Whether storing `new` would change nothing. Ignores the fields that the catalog fills in: tenancy, indexes and virtual IPs.
fn is_same(stored: &CheckServiceNode, new: &CheckServiceNode) -> bool {
    let same_checks = stored.checks.len() == new.checks.len()
        && stored.checks.iter().zip(&new.checks).all(|(a, b)| a.status == b.status && a.output == b.output);
    same_checks && is_same_node(&stored.node, &new.node) && is_same_service(&stored.service, &new.service)
}

fn is_same_node(stored: &Node, new: &Node) -> bool {
    let Node {
        id,
        name,
        address,
        datacenter,
        tagged_addresses,
        meta,
        locality,
        tenancy: _,
        peer: _,
        index: _,
        unknown: _,
    } = new;
    (id, name, address, datacenter, locality)
        == (&stored.id, &stored.name, &stored.address, &stored.datacenter, &stored.locality)
        && entries(tagged_addresses).eq(entries(&stored.tagged_addresses))
        && entries(meta).eq(entries(&stored.meta))
}

fn is_same_service(stored: &NodeService, new: &NodeService) -> bool {
    let is_imported = |(tag, _): &(&Str, &ServiceAddress)| !tag.starts_with(VIRTUAL_TAG);
    (&new.kind, &new.id, &new.service, &new.address)
        == (&stored.kind, &stored.id, &stored.service, &stored.address)
        && (new.port, new.weights, new.enable_tag_override)
            == (stored.port, stored.weights, stored.enable_tag_override)
        && (&new.locality, &new.proxy) == (&stored.locality, &stored.proxy)
        && (&new.ports, &new.peer_meta) == (&stored.ports, &stored.peer_meta)
        && new.tags.iter().flatten().eq(stored.tags.iter().flatten())
        && entries(&new.meta).eq(entries(&stored.meta))
        && entries(&new.tagged_addresses).eq(entries(&stored.tagged_addresses).filter(is_imported))
}

fn entries<T>(map: &Option<BTreeMap<Str, T>>) -> impl Iterator<Item = (&Str, &T)> {
    map.iter().flatten()
}

/// Estimates the memory of an instance, in bytes. Each instance is charged the full size of its node, even if the node is shared.
pub(super) fn size(row: &CheckServiceNode) -> usize {
    fn map<T>(map: &Option<BTreeMap<Str, T>>, len: impl Fn(&T) -> usize) -> usize {
        let entries: usize = entries(map).map(|(key, value)| ENTRY_BYTES + key.len() + len(value)).sum();
        if entries == 0 { 0 } else { MAP_BYTES + entries }
    }
    let texts = |texts: &Option<Map>| map(texts, |text| text.len());
    let locality =
        |locality: &Option<Locality>| locality.as_ref().map_or(0, |l| l.region.len() + l.zone.len());
    let (node, service) = (&row.node, &row.service);
    let proxy = service.proxy.as_ref().map_or(0, |proxy| {
        MAP_BYTES + proxy.destination_service_name.len() + proxy.destination_service_id.len()
    });
    let peer_meta = service.peer_meta.iter().flat_map(|meta| meta.sni.iter().chain(&meta.spiffe_ids));
    let names = peer_meta.chain(service.ports.iter().map(|port| &port.name));
    INSTANCE_BYTES
        + names.map(|name| ENTRY_BYTES + name.len()).sum::<usize>()
        + 2 * (node.name.len() + service.id.len() + service.service.len())
        + (node.address.len() + node.datacenter.len() + service.address.len())
        + (texts(&node.tagged_addresses) + texts(&node.meta) + texts(&service.meta))
        + map(&service.tagged_addresses, |tagged| tagged.address.len())
        + service.tags.iter().flatten().map(|tag| TAG_BYTES + tag.len()).sum::<usize>()
        + (locality(&node.locality) + locality(&service.locality) + proxy)
}
