//! Computes the metric labels that Envoy would extract from cluster and listener names with the tags in `mesh::bootstrap`.
//!
//! The values match Envoy's even in ambiguous cases, so that queries can aggregate over both kinds of proxy.

/// Metric labels as name and value. Names omit their common prefix, such as `consul_destination_`.
pub(super) type Labels<'a> = Vec<(&'static str, &'a str)>;

/// The `consul_destination_*` labels of `[hash~][subset.]service.namespace.[partition.]datacenter.routing.domain.consul`.
pub(super) fn destination(cluster: &str) -> Labels<'_> {
    let name = cluster.strip_prefix("passthrough~").unwrap_or(cluster);
    let Some(full_target) = name.strip_suffix(".consul") else { return Vec::new() };
    let mut parts: Vec<&str> = full_target.split('.').collect();
    let (hash, first) = parts[0].rsplit_once('~').unwrap_or(("", parts[0]));
    parts[0] = first;
    let (subset, service, namespace, partition, datacenter, routing, domain) = match parts[..] {
        [service, namespace, dc, routing, domain] => ("", service, namespace, "", dc, routing, domain),
        [subset, service, namespace, dc, routing, domain] => {
            (subset, service, namespace, "", dc, routing, domain)
        }
        [subset, service, namespace, ap, dc, routing, domain] => {
            (subset, service, namespace, ap, dc, routing, domain)
        }
        _ => return Vec::new(),
    };
    let only = |condition: bool, value| if condition { value } else { "" };
    let is_internal = routing.starts_with("internal");
    let mut out = vec![
        ("custom_hash", hash),
        ("service_subset", subset),
        ("service", service),
        ("namespace", namespace),
        ("partition", only(is_internal, partition)),
        ("datacenter", only(is_internal, datacenter)),
        ("peer", only(routing == "external" && subset.is_empty(), datacenter)),
        ("routing_type", routing),
        ("trust_domain", domain),
        ("target", full_target.rsplitn(3, '.').last().unwrap_or_default()),
        ("full_target", full_target),
    ];
    out.retain(|(_, value)| !value.is_empty());
    out
}

/// Extracts the `consul_upstream_*` labels from a stat prefix such as `upstream.service.namespace.partition.datacenter` or
/// `upstream_peered.service.namespace.peer`.
pub(super) fn upstream(stat_prefix: &str) -> Labels<'_> {
    match Vec::from_iter(stat_prefix.split('.'))[..] {
        ["upstream", service, namespace, partition, datacenter] => {
            vec![
                ("service", service),
                ("namespace", namespace),
                ("partition", partition),
                ("datacenter", datacenter),
            ]
        }
        ["upstream", service, namespace, datacenter] => {
            vec![("service", service), ("namespace", namespace), ("datacenter", datacenter)]
        }
        ["upstream", service, datacenter] => vec![("service", service), ("datacenter", datacenter)],
        ["upstream_peered", service, namespace, peer] => {
            vec![("service", service), ("namespace", namespace), ("peer", peer)]
        }
        ["upstream_peered", service, peer] => vec![("service", service), ("peer", peer)],
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        bootstrap::tests::document,
        json::{list, text},
    };
    use pattern::{Dialect, Regex};
    use std::collections::BTreeMap;

    /// Returns the labels that Envoy would extract: the second capture group of each tag's regex.
    fn envoys(family: &str, stat: &str) -> BTreeMap<String, String> {
        let document = document();
        let tags = list(&document, "stats_config.stats_tags").iter().filter_map(|tag| {
            let name = text(tag, "tag_name").strip_prefix(family)?;
            let value = *Regex::capturing(text(tag, "regex"), Dialect::Re2).unwrap().captures(stat).get(2)?;
            (!value.is_empty()).then(|| (name.to_owned(), value.to_owned()))
        });
        tags.collect()
    }

    fn owned(labels: Labels<'_>) -> BTreeMap<String, String> {
        labels.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn labels_equal_envoys() {
        assert!(destination("db.default.dc1.internal.t.consul").contains(&("service", "db")));
        for cluster in [
            "local_app",
            "db.default.dc1.internal.t.consul",
            "v2.db.shop.dc1.internal.t.consul",
            "db.shop.east.dc1.internal-v1.t.consul",
            "v2.db.shop.east.dc1.internal-v1.t.consul",
            "f8f8f8f8~db.default.dc1.internal.t.consul",
            "failover-target~1~db.default.dc1.internal.t.consul",
            "passthrough~db.default.dc1.internal.t.consul",
            "db.default.cloud.external.t.consul",
            "near.default.dc1.query.t.consul",
        ] {
            let stat = format!("cluster.{cluster}.upstream_rq_total");
            assert_eq!(owned(destination(cluster)), envoys("consul.destination.", &stat), "{cluster}");
        }
        for prefix in [
            "public_listener",
            "upstream.db.shop.east.dc1",
            "upstream.db.shop.dc1",
            "upstream.db.dc1",
            "upstream_peered.db.shop.cloud",
            "upstream_peered.db.cloud",
        ] {
            let stat = format!("http.{prefix}.downstream_rq_total");
            assert_eq!(owned(upstream(prefix)), envoys("consul.upstream.", &stat), "{prefix}");
        }
    }
}
