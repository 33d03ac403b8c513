//! Snapshots that Consul saved.

use super::{entry, fixture, load, unpack};
use catalog::{Store, snapshot::Writer};
use connect_ca::Signer;
use serde_json::Value;
use types::{PeerName, Tenancy, entry::EntryBody, peering::PeeringState};

fn rich() -> (Store, Value) {
    let (store, losses) = load(&unpack("rich.snap")).expect("the fixture is intact");
    assert_eq!(losses, [""; 0]);
    let answers = std::fs::read(fixture("rich.json")).expect("the fixture exists");
    (store, serde_json::from_slice(&answers).expect("the fixture is JSON"))
}

/// Removes unset values, and fields that Praetor derives or rounds.
fn comparable(value: &mut Value) {
    match value {
        Value::Object(fields) => fields.retain(|key, value| {
            comparable(value);
            let derived = matches!(key.as_str(), "Hash" | "Status" | "ModifyIndex") && !value.is_string();
            !(derived || key.ends_with("ateTime") || types::unknown_fields::is_ignored(value))
        }),
        Value::Array(items) => items.iter_mut().for_each(comparable),
        _ => {}
    }
}

#[test]
fn every_kind_of_config_entry_reads_as_in_consul() {
    let (store, answers) = rich();
    let lists = answers.as_object().unwrap().iter().filter(|(path, _)| path.starts_with("/v1/config/"));
    assert_eq!(lists.clone().count(), 16);
    for mut consul in lists.flat_map(|(_, list)| list.as_array().unwrap().clone()) {
        let (kind, name) = (consul["Kind"].as_str().unwrap(), consul["Name"].as_str().unwrap_or("mesh"));
        let mut text = Vec::new();
        api::entry::encode(&mut text, &entry(&store, kind, name).unwrap());
        let mut ours: Value = serde_json::from_slice(&text).unwrap();
        comparable(&mut consul);
        comparable(&mut ours);
        assert_eq!(ours, consul);
    }
}

#[test]
fn peerings_keep_their_secrets_bundles_and_imports() {
    let (store, _) = rich();
    for (name, state) in [("far", PeeringState::Establishing), ("near", PeeringState::Pending)] {
        let peering = store.peering_named("default", name).unwrap();
        assert_eq!((peering.state, peering.remote.datacenter.as_str()), (state, name));
        assert_eq!(store.peering_secrets(&peering.id).unwrap().active.expose().len(), 36);
        assert_eq!(store.trust_bundle(&peering.id).unwrap().root_pems.len(), 1);
        assert_eq!(store.imported_names(&peering.id), [("default".into(), "api".into())]);
        let ids = ["api-sidecar-proxy-instance-0", "api-sidecar-proxy"];
        let sidecar = ids
            .iter()
            .find_map(|id| store.service_on(&Tenancy::default(), &PeerName::new(name), "remote", id));
        assert!(sidecar.unwrap().peer_meta.as_ref().unwrap().spiffe_ids[0].ends_with("/svc/api"));
    }
}

#[test]
fn the_key_that_signs_leaves_is_found_after_a_rotation_and_in_a_secondary() {
    for (name, key_type, signs_with_root) in [("rich.snap", "rsa", true), ("secondary.snap", "ec", false)] {
        let (store, losses) = load(&unpack(name)).unwrap();
        let (provider, active) =
            (store.ca_provider_state().unwrap(), store.ca().unwrap().1.iter().find(|r| r.active).unwrap());
        let signer = Signer::read(&provider.root_pem, &provider.private_key_pem).unwrap();
        assert_eq!((signer.key_id(), signer.key_kind().name()), (active.signing_key_id.as_str(), key_type));
        assert_eq!((provider.root_pem == active.root_cert, losses.len()), (signs_with_root, 0));
    }
}

#[test]
fn a_snapshot_of_consul_1_7_is_restored_whole() {
    let (store, losses) = load(&unpack("1.7.snap")).unwrap();
    assert_eq!(store.node(&Tenancy::default(), &PeerName::default(), "ext").unwrap().index.modify, 1);
    assert_eq!(losses, [""; 0]);
    assert!(
        store.ca().is_some() && store.acl_token_by_secret("11111111-2222-4333-8444-000000000001").is_some()
    );
    let EntryBody::ServiceIntentions(body) = entry(&store, "service-intentions", "db").unwrap().body else {
        panic!()
    };
    let sources: Vec<_> =
        body.sources.iter().map(|s| (s.name.as_str(), s.action.as_str(), s.legacy_id.len())).collect();
    assert_eq!(sources, [("web", "allow", 36), ("*", "deny", 36)]);
}

/// The conversion must set each table's Raft index. Otherwise the server would omit that table from its next snapshot.
#[test]
fn the_restored_state_survives_a_snapshot() {
    let (store, _) = rich();
    let saved: Vec<u8> = Writer::new(store.clone()).flatten().collect();
    assert!(catalog::snapshot::restore(saved.as_slice()).unwrap() == store);
}

#[test]
fn decode_shows_every_record_without_the_secrets_of_the_ca_and_peerings() {
    let (state, mut bytes, mut text) = (unpack("rich.snap"), 0, String::new());
    consul_snapshot::walk(state.as_slice(), |seen| {
        bytes += seen.bytes;
        if seen.kind() != "ConfigEntry" {
            text += &seen.data().to_string();
        }
    })
    .unwrap();
    assert_eq!(bytes, state.len() as u64);
    let (store, _) = rich();
    let secrets = store.peering_secrets(&store.peerings().next().unwrap().id).unwrap();
    for hidden in ["PRIVATE KEY", secrets.active.expose(), "\"Error\":\""] {
        assert!(!text.contains(hidden), "{hidden}");
    }
}
