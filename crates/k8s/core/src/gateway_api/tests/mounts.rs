//! Tests certificate mounts and statuses during a rollout of a Gateway's pods.

use super::*;
use std::collections::BTreeSet;

/// Simulates a Deployment update, in which the pods started by [`finish_rollout`] keep running.
pub(super) fn start_rollout(old: &Value, new: &mut Value) {
    if let Some(observed) = old["status"]["observedGeneration"].as_i64() {
        new["status"] = old["status"].clone();
        new["metadata"]["generation"] = (observed + 1).into();
    }
}

/// Completes the Deployment's rollout, and returns the IDs of the certificates that the new pod mounts.
pub(super) fn finish_rollout(world: &mut World) -> BTreeSet<String> {
    world.settle();
    let deployment = world.object(Kind::Deployment, "edge/gw");
    let generation = deployment["metadata"]["generation"].as_i64().unwrap_or(0);
    deployment["status"] = json!({ "observedGeneration": generation, "replicas": 1, "updatedReplicas": 1, "availableReplicas": 1 });
    let volumes = items(&deployment["spec"]["template"]["spec"]["volumes"]);
    volumes.iter().filter_map(|volume| Some(text(&volume["name"]).strip_prefix("tls-")?.to_owned())).collect()
}

fn published(world: &mut World) -> BTreeSet<String> {
    let entry = world.entries("api-gateway").remove(0);
    let lists = items(&entry["Listeners"]).iter().map(|listener| items(&listener["TLS"]["Certificates"]));
    let all = lists.inspect(|list| assert!(!list.is_empty(), "plaintext: {entry}")).flatten();
    all.map(|reference| text(&reference["Name"]).replace("gw_", "")).collect()
}

/// Sets the Gateway's listeners. Each listener name starts with the name of its Secret.
fn listen(world: &mut World, names: &[&str]) {
    let listener = |name: &&str| {
        let tls = json!({ "certificateRefs": [{ "name": &name[..1] }] });
        json!({ "name": name, "hostname": format!("{name}.test"), "port": 443, "protocol": "HTTPS", "tls": tls })
    };
    world.object(Kind::Gateway, "edge/gw")["spec"]["listeners"] = names.iter().map(listener).collect();
}

#[test]
fn a_change_of_listeners_names_no_certificate_that_a_serving_pod_lacks() {
    let lists: [&[&str]; 6] = [&["a"], &["a2"], &["b"], &["a", "b"], &["b2", "a"], &["a", "a2", "b"]];
    let changes = lists.iter().flat_map(|before| lists.map(|after| (*before, after)));
    for ((before, after), by_hostname) in changes.flat_map(|change| [(change, "false"), (change, "true")]) {
        let mut world = World::http();
        world.secret("edge/a");
        world.secret("edge/b");
        listen(&mut world, before);
        let old_pod = finish_rollout(&mut world);
        world.object(Kind::GatewayClass, "consul")["metadata"]["annotations"] =
            json!({ "api-gateway.consul.hashicorp.com/detect-misdirected-requests": by_hostname });
        listen(&mut world, after);

        let had_secret = |name: &&str| before.iter().any(|old| old[..1] == name[..1]);
        let during = published(&mut world);
        assert_eq!(during.is_subset(&old_pod), after.iter().any(had_secret), "{before:?} {after:?}");
        let programmed = (0..after.len())
            .filter(|i| world.of_gateway(&format!("/listeners/{i}"), "Programmed") == "True Programmed");
        assert_eq!(programmed.count(), during.intersection(&old_pod).count(), "{before:?} {after:?}");

        let status = &mut world.object(Kind::Deployment, "edge/gw")["status"];
        json_patch::merge(status, &json!({ "observedGeneration": 9, "replicas": 2 }));
        assert_eq!(published(&mut world), during, "an old pod still runs");
        let new_pod = finish_rollout(&mut world);
        assert_eq!((new_pod.len(), published(&mut world)), (after.len(), new_pod), "{before:?} {after:?}");
    }
}

#[test]
fn a_listener_that_keeps_its_name_is_served_throughout_any_sequence_of_changes() {
    // Each state has two characters, which name the Secrets of listeners `x` and `y`. `-` means that the listener is absent.
    let states = ["a-", "-a", "-b", "ba", "aa"];
    let pairs = states.iter().flat_map(|second| states.map(|third| [*second, third]));
    for [second, third] in pairs {
        let mut world = World::http();
        world.secret("edge/a");
        world.secret("edge/b");
        let mut before: Vec<(&str, char)> = Vec::new();
        for state in ["a-", second, third, "ab"] {
            let after = Vec::from_iter(["x", "y"].into_iter().zip(state.chars()).filter(|one| one.1 != '-'));
            listen(&mut world, &Vec::from_iter(after.iter().map(|one| one.0)));
            let listeners = &mut world.object(Kind::Gateway, "edge/gw")["spec"]["listeners"];
            for (i, (_, secret)) in after.iter().enumerate() {
                listeners[i]["tls"]["certificateRefs"][0]["name"] = json!(secret);
            }
            for (i, (name, secret)) in after.iter().enumerate().filter(|_| !before.is_empty()) {
                let is_gone = |old: &str| after.iter().all(|new| new.0 != old);
                let has_volume =
                    before.iter().any(|old| old.0 == *name || old.1 == *secret && is_gone(old.0));
                let status = world.of_gateway(&format!("/listeners/{i}"), "Programmed");
                assert_eq!(status == "True Programmed", has_volume, "{name} at {state} of {second} {third}");
            }
            let pod = finish_rollout(&mut world);
            assert_eq!((pod.len(), published(&mut world)), (after.len(), pod));
            before = after;
        }
    }
}

#[test]
fn a_gateway_without_pods_names_the_cause_and_its_routes_are_pending() {
    let mut world = World::http();
    world.route("edge/r", to_web());
    assert_eq!(world.condition(Kind::HTTPRoute, "edge/r", "/parents/0", "Programmed"), "False Pending");
    world.object(Kind::Deployment, "edge/gw")["status"] = json!({ "conditions": [{ "type": "ReplicaFailure", "status": "True", "message": "exceeded quota" }] });
    assert_eq!(world.of_gateway("", "Programmed"), "False NoResources");
    assert!(world.object(Kind::Gateway, "edge/gw")["status"].to_string().contains("exceeded quota"));
    assert!(world.object(Kind::HTTPRoute, "edge/r")["status"].to_string().contains("no ready pod"));
    assert_eq!(world.of_route("edge/r", "Programmed"), "True Programmed");
}
