//! Registers external services, and grants terminating gateways the ACL permissions to represent them.

use super::{
    Controller,
    objects::{self, failure, hold, merge_status, report, succeeded},
};
use crate::consul::{TIMEOUT, decode};
use anyhow::{Context as _, Result};
use api_client::Path;
use http::Method;
use k8s_core::{
    consul::{Policy, PolicyRequest, Role},
    crd::Crd,
    resources::{
        REGISTRATION, Resource, TERMINATING_GATEWAY, Target,
        external::{Instance, Registration, gateway_rules},
        plan::Claims,
        status::Outcome,
    },
};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::timeout;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CatalogNode {
    services: Option<BTreeMap<String, IgnoredAny>>,
}

impl Controller<'_> {
    /// Reconciles all `Registration` resources. Returns `false` if a retry is needed.
    pub(super) async fn sync_registrations(&self) -> bool {
        let Some(resources) = self.cache.resources(REGISTRATION, None) else { return true };
        let (all, mut complete) = self.claims(REGISTRATION, &resources).await;
        for claims in all.values() {
            complete &= succeeded(self.report_refused(claims).await.map(|()| true));
            for resource in
                claims.leaving.iter().copied().chain(claims.winner).chain(claims.losers.iter().copied())
            {
                complete &= succeeded(self.sync_registration(resource, &all).await);
            }
        }
        if self.manages_acls {
            let registrations: Vec<_> =
                all.values().filter_map(|claims| claims.winner?.registration()).collect();
            let synced = self.sync_gateway_policies(&registrations).await;
            complete &= succeeded(synced.context("updating the ACL policies of terminating gateways"));
        }
        complete
    }

    /// Reconciles one `Registration`. If Consul rejects the write, reports that in the status and returns `Ok(false)`.
    async fn sync_registration(
        &self,
        resource: &Resource,
        all: &BTreeMap<&Target, Claims<'_>>,
    ) -> Result<bool> {
        let winner = |target: &Target| all.get(target).and_then(|claims| claims.winner);
        let wins = winner(&resource.target).is_some_and(|winner| winner.uid == resource.uid);
        let content = resource.registration().filter(|_| wins);
        let wanted = content.map(Registration::instance);
        let recorded = resource.status.registered.clone();
        let settled = match &wanted {
            Some(instance) => resource.synced() && wanted == recorded && self.exists(instance).await?,
            // An edit that makes the spec invalid leaves the registered instance unchanged.
            None => !resource.deleting && (wins || recorded.is_none()),
        };
        if settled {
            return Ok(true);
        }
        // Check that the cached resource is current. A stale status may lack the last registered instance, which would then be
        // orphaned.
        let api = objects::custom(self.context, REGISTRATION, "");
        let current = timeout(TIMEOUT, api.get(&resource.name)).await??;
        if current.metadata.resource_version.as_ref() != Some(&resource.version) {
            return Ok(false);
        }
        if let Some(old) = recorded.as_ref().filter(|_| recorded != wanted) {
            let removed = match winner(&old.target()) {
                None => self.deregister(old, false).await,
                Some(winner)
                    if winner.uid == resource.uid
                        && wanted.as_ref().is_some_and(|new| new.check_id != old.check_id) =>
                {
                    self.deregister(old, true).await
                }
                Some(_) => Ok(()),
            };
            if let Err(error) = removed {
                return report(self.context, resource, &failure(&error)).await.map(|()| false);
            }
        }
        let (Some(content), Some(instance)) = (content, &wanted) else {
            if !resource.deleting {
                merge_status(self.context, resource, json!({ "registered": null })).await?;
            }
            return hold(self.context, resource, false).await.map(|()| true);
        };
        // Before recording the instance in the status, check that its datacenter, partition and namespace can be queried. Otherwise the
        // instance could never be deregistered, which would block edits and the resource's deletion.
        if let Err(error) = self.prepare(instance).await {
            return report(self.context, resource, &failure(&error)).await.map(|()| false);
        }
        hold(self.context, resource, true).await?;
        if wanted != recorded {
            merge_status(self.context, resource, json!({ "registered": instance })).await?;
        }
        let query = [("partition", instance.partition.clone())];
        let registered = self.context.consul.put("/v1/catalog/register", &query, &json!(content)).await;
        let outcome = registered.map_or_else(|e| failure(&e), |_| Outcome::Written);
        report(self.context, resource, &outcome).await?;
        Ok(outcome == Outcome::Written)
    }

    /// Whether the instance is in the catalog. Its content is not compared, because an external monitor updates its check.
    async fn exists(&self, instance: &Instance) -> Result<bool> {
        let Instance { datacenter, partition, namespace, node, service_id, .. } = instance.clone();
        let query = [("dc", datacenter), ("partition", partition), ("ns", namespace)];
        let found = self.read::<CatalogNode>(Path::of("/v1/catalog/node/", &node), &query).await?;
        Ok(found.and_then(|node| node.services).is_some_and(|services| services.contains_key(&service_id)))
    }

    /// Creates the instance's namespace if it is in the local datacenter and partition.
    /// Then checks that the catalog can be queried for the instance.
    async fn prepare(&self, instance: &Instance) -> Result<()> {
        let install = &self.context.install;
        if instance.datacenter == install.datacenter && instance.partition == install.partition {
            self.context.consul.ensure_namespace(&instance.namespace).await?;
        }
        self.exists(instance).await.map(drop)
    }

    /// Deregisters the instance and its check, or only the check. The node is kept, because it may have other services.
    async fn deregister(&self, instance: &Instance, only_check: bool) -> Result<()> {
        // The status records an instance before it is registered, so the instance may never have existed.
        if !self.exists(instance).await? {
            return Ok(());
        }
        let parts = [
            ("CheckID", instance.check_id.as_str()),
            ("ServiceID", if only_check { "" } else { &instance.service_id }),
        ];
        for (key, id) in parts.into_iter().filter(|(_, id)| !id.is_empty()) {
            let body = json!({ "Datacenter": instance.datacenter, "Node": instance.node, key: id });
            let query = [("partition", instance.partition.clone()), ("ns", instance.namespace.clone())];
            self.context.consul.put("/v1/catalog/deregister", &query, &body).await?;
        }
        Ok(())
    }

    /// Maintains an ACL policy on the role of each chart-managed terminating gateway that links external services.
    async fn sync_gateway_policies(&self, registrations: &[&Registration]) -> Result<bool> {
        let Some(gateways) = self.cache.resources(TERMINATING_GATEWAY, None) else { return Ok(true) };
        let (consul, install, primary) = (&self.context.consul, &self.context.install, self.in_primary());
        let description =
            format!("External services of a terminating gateway of release {}", self.owner.release);
        let policies = consul.call(Method::GET, "/v1/acl/policies", &primary, None, TIMEOUT).await?;
        // In some partitions the controller is not allowed to read ACL policies. It then cannot have created any that need cleanup, so the
        // 403 matters only if a gateway may need a policy.
        if policies.status == 403 && (gateways.is_empty() || registrations.is_empty()) {
            return Ok(true);
        }
        let policies: Vec<Policy> = decode(policies)?;
        let mut unused: BTreeMap<_, _> = policies
            .iter()
            .filter(|policy| policy.description == description)
            .map(|policy| (policy.name.as_str(), policy.id.as_str()))
            .collect();
        // Do not revoke policies for resources that were deleted with their CRD.
        for kind in [REGISTRATION, TERMINATING_GATEWAY].into_iter().filter(|_| !unused.is_empty()) {
            match objects::crd(self.context, kind).await {
                Crd::Installed { .. } => {}
                crd => return Ok(crd == Crd::Removed),
            }
        }
        let gateways = gateways.iter().filter(|gateway| gateway.needs_listing());
        let gateways: BTreeSet<_> = gateways.map(|gateway| &gateway.target).collect();
        let mut complete = true;
        for Target { namespace, name } in gateways {
            let query = [primary.as_slice(), &[("ns", namespace.clone())]].concat();
            let entry = self.read(Path::of("/v1/config/terminating-gateway/", name), &query).await?;
            let Some(rules) = entry.and_then(|entry| gateway_rules(&entry, registrations, install)) else {
                continue;
            };
            let suffix =
                if self.primary.is_some() { format!("-{}", install.datacenter) } else { String::new() };
            let role = format!("{}-{name}-acl-role{suffix}", install.full_name);
            let Some(role) = consul.get(Path::of("/v1/acl/role/name/", &role), &primary).await? else {
                continue;
            };
            let name = format!("{}-external-services-{namespace}-{name}{suffix}", install.full_name);
            unused.remove(name.as_str());
            let policy = PolicyRequest {
                name: &name,
                description: &description,
                rules: &rules,
                datacenters: &[&install.datacenter],
            };
            let attached = self.attach(&policy, role).await;
            complete &=
                succeeded(attached.with_context(|| format!("writing ACL policy {name}")).map(|()| true));
        }
        for id in unused.into_values() {
            consul.delete(Path::of("/v1/acl/policy/", id), &primary).await?;
        }
        Ok(complete)
    }

    /// Creates or updates the ACL policy, and links it to `role`. Skips writes that would change nothing.
    async fn attach(&self, policy: &PolicyRequest<'_>, mut role: Role) -> Result<()> {
        let consul = &self.context.consul;
        let primary = self.in_primary();
        let body = json!(policy);
        let id = match consul.get::<Policy>(Path::of("/v1/acl/policy/name/", policy.name), &primary).await? {
            Some(stored) => {
                if stored.rules != policy.rules || stored.description != policy.description {
                    consul.put(Path::of("/v1/acl/policy/", &stored.id), &primary, &body).await?;
                }
                stored.id
            }
            None => Policy::deserialize(consul.put("/v1/acl/policy", &primary, &body).await?)?.id,
        };
        if role.policies.add_id(&id) {
            consul.put(Path::of("/v1/acl/role/", &role.id), &primary, &json!(role)).await?;
        }
        Ok(())
    }
}
