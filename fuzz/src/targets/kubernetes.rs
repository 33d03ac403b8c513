//! The objects that the admission webhooks receive.

use k8s_core::{
    inject::{self, Cluster, Injection, Injector, Resolver, Target},
    install::{Install, Login},
    registration::Workload,
};
use serde_json::Value;

/// Input: a pod or custom resource as JSON. A pod's injection patch must apply. The patched pod must be registrable, and must not be
/// injected a second time.
pub(super) fn admission_request(input: &[u8]) {
    let Ok(object) = serde_json::from_slice::<Value>(input) else { return };
    let install = |login| Install {
        namespace: "consul".into(),
        image: "praetor:1".into(),
        domain: "consul".into(),
        login,
        ..Install::default()
    };
    if k8s_core::resources::check(&object, &install(None)).is_some() {
        return;
    }
    let Ok(pod) = serde_json::from_value(object) else { return };
    let target = Target {
        pod: &pod,
        namespace: "team",
        namespace_labels: None,
        account_service_name: None,
        quotas: None,
    };
    // A pod with an invalid port can reach the webhook, because the API server validates ports only afterwards.
    let containers = target.pod.spec.iter().flat_map(|spec| &spec.containers);
    let has_invalid_port = containers
        .flat_map(|container| container.ports.iter().flatten())
        .any(|port| !(1..=65_535).contains(&port.container_port));
    let check_patch = |injection: &Injection| {
        // Apply the patch to the re-encoded pod rather than the raw input. The API server also re-encodes a pod before calling a webhook.
        let mut patched = serde_json::to_value(&pod).expect("a pod is JSON");
        json_patch::patch(&mut patched, &injection.patch).expect("the patch applies");
        assert_eq!(serde_json::from_value(patched).ok().as_ref(), Some(&injection.pod));
    };
    inject::unknown_keys(&pod);
    if let Ok(Some(copy)) = inject::admit_copy(&pod) {
        check_patch(&copy);
    }
    for (minor_version, login) in [(28, None), (34, Some(Login::default()))] {
        let injector = Injector::new(&install(login)).expect("valid values");
        let resolver =
            Resolver::parse("search consul.svc.cluster.local svc.cluster.local\nnameserver 10.0.0.10");
        let cluster = Cluster { minor_version, resolver, ca_pem: Some("PEM".into()) };
        if injector.decide(&target).is_ok_and(|decision| decision.inject)
            && let Ok(injection) = injector.inject(&target, &cluster)
        {
            check_patch(&injection);
            if !has_invalid_port {
                Workload::from_pod(&injection.pod).expect("an injected pod can be registered");
            }
            assert!(inject::is_injected(&injection.pod));
        }
    }
}
