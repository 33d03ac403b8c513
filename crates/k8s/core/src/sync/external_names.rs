//! Plans the ExternalName Services that mirror catalog services.

use super::Config;
use crate::{
    annotations::{Annotations, key},
    install::Install,
};
use k8s_openapi::{
    api::core::v1::{Service, ServiceSpec},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use std::collections::{BTreeMap, BTreeSet};
use types::names::DEFAULT;

/// The label that marks a Service as created by a release. Its value is the release's full name.
const OWNER_LABEL: &str = "synced-by";

/// The response of `/v1/catalog/services`: tags by service name.
pub type Catalog = BTreeMap<String, Option<Vec<String>>>;

/// The planned changes to ExternalName Services in the release's namespace.
#[derive(Debug, Default)]
pub struct Plan {
    /// Services to create.
    pub create: Vec<Service>,
    /// Services owned by this release that need updating, each with its new `externalName`.
    pub update: Vec<(ObjectMeta, String)>,
    /// Services of this release whose catalog service is gone.
    pub delete: Vec<ObjectMeta>,
    /// Catalog services that get no Service, because Kubernetes or DNS would not accept the name.
    pub skipped: BTreeSet<String>,
}

/// Plans the ExternalName Services that mirror `catalog`. `existing` is every Service in the release's namespace.
pub fn plan<'a>(
    config: &Config,
    install: &Install,
    catalog: &Catalog,
    existing: impl IntoIterator<Item = &'a Service>,
) -> Plan {
    let mut plan = Plan::default();
    let partition = match install.partition.as_str() {
        "" | DEFAULT => String::new(),
        partition => format!(".{partition}.ap"),
    };
    let domain = install.domain.trim_matches('.');
    let mut wanted = BTreeMap::new();
    for (service, tags) in catalog {
        if tags.iter().flatten().any(|tag| *tag == config.k8s_tag) {
            continue;
        }
        let label = service.to_ascii_lowercase();
        let name = format!("{}{label}", config.k8s_prefix.to_ascii_lowercase());
        if is_dns_label(&label) && is_dns_label(&name) && name.starts_with(|c: char| c.is_ascii_lowercase()) {
            wanted.insert(name, format!("{label}.service{partition}.{domain}").to_ascii_lowercase());
        } else {
            plan.skipped.insert(service.clone());
        }
    }
    for service in existing {
        let target = service.metadata.name.as_ref().and_then(|name| wanted.remove(name));
        let spec = service.spec.as_ref().filter(|spec| spec.type_.as_deref() == Some("ExternalName"));
        let ours =
            Annotations(service.metadata.labels.as_ref()).text(OWNER_LABEL) == Some(&install.full_name);
        let Some(spec) = spec.filter(|_| ours && service.metadata.deletion_timestamp.is_none()) else {
            continue;
        };
        match target {
            None => plan.delete.push(service.metadata.clone()),
            Some(target) if spec.external_name.as_ref() == Some(&target) => {}
            Some(target) => plan.update.push((service.metadata.clone(), target)),
        }
    }
    plan.create = wanted.into_iter().map(|(name, target)| external_name(install, name, target)).collect();
    plan
}

fn is_dns_label(name: &str) -> bool {
    (1..=63).contains(&name.len())
        && name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
        && !name.starts_with('-')
        && !name.ends_with('-')
}

fn external_name(install: &Install, name: String, target: String) -> Service {
    let labels = [("consul".to_owned(), "true".to_owned()), (key(OWNER_LABEL), install.full_name.clone())];
    Service {
        metadata: ObjectMeta {
            name: Some(name),
            labels: Some(labels.into()),
            annotations: Some([(key("service-sync"), "false".to_owned())].into()),
            ..ObjectMeta::default()
        },
        spec: Some(ServiceSpec {
            type_: Some("ExternalName".to_owned()),
            external_name: Some(target),
            ..ServiceSpec::default()
        }),
        status: None,
    }
}
