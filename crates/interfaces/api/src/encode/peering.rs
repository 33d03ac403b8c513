//! The JSON encoding of peerings.

use super::{
    string, string_map, strings,
    writer::{Object, key},
};
use crate::time::rfc3339;
use types::{
    Str,
    peering::{PeerMeta, Peering, StreamStatus},
};

/// Encodes a peering, including its stream status if the leader reported it.
pub fn peering(out: &mut Vec<u8>, p: &Peering, stream: Option<&StreamStatus>) {
    let mut o = Object::open(out);
    o.str(key!("ID"), &p.id);
    o.str(key!("Name"), &p.name);
    if p.partition != "default" {
        o.str(key!("Partition"), &p.partition);
    }
    if p.deleted_at_ms.is_some() {
        time(o.value(key!("DeletedAt")), p.deleted_at_ms);
    }
    if !p.meta.is_empty() {
        string_map(o.value(key!("Meta")), &p.meta);
    }
    o.str(key!("State"), stream.filter(|_| p.is_live()).map_or(p.state, |s| s.state).as_str());
    o.str_omit(key!("PeerID"), &p.peer_id);
    list_omit(&mut o, key!("PeerCAPems"), &p.peer_ca_pems);
    o.str_omit(key!("PeerServerName"), &p.peer_server_name);
    list_omit(&mut o, key!("PeerServerAddresses"), &p.peer_server_addresses);
    list_omit(&mut o, key!("ManualServerAddresses"), &p.manual_server_addresses);
    stream_status(o.value(key!("StreamStatus")), stream.unwrap_or(&StreamStatus::default()));
    o.index(p.index);
    let mut remote = Object::open(o.value(key!("Remote")));
    remote.str(key!("Partition"), &p.remote.partition);
    remote.str(key!("Datacenter"), &p.remote.datacenter);
    if let Some(l) = &p.remote.locality {
        let mut locality = Object::open(remote.value(key!("Locality")));
        locality.str(key!("Region"), &l.region);
        locality.str(key!("Zone"), &l.zone);
        locality.close();
    }
    remote.close();
    o.close();
}

fn stream_status(out: &mut Vec<u8>, s: &StreamStatus) {
    let mut o = Object::open(out);
    for (key, names) in [(key!("ImportedServices"), &s.imported), (key!("ExportedServices"), &s.exported)] {
        match names.is_empty() {
            true => o.value(key).extend_from_slice(b"null"),
            false => strings(o.value(key), names),
        }
    }
    time(o.value(key!("LastHeartbeat")), s.last_heartbeat_ms);
    time(o.value(key!("LastReceive")), s.last_receive_ms);
    time(o.value(key!("LastSend")), s.last_send_ms);
    if let Some(e) = &s.last_error {
        let mut error = Object::open(o.value(key!("LastError")));
        error.str(key!("Message"), &e.message);
        error.str(key!("Remedy"), &e.remedy);
        time(error.value(key!("Time")), Some(e.at_ms));
        error.close();
    }
    o.close();
}

/// `Connect.PeerMeta` of an imported sidecar.
pub(super) fn peer_meta(out: &mut Vec<u8>, meta: &PeerMeta) {
    let mut o = Object::open(out);
    list_omit(&mut o, key!("SNI"), &meta.sni);
    list_omit(&mut o, key!("SpiffeID"), &meta.spiffe_ids);
    o.str_omit(key!("Protocol"), &meta.protocol);
    o.close();
}

fn list_omit(o: &mut Object<'_>, key: &[u8], list: &[Str]) {
    if !list.is_empty() {
        strings(o.value(key), list);
    }
}

fn time(out: &mut Vec<u8>, unix_ms: Option<u64>) {
    match unix_ms {
        Some(ms) => string(out, &rfc3339(i64::try_from(ms).unwrap_or(i64::MAX))),
        None => out.extend_from_slice(b"null"),
    }
}
