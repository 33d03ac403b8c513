//! Looks up on the servers whether a Service's name exists in the mesh and has instances.

use crate::consul::Consul;
use anyhow::{Context as _, Result};
use api_client::Path;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use k8s_core::gateway_api::{Instances, MeshName, OWNER_META, Snapshot};
use serde::{Deserialize, de::IgnoredAny};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};
use tokio::time::Instant;

/// How long lookup results are cached. A pod that joins the mesh is noticed sooner, through the pod watch.
const LIFETIME: Duration = Duration::from_secs(30);
/// The maximum number of concurrent lookups. Run sequentially, a thousand lookups on remote servers would outlast [`LIFETIME`].
const CONCURRENT_QUERIES: usize = 16;
/// The config entry kinds that are named after a mesh service.
const NAMED: [&str; 5] =
    ["service-defaults", "service-intentions", "service-resolver", "service-router", "service-splitter"];
/// The entry kind whose linked `Services` count as in the mesh, even while the gateway has no instances.
const LINKING: &str = "terminating-gateway";

/// A config entry, or a linked service of a terminating gateway.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Named {
    name: String,
    namespace: Option<String>,
    services: Option<Vec<Self>>,
    meta: Option<BTreeMap<String, IgnoredAny>>,
    redirect: Option<IgnoredAny>,
    failover: Option<IgnoredAny>,
}

impl Named {
    fn mesh_name(&self, inherited: Option<&str>) -> MeshName {
        let namespace = self.namespace.as_deref().filter(|name| !name.is_empty()).or(inherited);
        MeshName::new(namespace.unwrap_or(types::names::DEFAULT), &self.name)
    }
}

#[derive(Default)]
pub(super) struct MeshNames {
    answers: BTreeMap<MeshName, bool>,
    instances: BTreeMap<(MeshName, IpAddr), Instances>,
    /// When the oldest cached result expires.
    pub(super) expiry: Option<Instant>,
}

impl MeshNames {
    pub(super) fn forget_expired(&mut self) {
        if self.expiry.is_some_and(|expiry| expiry <= Instant::now()) {
            *self = Self::default();
        }
    }

    pub(super) fn copy_to(&self, snapshot: &mut Snapshot) {
        snapshot.mesh_names.clone_from(&self.answers);
        snapshot.instances.clone_from(&self.instances);
    }

    /// Looks up each service name and backend. Stops at the first error, leaving the remaining results unknown.
    pub(super) async fn read(
        &mut self,
        consul: &Consul,
        names: BTreeSet<MeshName>,
        backends: BTreeSet<(MeshName, IpAddr)>,
    ) -> Result<()> {
        let Entries { configured, forwarded } = &Entries::read(consul).await?;
        self.expiry.get_or_insert_with(|| Instant::now() + LIFETIME);
        let names = stream::iter(names).map(|name| async move {
            let is_known = configured.contains(&name) || has_instances(consul, &name).await?;
            anyhow::Ok((name, is_known))
        });
        let mut names = names.buffer_unordered(CONCURRENT_QUERIES);
        while let Some((name, is_known)) = names.try_next().await? {
            self.answers.insert(name, is_known);
        }
        let backends = stream::iter(backends).map(|(name, address)| async move {
            let instances = match forwarded.contains(&name) || has_instances(consul, &name).await? {
                true => Instances::Found,
                false => Instances::Missing(names_at(consul, &name.namespace, address).await?),
            };
            anyhow::Ok(((name, address), instances))
        });
        let mut backends = backends.buffer_unordered(CONCURRENT_QUERIES);
        while let Some((backend, instances)) = backends.try_next().await? {
            self.instances.insert(backend, instances);
        }
        Ok(())
    }
}

/// The names of the mesh services that config entries define.
struct Entries {
    configured: BTreeSet<MeshName>,
    /// Services whose requests may be routed to other services, and that therefore need no instances.
    forwarded: BTreeSet<MeshName>,
}

impl Entries {
    async fn read(consul: &Consul) -> Result<Self> {
        let mut configured = BTreeSet::new();
        let mut forwarded = BTreeSet::new();
        for kind in NAMED.into_iter().chain([LINKING]) {
            let list =
                consul.get::<Vec<Named>>(Path::of("/v1/config/", kind), &[("ns", "*".to_owned())]).await;
            for entry in list.with_context(|| format!("listing {kind} entries"))?.unwrap_or_default() {
                if matches!(kind, "service-router" | "service-splitter")
                    || entry.redirect.or(entry.failover).is_some()
                {
                    forwarded.insert(entry.mesh_name(None));
                }
                // Skip the `service-router` entries that this controller built from Gateway API routes. They were written because of this
                // lookup, so counting them would be circular.
                if kind == "service-router"
                    && entry.meta.as_ref().is_some_and(|meta| meta.contains_key(OWNER_META))
                {
                    continue;
                }
                let linked = entry.services.iter().flatten().filter(|_| kind == LINKING);
                configured.extend(linked.map(|service| service.mesh_name(entry.namespace.as_deref())));
                configured.insert(entry.mesh_name(None));
            }
        }
        Ok(Self { configured, forwarded })
    }
}

/// The services of the mesh pod with this address.
async fn names_at(consul: &Consul, namespace: &str, address: IpAddr) -> Result<Vec<String>> {
    let filter =
        format!(r#"ServiceAddress == "{address}" and ServiceKind == "" and "pod-uid" in ServiceMeta"#);
    let query = [("ns", namespace.to_owned()), ("filter", filter)];
    let found = consul.get::<BTreeMap<String, IgnoredAny>>("/v1/catalog/services", &query).await;
    let found = found.with_context(|| format!("listing the services at {address}"))?;
    Ok(found.unwrap_or_default().into_keys().collect())
}

/// Whether the catalog has a proxy, a gateway or a native instance for the name, healthy or not.
async fn has_instances(consul: &Consul, service: &MeshName) -> Result<bool> {
    let (path, query) =
        (Path::of("/v1/catalog/connect/", &service.name), [("ns", service.namespace.clone())]);
    let found = consul.get::<Option<Vec<IgnoredAny>>>(path, &query).await;
    let found = found.with_context(|| format!("listing the mesh instances of {}", service.name))?;
    Ok(found.flatten().is_some_and(|instances| !instances.is_empty()))
}
