//! Validation of service-resolver entries.

mod policy;

use crate::{
    fields::named,
    refusal::{Checked, below, ensure, quote},
};
use types::{
    entry::{Failover, HashPolicy, LoadBalancer, ProxyDefaults, Redirect, ServiceResolver},
    record::CheckServiceNode,
};

const SUBSET_NAME_MAX: usize = 63;

pub(super) fn check(name: &str, b: &ServiceResolver) -> Checked {
    named(name)?;
    let mut budget = super::patterns::entry_budget();
    for (subset, s) in &b.subsets {
        ensure(is_subset_name(subset), || {
            format!(
                "Subset {} is invalid: must be 63 characters or fewer, begin or end with lower case alphanumeric \
                 characters, and contain lower case alphanumeric characters or '-' in between",
                quote(subset)
            )
        })?;
        if !s.filter.is_empty() {
            filter::Filter::<CheckServiceNode>::validate(&s.filter, &mut budget)
                .map_err(|e| format!("Filter for subset {} is not a valid expression: {e}", quote(subset)))?;
        }
    }
    let known = |subset: &str| subset.is_empty() || b.subsets.contains_key(subset);
    ensure(known(&b.default_subset), || {
        format!("DefaultSubset {} is not a valid subset", quote(&b.default_subset))
    })?;
    ensure(b.redirect.is_none() || b.failover.is_empty(), || "Redirect and Failover cannot both be set")?;
    if let Some(r) = &b.redirect {
        check_redirect(r)?;
        ensure(r.service != name || known(&r.service_subset), || {
            format!(
                "Redirect.ServiceSubset {} is not a valid subset of {}",
                quote(&r.service_subset),
                quote(&r.service)
            )
        })?;
    }
    for (subset, f) in &b.failover {
        let field_path = format!("Bad Failover[{}]", quote(subset));
        ensure(subset == "*" || known(subset), || format!("{field_path}: not a valid subset subset"))?;
        check_failover(&field_path, f)?;
        let own = f.service.is_empty() || f.service == name;
        ensure(!own || known(&f.service_subset), || {
            format!(
                "{field_path}.ServiceSubset {} is not a valid subset of {}",
                quote(&f.service_subset),
                quote(name)
            )
        })?;
    }
    below("PrioritizeByLocality", b.prioritize_by_locality.iter().try_for_each(policy::check_locality))?;
    for (what, t) in [("ConnectTimeout", b.connect_timeout), ("RequestTimeout", b.request_timeout)] {
        ensure(t.0 >= 0, || format!("Bad {what} '{}', must be >= 0", api::duration::GoDuration(t.0)))?;
    }
    b.load_balancer.iter().try_for_each(check_load_balancer)?;
    check_policies(name, b)
}

fn check_policies(name: &str, b: &ServiceResolver) -> Checked {
    let mut balancer = b.load_balancer.as_ref();
    if let Some(p) = &b.policy {
        let elsewhere = b
            .redirect
            .as_ref()
            .is_some_and(|r| !r.service.is_empty() && !r.service.eq_ignore_ascii_case(name));
        ensure(
            !elsewhere,
            || "Policy cannot be set with a Redirect to another service: set it on that service",
        )?;
        for (key, twice) in [
            ("LoadBalancer", p.load_balancer.is_some() && balancer.is_some()),
            ("ConnectTimeout", p.connect_timeout.0 != 0 && b.connect_timeout.0 != 0),
        ] {
            ensure(!twice, || format!("Policy.{key} cannot be set with {key}"))?;
        }
        below("Policy", policy::check(p, balancer))?;
        balancer = p.load_balancer.as_ref().or(balancer);
    }
    b.subsets.iter().try_for_each(|(subset, s)| {
        let checked = s.policy.iter().try_for_each(|p| policy::check(p, balancer));
        below(&format!("Subsets[{}].Policy", quote(subset)), checked)
    })
}

pub(super) fn check_defaults(b: &ProxyDefaults) -> Checked {
    b.failover_policy.iter().try_for_each(policy::check_failover_mode)?;
    below("PrioritizeByLocality", b.prioritize_by_locality.iter().try_for_each(policy::check_locality))?;
    below("DestinationDefaults", b.destination_defaults.iter().try_for_each(|p| policy::check(p, None)))
}

fn is_subset_name(name: &str) -> bool {
    let inner = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    let bytes = name.as_bytes();
    bytes.len() <= SUBSET_NAME_MAX
        && bytes.first().is_some_and(|b| inner(*b))
        && bytes.last().is_some_and(|b| inner(*b))
        && bytes.iter().all(|b| inner(*b) || *b == b'-')
}

fn check_redirect(r: &Redirect) -> Checked {
    ensure(*r != Redirect::default(), || "Redirect is empty")?;
    if r.service.is_empty() {
        for (what, text) in [
            ("ServiceSubset", &r.service_subset),
            ("Namespace", &r.namespace),
            ("Partition", &r.partition),
            ("Peer", &r.peer),
        ] {
            ensure(text.is_empty(), || format!("Redirect.{what} defined without Redirect.Service"))?;
        }
    }
    if !r.peer.is_empty() {
        ensure(r.service_subset.is_empty(), || "Redirect.Peer cannot be set with Redirect.ServiceSubset")?;
        ensure(r.partition.is_empty(), || "Redirect.Partition cannot be set with Redirect.Peer")?;
        ensure(r.datacenter.is_empty(), || "Redirect.Peer cannot be set with Redirect.Datacenter")?;
    }
    for (what, text) in [
        ("ServiceSubset", &r.service_subset),
        ("Partition", &r.partition),
        ("Datacenter", &r.datacenter),
        ("Peer", &r.peer),
    ] {
        ensure(r.sameness_group.is_empty() || text.is_empty(), || {
            format!("Redirect.SamenessGroup cannot be set with Redirect.{what}")
        })?;
    }
    Ok(())
}

fn check_failover(field_path: &str, f: &Failover) -> Checked {
    let nothing = f.service.is_empty()
        && f.service_subset.is_empty()
        && f.namespace.is_empty()
        && f.targets.is_empty()
        && f.datacenters.is_empty()
        && f.sameness_group.is_empty();
    ensure(!nothing, || {
        format!(
            "{field_path}: one of Service, ServiceSubset, Namespace, Targets, SamenessGroup, or Datacenters is required"
        )
    })?;
    for (what, set) in [
        ("Datacenters", !f.datacenters.is_empty()),
        ("ServiceSubset", !f.service_subset.is_empty()),
        ("Targets", !f.targets.is_empty()),
    ] {
        ensure(f.sameness_group.is_empty() || !set, || {
            format!("{field_path}: SamenessGroup cannot be set with {what}")
        })?;
    }
    if let Some(p) = &f.policy {
        policy::check_failover_mode(p).map_err(|why| format!("{field_path}: {why}"))?;
        below(&format!("{field_path}.Policy"), policy::check_regions(&p.regions))?;
    }
    if !f.targets.is_empty() {
        for (what, set) in [
            ("Datacenters", !f.datacenters.is_empty()),
            ("ServiceSubset", !f.service_subset.is_empty()),
            ("Service", !f.service.is_empty()),
        ] {
            ensure(!set, || format!("{field_path}: Targets cannot be set with {what}"))?;
        }
    }
    for (i, t) in f.targets.iter().enumerate() {
        let field_path = format!("{field_path}.Targets[{i}]");
        if !t.peer.is_empty() {
            for (what, text) in [
                ("ServiceSubset", &t.service_subset),
                ("Partition", &t.partition),
                ("Datacenter", &t.datacenter),
            ] {
                ensure(text.is_empty(), || format!("{field_path}: Peer cannot be set with {what}"))?;
            }
        }
    }
    ensure(f.datacenters.iter().all(|d| !d.is_empty()), || {
        format!("{field_path}.Datacenters: found empty datacenter")
    })
}

fn check_load_balancer(l: &LoadBalancer) -> Checked {
    let policy = l.policy.as_str();
    ensure(
        matches!(policy, "" | "random" | "round_robin" | "least_request" | "ring_hash" | "maglev"),
        || format!("Bad LoadBalancer policy: {} is not supported", quote(policy)),
    )?;
    for (what, set, wanted) in [
        ("RingHashConfig", l.ring_hash_config.is_some(), "ring_hash"),
        ("LeastRequestConfig", l.least_request_config.is_some(), "least_request"),
    ] {
        ensure(!set || policy == wanted, || {
            format!(
                "Bad LoadBalancer configuration. {what} specified for incompatible load balancing policy {}",
                quote(policy)
            )
        })?;
    }
    ensure(l.hash_policies.is_empty() || matches!(policy, "ring_hash" | "maglev"), || {
        format!(
            "Bad LoadBalancer configuration: HashPolicies specified for non-hash-based Policy: {}",
            quote(policy)
        )
    })?;
    for (i, p) in l.hash_policies.iter().enumerate() {
        check_hash_policy(p).map_err(|e| format!("Bad LoadBalancer HashPolicy[{i}]: {e}"))?;
    }
    Ok(())
}

fn check_hash_policy(p: &HashPolicy) -> Checked {
    let (field, value) = (p.field.as_str(), !p.field_value.is_empty());
    ensure(matches!(field, "" | "header" | "cookie" | "query_parameter"), || {
        format!("{} is not a supported field", quote(field))
    })?;
    ensure(!p.source_ip || field.is_empty(), || {
        format!("A single hash policy cannot hash both a source address and a {}", quote(field))
    })?;
    ensure(!p.source_ip || !value, || "A FieldValue cannot be specified when hashing SourceIP")?;
    ensure(field.is_empty() || value, || {
        format!("Field {} was specified without a FieldValue", quote(field))
    })?;
    ensure(!field.is_empty() || !value, || "FieldValue requires a Field to apply to")?;
    let Some(cookie) = &p.cookie_config else { return Ok(()) };
    ensure(field == "cookie", || format!("cookie_config provided for {}", quote(field)))?;
    ensure(!cookie.session || cookie.ttl.0 == 0, || "a session cookie cannot have an associated TTL")
}
