//! Injects random pods in random namespaces, and checks the results against an independent model of the API server.

use super::*;
use crate::{
    diagnosis::{Finding, services::Services},
    model::{self, Random},
};

/// Each resource with the unit in which the model counts it.
const RESOURCES: [(&str, &str); 2] = [("cpu", "m"), ("memory", "Mi")];
const SIDES: [&str; 2] = ["requests", "limits"];

fn number(quantity: &Value) -> Option<u64> {
    let text = quantity.as_str()?;
    let digits = text.trim_end_matches(['m', 'M', 'i']);
    Some(digits.parse::<u64>().unwrap() * if digits == text { 1000 } else { 1 })
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn all_resources(spec: &Value) -> Vec<&Value> {
    items(&spec["initContainers"]).chain(items(&spec["containers"])).map(|one| &one["resources"]).collect()
}

/// Generates Kubernetes resource quantities for a random subset of `RESOURCES`.
fn amounts(random: &mut Random, choices: &[u64]) -> Value {
    let mut amounts = json!({});
    for (name, unit) in RESOURCES {
        if random.one_in(2) {
            amounts[name] = json!(format!("{}{unit}", random.pick(choices)));
        }
    }
    amounts
}

/// Returns `own` with missing values taken from `defaults`.
fn or(own: &Value, defaults: &Value) -> Value {
    Value::Object([defaults, own].into_iter().filter_map(Value::as_object).flat_map(Clone::clone).collect())
}

/// Returns the peak total request or limit of the containers that run concurrently.
fn peak(spec: &Value, side: &str, name: &str) -> Option<u64> {
    let init: Vec<_> = items(&spec["initContainers"]).collect();
    let sum = |stage: usize| {
        let current = init.get(stage).map_or_else(|| items(&spec["containers"]).collect(), |one| vec![*one]);
        let running = init[..stage].iter().filter(|one| one["restartPolicy"] == "Always").chain(&current);
        running.filter_map(|one| number(&one["resources"][side][name])).reduce(|a, b| a + b)
    };
    (0..=init.len()).filter_map(sum).max()
}

fn class(spec: &Value) -> &'static str {
    let all = if spec["resources"].is_null() { all_resources(spec) } else { vec![&spec["resources"]] };
    let mut pairs =
        all.iter().flat_map(|one| RESOURCES.map(|(name, _)| SIDES.map(|side| number(&one[side][name]))));
    if pairs.clone().all(|pair| pair == [None, None]) {
        return "BestEffort";
    }
    if pairs.all(|[request, limit]| limit.is_some() && request == limit) { "Guaranteed" } else { "Burstable" }
}

fn is_within(item: &Value, name: &str, [request, limit]: [Option<u64>; 2]) -> bool {
    let both = || request.into_iter().chain(limit);
    let keeps_ratio =
        |ratio| request.zip(limit).is_some_and(|(request, limit)| limit * 1000 <= request * ratio);
    number(&item["min"][name]).is_none_or(|min| request.is_some() && both().all(|amount| amount >= min))
        && number(&item["max"][name]).is_none_or(|max| limit.is_some() && both().all(|amount| amount <= max))
        && number(&item["maxLimitRequestRatio"][name]).is_none_or(keeps_ratio)
}

/// The `Container` and `Pod` items of a LimitRange, and the spec of a ResourceQuota.
#[derive(Debug)]
struct Namespace {
    container: Value,
    pod: Value,
    quota: Value,
}

impl Namespace {
    /// Generates a namespace. Unless `tight` is set, its per-pod limits always leave room for a sidecar.
    fn generate(random: &mut Random, tight: bool) -> Self {
        let mut container = json!({ "type": "Container" });
        let mut pod = json!({ "type": "Pod" });
        for (field, choices) in
            [("min", [10, 64]), ("defaultRequest", [64, 80]), ("default", [80, 100]), ("max", [128, 900])]
        {
            if random.one_in(3) {
                container[field] = amounts(random, &choices);
            }
        }
        if random.one_in(3) {
            let item = if tight { &mut pod } else { &mut container };
            item["maxLimitRequestRatio"] =
                json!({ random.pick(&RESOURCES).0: random.pick(&["1", "1500m", "3"]) });
        }
        if tight && random.one_in(2) {
            pod["max"] = amounts(random, &[128, 300]);
        }
        let scope = random.pick(&["Terminating", "NotTerminating", "BestEffort", "NotBestEffort"]);
        let mut quota = json!({ "scopes": [scope], "hard": { "pods": if tight && random.one_in(3) { "0" } else { "1" } } });
        for side in SIDES.iter().filter(|_| scope != "BestEffort") {
            for (name, hard) in amounts(random, &[if tight { 200 } else { 9000 }]).as_object().unwrap() {
                quota["hard"][format!("{side}.{name}")] = hard.clone();
            }
        }
        Self { container, pod, quota }
    }

    fn with_defaults(&self, mut pod: Value) -> Value {
        let limits = or(&self.container["default"], &self.container["max"]);
        let requests = or(&or(&self.container["defaultRequest"], &limits), &self.container["min"]);
        for list in ["initContainers", "containers"] {
            for container in pod["spec"][list].as_array_mut().unwrap() {
                let own = &container["resources"];
                let requests = or(&or(&own["requests"], &own["limits"]), &requests);
                container["resources"] =
                    json!({ "requests": requests, "limits": or(&own["limits"], &limits) });
            }
        }
        pod
    }

    fn accepts(&self, spec: &Value) -> bool {
        let is_covered = match self.quota["scopes"][0].as_str().unwrap() {
            "Terminating" => !spec["activeDeadlineSeconds"].is_null(),
            "NotTerminating" => spec["activeDeadlineSeconds"].is_null(),
            scope => (scope == "BestEffort") == (class(spec) == "BestEffort"),
        };
        let hard = if is_covered { &self.quota["hard"] } else { &Value::Null };
        hard["pods"] != "0" && RESOURCES.iter().all(|(name, _)| self.accepts_resource(spec, hard, name))
    }

    fn accepts_resource(&self, spec: &Value, hard: &Value, name: &str) -> bool {
        let pair = |resources: &Value| SIDES.map(|side| number(&resources[side][name]));
        let at_most = |amount: Option<u64>, bound: Option<u64>| bound.is_none() || amount <= bound;
        let total = |side: &str| number(&spec["resources"][side][name]).or(peak(spec, side, name));
        let fits_quota = |side: &str| {
            let is_set = spec["resources"].is_object()
                || all_resources(spec).iter().all(|one| one[side][name].is_string());
            number(&hard[format!("{side}.{name}")]).is_none_or(|hard| is_set && total(side) <= Some(hard))
        };
        let [pod_request, pod_limit] = pair(&spec["resources"]);
        all_resources(spec)
            .into_iter()
            .map(pair)
            .all(|own| at_most(own[0], own[1]) && is_within(&self.container, name, own))
            && at_most(peak(spec, "requests", name), pod_request)
            && items(&spec["containers"]).all(|one| at_most(pair(&one["resources"])[1], pod_limit))
            && is_within(&self.pod, name, SIDES.map(total))
            && SIDES.into_iter().all(fits_quota)
    }
}

fn generate_pod(random: &mut Random, tight: bool, annotated: bool) -> Case {
    let size = json!({ "cpu": "100m", "memory": "100Mi" });
    let resources = match random.below(3) {
        0 => json!({}),
        1 => json!({ "limits": size }),
        _ => json!({ "requests": amounts(random, &[20, 70]), "limits": amounts(random, &[70, 120]) }),
    };
    let mut annotations = vec![
        ("sidecar-proxy-cpu-request", "200m"),
        ("sidecar-proxy-cpu-limit", "200m"),
        ("sidecar-proxy-memory-limit", "40Mi"),
    ];
    annotations.retain(|_| annotated && random.one_in(2));
    let switches =
        ["enable-consul-dataplane-as-sidecar", "sidecar-before-init-containers", "transparent-proxy"];
    annotations.extend(switches.into_iter().filter(|_| random.one_in(4)).map(|name| (name, "false")));
    let init = json!({ "name": "own", "resources": resources, "restartPolicy": random.pick(&[None, Some("Always")]) });
    Case::new(&annotations).app(json!({ "resources": resources })).spec(json!({
        "initContainers": Vec::from_iter(random.one_in(2).then_some(init)),
        "activeDeadlineSeconds": random.pick(&[None, Some(60)]),
        "resources": (tight && random.one_in(3)).then(|| json!({ "requests": size, "limits": size })),
    }))
}

/// Tests one random pod. Returns false if it was skipped because it is rejected even without the mesh.
fn admit_one(random: &mut Random) -> bool {
    let [tight, annotated, guaranteed] = [3, 3, 2].map(|chances| random.one_in(chances));
    let namespace = Namespace::generate(random, tight);
    let size = guaranteed.then(|| json!({ "cpu": "250m", "memory": "128Mi" }));
    let mut case = generate_pod(random, tight, annotated)
        .values(json!({ "sidecarProxy": { "guaranteedResources": size } }));
    case.pod = namespace.with_defaults(case.pod);
    if !namespace.accepts(&case.pod["spec"]) {
        return false;
    }
    // Build the pod with the requests and limits exactly as the chart and annotations set them.
    let mut configured = case.admitted().0;
    for init in configured["spec"]["initContainers"]
        .as_array_mut()
        .unwrap()
        .iter_mut()
        .filter(|one| one["name"] == INIT)
    {
        init["resources"] =
            json!({ "requests": { "cpu": "50m", "memory": "25Mi" }, "limits": { "memory": "150Mi" } });
    }
    let configured = namespace.with_defaults(configured);
    case.quotas = Quotas {
        quotas: serde_json::from_value(json!([{ "spec": namespace.quota }])).unwrap(),
        ranges: serde_json::from_value(
            json!([{ "spec": { "limits": [namespace.container, namespace.pod] } }]),
        )
        .unwrap(),
    };
    let injection = case.call(|injector, target| injector.inject(target, &case.cluster)).unwrap();
    let injected = namespace.with_defaults(json!(injection.pod));
    let spec = &injected["spec"];
    let context = format!("{namespace:?} {} {:?}", json!(all_resources(spec)), injection.violation);

    assert_eq!(namespace.accepts(spec), injection.violation.is_none(), "{context}");
    // Setting the sidecar's resources by annotation changes the QoS class of a BestEffort pod. Different quotas then apply, and they may
    // reject the pod.
    let changes_scope = annotated && class(&case.pod["spec"]) == "BestEffort";
    assert!(tight || changes_scope || namespace.accepts(spec), "{context}");
    if !guaranteed && namespace.accepts(&configured["spec"]) {
        assert!(namespace.accepts(spec), "{context}");
        let requests = |spec, name| peak(spec, "requests", name);
        let grows =
            RESOURCES.iter().any(|(name, _)| requests(spec, name) > requests(&configured["spec"], name));
        assert!(!grows, "{context}");
    }

    let findings =
        Services::new(&case.install, []).changed_fields(&serde_json::from_value(injected.clone()).unwrap());
    let mut warnings = findings.iter().map(Finding::message).chain(injection.warnings);
    let keeps_class = class(spec) == class(&case.pod["spec"]);
    assert_ne!(keeps_class, warnings.any(|warning| warning.contains("QoS class")), "{context}");
    assert!(keeps_class || tight || annotated || !guaranteed, "{context}");
    true
}

#[test]
fn an_accepted_pod_stays_accepted_in_its_class_or_gets_a_warning() {
    model::run(|mut random| {
        let mut tested = 0;
        while tested < 4 {
            tested += usize::from(admit_one(&mut random));
        }
    });
}
