//! Tests what happens when Gateway API objects disappear because their CRD is deleted.

use super::*;
use crate::model;

fn add_policy(world: &mut World) {
    let jwt = json!({ "jwt": { "providers": [{ "name": "okta" }] } });
    world.add(
        Kind::GatewayPolicy,
        "edge/p",
        json!({ "targetRef": { "kind": "Gateway", "name": "gw" }, "default": jwt }),
    );
}

/// Builds a world with a Gateway that has its own GatewayClass, a policy and a route.
fn guarded() -> World {
    let mut world = World::http();
    world.add(Kind::GatewayClassConfig, "own", json!({}));
    world.add(
        Kind::GatewayClass,
        "own",
        json!({ "controllerName": CONTROLLER, "parametersRef": { "name": "own" } }),
    );
    world.object(Kind::Gateway, "edge/gw")["spec"]["gatewayClassName"] = "own".into();
    add_policy(&mut world);
    world.route("edge/r", json!([{ "backendRefs": [{ "name": "web" }] }]));
    world.settle();
    world
}

impl World {
    fn delete_all(&mut self, kind: Kind) {
        self.snapshot.objects.retain(|key, _| key.kind != kind);
    }

    pub(super) fn recreate_crd(&mut self, kind: Kind) {
        self.delete_all(kind);
        self.clock += 1;
        self.snapshot.crds.insert(kind, Crd::Installed { created: format!("{:04}", self.clock) });
    }

    fn requires_jwt(&mut self) -> bool {
        self.entries("api-gateway")[0]["Listeners"][0]["Default"].is_object()
    }
}

#[test]
fn a_deleted_crd_changes_no_entry() {
    let losses: [fn(&mut World, Kind); 4] = [
        World::recreate_crd,
        |world, kind| drop(world.snapshot.crds.insert(kind, Crd::Removed)),
        |world, kind| drop(world.snapshot.crds.insert(kind, Crd::Unknown)),
        |world, kind| world.snapshot.served.retain(|served| *served != kind),
    ];
    for kind in
        [Kind::GatewayClassConfig, Kind::GatewayClass, Kind::Gateway, Kind::GatewayPolicy, Kind::HTTPRoute]
    {
        for lose in losses {
            let mut world = guarded();
            let before = world.snapshot.entries.clone();
            world.delete_all(kind);
            lose(&mut world, kind);
            world.settle();
            assert_eq!(world.snapshot.entries, before, "{kind}");
        }
        let mut world = guarded();
        let before = world.snapshot.entries.clone();
        world.delete_all(kind);
        let crds = std::mem::take(&mut world.snapshot.crds);
        assert_eq!(plan(&world.release, &world.snapshot, "t").unread_crds, [kind].into());
        world.snapshot.crds = crds;
        world.settle();
        assert_ne!(world.snapshot.entries, before, "{kind}");
    }
}

#[test]
fn a_route_can_be_deleted_while_the_crd_of_its_gateway_is_gone() {
    let mut world = guarded();
    world.recreate_crd(Kind::Gateway);
    world.delete_all(Kind::HTTPRoute);
    assert_eq!((world.entries("api-gateway").len(), world.entries("http-route").len()), (1, 0));
}

#[test]
fn a_jwt_requirement_stays_until_its_policy_is_applied_and_deleted() {
    let mut world = guarded();
    world.recreate_crd(Kind::GatewayPolicy);
    for port in [json!(81), json!("invalid"), json!(80)] {
        world.object(Kind::Gateway, "edge/gw")["spec"]["listeners"][0]["port"] = port;
        assert!(world.requires_jwt());
    }
    assert!(world.object(Kind::Gateway, "edge/gw")["status"].to_string().contains("deleted with its CRD"));
    add_policy(&mut world);
    assert!(world.requires_jwt());
    world.delete_all(Kind::GatewayPolicy);
    assert!(!world.requires_jwt());
}

#[test]
fn an_entry_of_an_earlier_version_is_deleted_only_while_its_crds_exist() {
    for (crd, left) in [(Crd::Removed, 1), (Crd::Installed { created: "0000".into() }, 0)] {
        let mut world = guarded();
        for entry in world.snapshot.entries.values_mut() {
            entry["Meta"].as_object_mut().unwrap().retain(|key, _| !key.starts_with("k8s-source-"));
        }
        world.delete_all(Kind::HTTPRoute);
        world.snapshot.crds.insert(Kind::HTTPRoute, crd);
        assert_eq!(world.entries("http-route").len(), left);
    }
}

/// Deletes and recreates CRDs and reapplies their objects in random order. Planning is stateless, so every plan also models a
/// restart.
#[test]
fn no_entry_is_lost_in_the_model() {
    model::run(|mut random| {
        let mut world = guarded();
        let manifests = world.snapshot.objects.clone();
        let kinds = [
            Kind::GatewayClassConfig,
            Kind::GatewayClass,
            Kind::Gateway,
            Kind::GatewayPolicy,
            Kind::HTTPRoute,
        ];
        for _ in 0..12 {
            let kind = random.pick(&kinds);
            match random.below(4) {
                0 => world.recreate_crd(kind),
                1 => {
                    world.delete_all(kind);
                    world.snapshot.crds.insert(kind, Crd::Removed);
                }
                _ => {
                    // Simulate the Kubernetes garbage collector, which removes the objects that a deleted Gateway owned.
                    world.delete_all(Kind::Deployment);
                    world.delete_all(Kind::ServiceAccount);
                    world.snapshot.objects.remove(&key(Kind::Service, "edge/gw"));
                    world.recreate_crd(kind);
                    for (key, object) in manifests.iter().filter(|(key, _)| key.kind == kind) {
                        world.add(kind, &format!("{}/{}", key.namespace, key.name), object["spec"].clone());
                    }
                }
            }
            assert!(world.requires_jwt());
            assert_eq!(world.entries("http-route").len(), 1);
        }
    });
}
