//! For arbitrary entries, compilation either fails or produces a well-formed chain.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a failing test panics")]

use proptest::{collection::vec, prelude::*};
use service_config::{
    View,
    chain::{Chain, Node, Overrides, Request, compile},
};
use std::{collections::BTreeSet, sync::Arc};
use types::{
    Str, Tenancy,
    entry::{
        ConfigEntry, EntryBody, EntryKind, Failover, Hundredths, Mirror, Redirect, Route, RouteDestination,
        ServiceDefaults, ServiceResolver, ServiceRouter, ServiceSplitter, Split, Subset,
    },
};

const NAMES: [&str; 4] = ["a", "b", "c", "d"];

fn name() -> impl Strategy<Value = Str> {
    (0..NAMES.len()).prop_map(|i| Str::new_static(NAMES[i]))
}
fn subset() -> impl Strategy<Value = Str> {
    prop_oneof![3 => Just(""), 1 => Just("v1")].prop_map(Str::new_static)
}

fn router() -> impl Strategy<Value = EntryBody> {
    let route = (name(), subset(), 0..5).prop_map(|(service, service_subset, kind)| {
        let mut to = RouteDestination::default();
        match kind {
            0 => to.policy.direct_response = Some(Default::default()),
            1 => to.policy.mirrors.push(Mirror { service, service_subset, ..Default::default() }),
            2 => {
                let own = Split { weight: Hundredths(5_000), ..Default::default() };
                to.splits = vec![Split { service, service_subset, ..own.clone() }, own];
            }
            _ => (to.service, to.service_subset) = (service, service_subset),
        }
        Route { destination: Some(to), ..Default::default() }
    });
    (vec(route, 0..3), prop_oneof![Just(0), Just(404)]).prop_map(|(routes, unmatched)| {
        EntryBody::ServiceRouter(Box::new(ServiceRouter { routes, unmatched, ..Default::default() }))
    })
}

fn splitter() -> impl Strategy<Value = EntryBody> {
    vec((name(), subset()), 1..4).prop_map(|to| {
        let weight = Hundredths(10_000 / i64::try_from(to.len()).unwrap());
        let split =
            |(service, service_subset)| Split { weight, service, service_subset, ..Default::default() };
        let splits = to.into_iter().map(split).collect();
        EntryBody::ServiceSplitter(Box::new(ServiceSplitter { splits, ..Default::default() }))
    })
}

fn resolver() -> impl Strategy<Value = EntryBody> {
    (any::<bool>(), any::<bool>(), name(), subset()).prop_map(
        |(redirects, has_subset, service, service_subset)| {
            let mut body = ServiceResolver::default();
            if has_subset {
                body.subsets.insert("v1".into(), Subset::default());
            }
            if redirects {
                body.redirect = Some(Redirect { service, service_subset, ..Default::default() });
            } else {
                body.failover.insert("*".into(), Failover { service, service_subset, ..Default::default() });
            }
            EntryBody::ServiceResolver(Box::new(body))
        },
    )
}

fn defaults() -> impl Strategy<Value = EntryBody> {
    prop_oneof![4 => Just("http"), 1 => Just("tcp")].prop_map(|protocol| {
        EntryBody::ServiceDefaults(Box::new(ServiceDefaults {
            protocol: protocol.into(),
            ..Default::default()
        }))
    })
}

fn entries() -> impl Strategy<Value = Vec<Arc<ConfigEntry>>> {
    let one = (name(), prop_oneof![router(), splitter(), resolver(), defaults()]);
    let all_http = NAMES.map(|name| {
        let body = ServiceDefaults { protocol: "http".into(), ..Default::default() };
        (Str::new_static(name), EntryBody::ServiceDefaults(Box::new(body)))
    });
    vec(one, 0..9).prop_map(move |some| {
        let all = some.into_iter().chain(all_http.clone());
        all.map(|(name, body)| Arc::new(ConfigEntry { body, ..ConfigEntry::new(EntryKind::Mesh, name) }))
            .collect()
    })
}

/// Asserts that all referenced nodes and targets exist, that none is unreachable, and that there are no cycles.
fn assert_well_formed(chain: &Chain) {
    let (mut nodes, mut targets) = (BTreeSet::new(), BTreeSet::new());
    let mut todo = vec![(&chain.start, 0)];
    while let Some((key, depth)) = todo.pop() {
        assert!(depth <= 2, "{key} is behind more than a router and a splitter");
        nodes.insert(key);
        match &chain.nodes[key] {
            Node::Router(routes) => {
                let next = routes.iter().flat_map(|r| r.mirrors.iter().chain([&r.next]));
                todo.extend(next.filter(|key| !key.is_empty()).map(|key| (key, depth + 1)));
            }
            Node::Splitter { splits, .. } => {
                let sum: i64 = splits.iter().map(|s| s.weight.0).sum();
                assert!((9_000..=10_100).contains(&sum), "shares of {sum}");
                todo.extend(splits.iter().map(|s| (&s.next, depth + 1)));
            }
            Node::Resolver(r) => targets.extend([&r.target].into_iter().chain(&r.failover)),
        }
    }
    assert_eq!(nodes, chain.nodes.keys().collect());
    assert_eq!(targets, chain.targets.keys().collect());
}

proptest! {
    #[test]
    fn the_validator_agrees_with_the_compiler(entries in entries()) {
        let (tenancy, overrides) = (Tenancy::default(), Overrides::default());
        let index = service_config::chain::EntryIndex::new(&entries);
        let (view, indexed) = (View::new(&entries, &tenancy), View::new(&index, &tenancy));
        let mut validator = service_config::chain::Validator::default();
        for service in NAMES {
            let request = Request { service, datacenter: "", trust_domain: "", overrides: &overrides };
            let compiled = compile(&view, &request).map(drop);
            prop_assert_eq!(validator.size(&indexed, service).is_some(), compiled.is_ok());
            prop_assert_eq!(validator.check(&indexed, service), compiled);
        }
    }

    #[test]
    fn chains_end_and_hold_together(entries in entries(), protocol in prop_oneof![Just(""), Just("tcp"), Just("grpc")]) {
        let (tenancy, overrides) = (Tenancy::default(), Overrides { protocol: protocol.into(), ..Default::default() });
        let view = View::new(&entries, &tenancy);
        for service in NAMES {
            let request = Request { service, datacenter: "dc1", trust_domain: "t.consul", overrides: &overrides };
            if let Ok(chain) = compile(&view, &request) {
                assert_well_formed(&chain);
            }
        }
    }
}

#[test]
fn shares_that_double_at_each_level_stay_few() {
    let mut entries = Vec::new();
    for level in 0..60 {
        let split = |side: &str| Split {
            weight: Hundredths(5_000),
            service: format!("{side}{}", level + 1).into(),
            ..Default::default()
        };
        for side in ["l", "r"] {
            let name = format!("{side}{level}");
            let splits = vec![split("l"), split("r")];
            entries.push(Arc::new(ConfigEntry {
                body: EntryBody::ServiceSplitter(Box::new(ServiceSplitter { splits, ..Default::default() })),
                ..ConfigEntry::new(EntryKind::Mesh, name)
            }));
        }
    }
    for name in (0..=60).flat_map(|level| [format!("l{level}"), format!("r{level}")]) {
        let body = ServiceDefaults { protocol: "http".into(), ..Default::default() };
        let body = EntryBody::ServiceDefaults(Box::new(body));
        entries.push(Arc::new(ConfigEntry { body, ..ConfigEntry::new(EntryKind::Mesh, name) }));
    }
    let (tenancy, overrides) = (Tenancy::default(), Overrides::default());
    let request = Request { service: "l0", datacenter: "dc1", trust_domain: "", overrides: &overrides };
    let chain = compile(&View::new(&entries, &tenancy), &request).unwrap();
    let Node::Splitter { splits, .. } = &chain.nodes[&chain.start] else { panic!("{chain:?}") };
    assert_eq!(splits.iter().map(|s| s.weight.0).collect::<Vec<_>>(), [5_000, 5_000]);
}
