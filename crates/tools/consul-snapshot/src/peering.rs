//! The records that are protobuf messages: peerings with their secrets and trust bundles, and the resources of `/api/`.

use crate::{Result, convert::Output, damaged, records::Kind, value::Value};
use catalog::snapshot::Row;
use prost::Message;
use serde::Serialize;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use types::{
    SecretToken, Str, Tenancy,
    names::fold,
    peering::{Peering, PeeringSecrets, PeeringState, Remote, TrustBundle},
    record::Locality,
};

/// The maximum message size in bytes. Decoding needs up to twelve times as much memory.
const MESSAGE_BYTES_MAX: usize = 4 << 20;
const DELETING: i32 = 5;
const TERMINATED: i32 = 6;

/// Declares protobuf messages with only the fields that conversion reads, named as `snapshot decode` prints them.
macro_rules! messages {
    ($($name:ident { $($field:ident $shown:literal: $type:ty = ($($prost:tt)*),)* })*) => {$(
        #[derive(Message, Serialize)]
        struct $name { $(#[prost($($prost)*)] #[serde(rename = $shown)] $field: $type,)* }
    )*};
}

messages! {
    PeeringMessage {
        id "ID": String = (string, tag = "1"),
        name "Name": String = (string, tag = "2"),
        partition "Partition": String = (string, tag = "3"),
        deleted_at "DeletedAt": Option<Timestamp> = (message, optional, tag = "4"),
        meta "Meta": BTreeMap<String, String> = (btree_map = "string, string", tag = "5"),
        state "State": i32 = (int32, tag = "6"),
        peer_id "PeerID": String = (string, tag = "7"),
        ca_pems "PeerCAPems": Vec<String> = (string, repeated, tag = "8"),
        server_name "PeerServerName": String = (string, tag = "9"),
        addresses "PeerServerAddresses": Vec<String> = (string, repeated, tag = "10"),
        create "CreateIndex": u64 = (uint64, tag = "11"),
        modify "ModifyIndex": u64 = (uint64, tag = "12"),
        remote "Remote": Option<RemoteMessage> = (message, optional, tag = "17"),
        manual_addresses "ManualServerAddresses": Vec<String> = (string, repeated, tag = "18"),
    }
    Timestamp {
        seconds "seconds": i64 = (int64, tag = "1"),
    }
    RemoteMessage {
        partition "Partition": String = (string, tag = "1"),
        datacenter "Datacenter": String = (string, tag = "2"),
        locality "Locality": Option<LocalityMessage> = (message, optional, tag = "3"),
    }
    LocalityMessage {
        region "Region": String = (string, tag = "1"),
        zone "Zone": String = (string, tag = "2"),
    }
    BundleMessage {
        trust_domain "TrustDomain": String = (string, tag = "1"),
        peer "PeerName": String = (string, tag = "2"),
        partition "Partition": String = (string, tag = "3"),
        roots "RootPEMs": Vec<String> = (string, repeated, tag = "4"),
        exported_partition "ExportedPartition": String = (string, tag = "5"),
        create "CreateIndex": u64 = (uint64, tag = "6"),
        modify "ModifyIndex": u64 = (uint64, tag = "7"),
    }
    SecretsMessage {
        id "PeerID": String = (string, tag = "1"),
        establishment "establishment": Option<Secrets> = (message, optional, tag = "2"),
        stream "stream": Option<Secrets> = (message, optional, tag = "3"),
    }
    Secrets {
        current "SecretID": String = (string, tag = "1"),
        pending "PendingSecretID": String = (string, tag = "2"),
    }
    Resource {
        id "id": Option<ResourceId> = (message, optional, tag = "1"),
    }
    ResourceId {
        name "name": String = (string, tag = "2"),
        kind "type": Option<ResourceType> = (message, optional, tag = "3"),
        tenancy "tenancy": Option<ResourceTenancy> = (message, optional, tag = "4"),
    }
    ResourceType {
        group "group": String = (string, tag = "1"),
        kind "kind": String = (string, tag = "3"),
    }
    ResourceTenancy {
        partition "partition": String = (string, tag = "1"),
        namespace "namespace": String = (string, tag = "2"),
    }
}

fn decode<T: Message + Default>(record: &Value) -> Result<T> {
    let bytes = record.as_bytes("it")?;
    if bytes.len() > MESSAGE_BYTES_MAX {
        return Err(damaged(format!("it is larger than {MESSAGE_BYTES_MAX} bytes")));
    }
    T::decode(bytes).map_err(damaged)
}

/// A record as `snapshot decode` shows it.
pub(crate) fn show(kind: Kind, record: &Value) -> Result<Json> {
    Ok(match kind {
        Kind::Peering => json!(decode::<PeeringMessage>(record)?),
        Kind::PeeringTrustBundle => json!(decode::<BundleMessage>(record)?),
        Kind::PeeringSecret => json!({ "PeerID": decode::<SecretsMessage>(record)?.id }),
        _ => json!(decode::<Resource>(record)?),
    })
}

pub(crate) fn resource(record: &Value, out: &mut Output<'_>) -> Result<()> {
    let id = decode::<Resource>(record)?.id.unwrap_or_default();
    let (ResourceType { group, kind }, tenancy) =
        (id.kind.unwrap_or_default(), id.tenancy.unwrap_or_default());
    let reason = match group.as_str() {
        _ if kind.starts_with("Computed") => return Ok(()),
        "multicluster" => {
            "it would export services, which it does not in Consul; write it again if that is wanted"
        }
        _ => "its type is not supported",
    };
    let tenancy = Tenancy::new(&tenancy.partition, &tenancy.namespace);
    out.losses.add("Resource", &tenancy, &format!("{group}/{kind}/{}", id.name), reason);
    Ok(())
}

fn texts(texts: Vec<String>) -> Vec<Str> {
    texts.into_iter().map(Str::from).collect()
}

fn partition(name: &str) -> Str {
    Str::new(Tenancy::new(name, "").partition())
}

#[derive(Default)]
pub(crate) struct Peerings {
    peerings: Vec<Peering>,
    /// Keyed by peering ID.
    secrets: BTreeMap<Str, PeeringSecrets>,
    /// Keyed by partition and peer.
    bundles: BTreeMap<(Str, Str), TrustBundle>,
}

impl Peerings {
    pub(crate) fn peering(&mut self, record: &Value, out: &mut Output<'_>) -> Result<()> {
        let read: PeeringMessage = decode(record)?;
        let deleted_at_s = read.deleted_at.and_then(|at| u64::try_from(at.seconds).ok()).filter(|s| *s > 0);
        // Map Consul's active and failing states to `Establishing`, because Praetor does not persist the health of a peering's stream.
        let state = match read.state {
            TERMINATED => PeeringState::Terminated,
            state if state == DELETING || deleted_at_s.is_some() => PeeringState::Deleting,
            _ if read.peer_id.is_empty() => PeeringState::Pending,
            _ => PeeringState::Establishing,
        };
        let remote = read.remote.unwrap_or_default();
        self.peerings.push(Peering {
            id: read.id.into(),
            name: fold(&read.name),
            partition: partition(&read.partition),
            meta: read.meta.into_iter().map(|(key, value)| (key.into(), value.into())).collect(),
            state,
            peer_id: read.peer_id.into(),
            peer_ca_pems: texts(read.ca_pems),
            peer_server_name: read.server_name.into(),
            peer_server_addresses: texts(read.addresses),
            manual_server_addresses: texts(read.manual_addresses),
            remote: Remote {
                partition: remote.partition.into(),
                datacenter: remote.datacenter.into(),
                locality: remote
                    .locality
                    .map(|at| Locality { region: at.region.into(), zone: at.zone.into() }),
            },
            deleted_at_ms: deleted_at_s.map(|s| s.min(u32::MAX.into()) * 1000),
            index: out.raft_index(read.create, read.modify)?,
            ..Default::default()
        });
        Ok(())
    }

    pub(crate) fn bundle(&mut self, record: &Value, out: &mut Output<'_>) -> Result<()> {
        let read: BundleMessage = decode(record)?;
        let bundle = TrustBundle {
            peer: fold(&read.peer),
            partition: partition(&read.partition),
            trust_domain: fold(&read.trust_domain),
            root_pems: texts(read.roots),
            exported_partition: partition(&read.exported_partition),
            index: out.raft_index(read.create, read.modify)?,
            ..Default::default()
        };
        self.bundles.insert((bundle.partition.clone(), bundle.peer.clone()), bundle);
        Ok(())
    }

    pub(crate) fn secrets(&mut self, record: &Value) -> Result<()> {
        let read: SecretsMessage = decode(record)?;
        let stream = read.stream.unwrap_or_default();
        let secrets = PeeringSecrets {
            establishment: SecretToken::new(read.establishment.unwrap_or_default().current),
            pending: SecretToken::new(stream.pending),
            active: SecretToken::new(stream.current),
        };
        self.secrets.insert(read.id.into(), secrets);
        Ok(())
    }

    pub(crate) fn finish(mut self, out: &mut Output<'_>) -> Result<()> {
        // Drop a trust bundle if another peer has the same trust domain but different roots. Proxies keep one root set per trust domain, so
        // such peers could impersonate each other.
        let mut roots_of_domain = BTreeMap::new();
        for peering in self.peerings {
            let bundle = self.bundles.remove(&(peering.partition.clone(), peering.name.clone()));
            let bundle = bundle.filter(|_| peering.is_live()).filter(|bundle| {
                let roots: BTreeSet<Str> = bundle.root_pems.iter().map(|pem| Str::new(pem.trim())).collect();
                let domain = (bundle.partition.clone(), bundle.trust_domain.clone());
                let agrees = *roots_of_domain.entry(domain).or_insert_with(|| roots.clone()) == roots;
                if !agrees {
                    let reason = "another peer has the same trust domain with different roots";
                    out.losses.add(
                        "Trust bundle",
                        &Tenancy::new(&bundle.partition, ""),
                        &bundle.peer,
                        reason,
                    );
                }
                agrees
            });
            let secrets =
                self.secrets.remove(&peering.id).filter(|_| peering.state != PeeringState::Terminated);
            out.add(Row::Peering { peering, secrets: secrets.unwrap_or_default(), bundle })?;
        }
        Ok(())
    }
}
