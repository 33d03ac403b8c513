//! Makes the sidecar the pod's first name server.

use super::{Cluster, Injector, reader::Reader};
use crate::annotations::Invalid;
use k8s_openapi::api::core::v1::{PodDNSConfig, PodDNSConfigOption, PodSpec};
use std::collections::{BTreeMap, BTreeSet};

const NAME: &str = "consul-dns";
/// Kubernetes' limit on name servers per pod.
const NAMESERVERS_MAX: usize = 3;

/// The contents of a `resolv.conf`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resolver {
    nameservers: Vec<String>,
    searches: Vec<String>,
    options: Vec<String>,
}

impl Resolver {
    /// Parses the text of a `resolv.conf`, ignoring unrecognised lines.
    pub fn parse(text: &str) -> Self {
        let mut resolver = Self::default();
        for line in text.lines() {
            let mut words = line.split_whitespace().take_while(|word| !word.starts_with(['#', ';']));
            match words.next() {
                Some("nameserver") => resolver.nameservers.extend(words.next().map(str::to_owned)),
                Some("search") => resolver.searches = words.map(str::to_owned).collect(),
                Some("options") => resolver.options.extend(words.map(str::to_owned)),
                _ => {}
            }
        }
        resolver
    }
}

/// Sets the DNS policy and config in `spec`, and returns whether the sidecar serves DNS.
///
/// A pod's own `dnsConfig` is merged as the kubelet would have merged it.
pub(super) fn configure(
    injector: &Injector,
    reader: &Reader<'_>,
    cluster: &Cluster,
    redirected: bool,
    spec: &mut PodSpec,
) -> Result<bool, Invalid> {
    let requested = reader.inherited(NAME)?;
    if !requested.unwrap_or(injector.values.consul_dns) {
        return Ok(false);
    }
    let skip = |condition: &str| {
        reader.ignore(&[NAME], condition);
        Ok(false)
    };
    if !redirected {
        return skip("without transparent proxy");
    }
    let base = match spec.dns_policy.as_deref() {
        Some("None") => &Resolver::default(),
        Some("Default") => return skip("with dnsPolicy Default"),
        _ if cluster.resolver.nameservers.is_empty() => {
            return skip("while the cluster's name server is unknown");
        }
        _ => &cluster.resolver,
    };
    let own = spec.dns_config.take().unwrap_or_default();

    let nameservers = ["127.0.0.1".to_owned()].into_iter().chain(base.nameservers.iter().cloned());
    let mut nameservers = distinct(nameservers.chain(own.nameservers.into_iter().flatten()));
    for dropped in nameservers.drain(NAMESERVERS_MAX.min(nameservers.len())..) {
        reader.warn(format_args!("name server {dropped} is dropped to make room for Consul DNS"));
    }
    let release = format!("{}.svc.", injector.release_namespace);
    let searches = base.searches.iter().map(|domain| match domain.strip_prefix(&release) {
        Some(cluster_domain) => format!("{}.svc.{cluster_domain}", reader.target.namespace),
        None => domain.clone(),
    });
    let mut options = BTreeMap::new();
    for option in &base.options {
        let (name, value) =
            option.split_once(':').map_or((&**option, None), |(name, value)| (name, Some(value)));
        options.insert(Some(name.to_owned()), value.map(str::to_owned));
    }
    options.extend(own.options.into_iter().flatten().map(|option| (option.name, option.value)));

    spec.dns_policy = Some("None".to_owned());
    spec.dns_config = Some(PodDNSConfig {
        nameservers: Some(nameservers),
        searches: Some(distinct(searches.chain(own.searches.into_iter().flatten()))),
        options: Some(options.into_iter().map(|(name, value)| PodDNSConfigOption { name, value }).collect()),
    });
    Ok(true)
}

fn distinct(items: impl Iterator<Item = String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    items.filter(|item| seen.insert(item.clone())).collect()
}
