//! One reconciliation: reads the config entries, applies the planned changes, and reports the result in statuses.

use super::{
    cluster::{self, Cluster},
    mesh_names::MeshNames,
};
use crate::{component::Context, consul::TIMEOUT, crd};
use anyhow::{Context as _, Result, anyhow, ensure};
use api_client::Path;
use k8s_core::{
    crd::Crd,
    gateway_api::{
        Change, ENTRY_KINDS, EntryKey, Key, OWNER_META, Plan, Release, Snapshot, Target, WatchedEndpoints,
        decode_entry, encode_entry, plan,
    },
};
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use runtime::{SystemClock, WallClock as _};
use serde_json::Value;
use tokio::time::timeout;
use types::entry::EntryKind;

const FIELD_MANAGER: &str = "praetor-gateway-controller";

/// State carried from one reconciliation to the next.
#[derive(Default)]
pub(super) struct Memory {
    /// The orphaned entries that were last logged.
    kept: Vec<EntryKey>,
    /// The endpoints that the latest plan depends on.
    pub(super) watched_endpoints: WatchedEndpoints,
    pub(super) mesh_names: MeshNames,
}

struct Pass<'a> {
    context: &'a Context,
    cluster: &'a Cluster,
    release: &'a Release,
    snapshot: Snapshot,
    memory: &'a mut Memory,
    /// Whether the snapshot has gained objects that no watch covers.
    found_unwatched: bool,
}

/// Runs one reconciliation and returns whether it converged. If not, the caller must reconcile again, even without a watch event.
pub(super) async fn run(
    context: &Context,
    cluster: &Cluster,
    release: &Release,
    mut snapshot: Snapshot,
    memory: &mut Memory,
) -> Result<bool> {
    memory.mesh_names.forget_expired();
    memory.mesh_names.copy_to(&mut snapshot);
    Pass { context, cluster, release, snapshot, memory, found_unwatched: false }.run().await
}

impl Pass<'_> {
    async fn run(&mut self) -> Result<bool> {
        let now = api::time::rfc3339(i64::try_from(SystemClock.unix_ms() / 1000 * 1000)?);
        self.read_entries().await?;
        let mut planned = self.plan(&now).await?;
        // A plan made before the endpoints are listed assumes that every backend is in the mesh, so do not apply it.
        if self.snapshot.endpoints.is_none() && !self.memory.watched_endpoints.is_empty() {
            return Ok(false);
        }
        if self.find_unwatched(&planned.changes).await? {
            planned = self.plan(&now).await?;
        }
        // Apply the changes in up to two rounds. If the servers reject an entry with access restrictions, the second round writes fallback
        // entries that disable the affected listeners and routes.
        let mut tried = Vec::new();
        for round in 0..2 {
            let is_fallback = |change: &Change| {
                !self.snapshot.failures.is_empty()
                    && matches!(change.target(), Target::Entry(_))
                    && !tried.contains(change)
            };
            planned.changes.retain(|change| round == 0 || is_fallback(change));
            if planned.changes.is_empty() {
                break;
            }
            tried.clone_from(&planned.changes);
            for change in planned.changes {
                let target = change.target();
                if let Err(error) =
                    timeout(TIMEOUT * 2, self.apply(change)).await.unwrap_or_else(|e| Err(e.into()))
                {
                    tracing::warn!("writing {target}: {error:#}");
                    self.snapshot.failures.insert(target, format!("{error:#}"));
                }
            }
            self.read_entries().await?;
            planned = self.plan(&now).await?;
        }
        if self.memory.kept != planned.kept && !planned.kept.is_empty() {
            let names: Vec<_> = planned.kept.iter().map(EntryKey::to_string).collect();
            tracing::warn!(
                entries = names.join(", "),
                "config entries stay in effect because their objects were deleted with a CRD; apply the objects again, \
                 or run `praetor config delete`"
            );
        }
        self.memory.kept = planned.kept;
        let mut is_settled = self.snapshot.failures.is_empty()
            && !self.found_unwatched
            && self.snapshot.crds.values().all(|crd| *crd != Crd::Unknown);
        for (key, patch) in planned.statuses {
            let (api, params) = (self.cluster.api(key.kind, &key.namespace), PatchParams::default());
            match timeout(TIMEOUT, api.patch_status(&key.name, &params, &Patch::Merge(patch))).await? {
                Ok(_) => {}
                // The object has changed, so a watch event will trigger another reconciliation.
                Err(kube::Error::Api(status)) if status.is_conflict() || status.is_not_found() => {}
                Err(error) => {
                    tracing::warn!("writing the status of {key}: {:#}", brief(error));
                    is_settled = false;
                }
            }
        }
        Ok(is_settled)
    }

    /// Computes the plan, fetching the CRDs and mesh service names that it turns out to depend on.
    async fn plan(&mut self, now: &str) -> Result<Plan> {
        loop {
            let mut planned = plan(self.release, &self.snapshot, now);
            self.memory.watched_endpoints = std::mem::take(&mut planned.watched_endpoints);
            let has_questions = !planned.unread_names.is_empty() || !planned.unread_instances.is_empty();
            if planned.unread_crds.is_empty() && !has_questions {
                return Ok(planned);
            }
            if has_questions {
                self.memory
                    .mesh_names
                    .read(&self.context.consul, planned.unread_names, planned.unread_instances)
                    .await?;
                self.memory.mesh_names.copy_to(&mut self.snapshot);
            }
            for kind in planned.unread_crds {
                self.snapshot
                    .crds
                    .insert(kind, crd::read(&self.context.kube, kind.group(), &kind.plural()).await);
            }
        }
    }

    async fn read_entries(&mut self) -> Result<()> {
        self.snapshot.entries.clear();
        for kind in ENTRY_KINDS {
            let mut query = vec![("ns", "*".to_owned())];
            if kind == EntryKind::ServiceDefaults {
                query.push(("filter", format!("{OWNER_META:?} in Meta")));
            }
            let list =
                self.context.consul.get::<Vec<Value>>(Path::of("/v1/config/", kind.as_str()), &query).await;
            let list = list.with_context(|| format!("listing {kind} entries"))?.unwrap_or_default();
            for entry in list {
                let entry = decode_entry(&entry).with_context(|| format!("decoding {kind} entries"))?;
                self.snapshot.entries.insert(EntryKey::of(&entry), entry);
            }
        }
        Ok(())
    }

    /// Looks up each object that `changes` would create, and adds it to the snapshot if it already exists. The watches miss objects that
    /// this controller does not manage. Returns whether any was found.
    async fn find_unwatched(&mut self, changes: &[Change]) -> Result<bool> {
        for change in changes {
            let Change::Create(key, _) = change else { continue };
            let found =
                timeout(TIMEOUT, self.cluster.api(key.kind, &key.namespace).get_opt(&key.name)).await?;
            if let Some(found) = found.map_err(brief).with_context(|| format!("reading {key}"))? {
                let found = cluster::read(key.kind, &self.cluster.resource(key.kind).api_version, found);
                self.snapshot.objects.insert(key.clone(), found);
                self.found_unwatched = true;
            }
        }
        Ok(self.found_unwatched)
    }

    async fn apply(&self, change: Change) -> Result<()> {
        match change {
            Change::Create(key, object) => self.apply_object(&key, object, false).await?,
            Change::Update(key, object) => self.apply_object(&key, object, true).await?,
            Change::Delete(key, uid) => {
                let preconditions = Some(Preconditions { uid: Some(uid), resource_version: None });
                let params = DeleteParams { preconditions, ..DeleteParams::default() };
                match self.cluster.api(key.kind, &key.namespace).delete(&key.name, &params).await {
                    Ok(_) => tracing::info!("deleted {key}"),
                    Err(kube::Error::Api(status)) if status.is_not_found() => {}
                    Err(error) => return Err(brief(error)),
                }
            }
            Change::PutEntry(key, entry, index) => {
                if index == 0 {
                    self.context.consul.ensure_namespace(&key.namespace).await?;
                }
                self.write_entry(&key, Some(&encode_entry(&entry)), index).await?;
                tracing::info!("wrote {key}");
            }
            Change::DeleteEntry(key, index) => {
                self.write_entry(&key, None, index).await?;
                tracing::info!("deleted {key}");
            }
        }
        Ok(())
    }

    /// Writes or deletes an entry, unless its content has changed since it was listed with `index`.
    async fn write_entry(&self, key: &EntryKey, entry: Option<&Value>, index: u64) -> Result<()> {
        let consul = &self.context.consul;
        let path = || Path::of(&format!("/v1/config/{}/", key.kind), &key.name);
        let namespace = ("ns", key.namespace.clone());
        let mut index = index.to_string();
        // If the entry's content is unchanged, use its current index for the check-and-set. Writing a related entry earlier in this
        // reconciliation may have changed this entry's status, and so its index.
        if let Some(listed) = self.snapshot.entries.get(key) {
            let current = consul.get::<Value>(path(), std::slice::from_ref(&namespace)).await?;
            let current = current.as_ref().map(decode_entry).transpose()?;
            if let Some(current) = current.filter(|current| current.hash == listed.hash) {
                index = current.index.modify.to_string();
            }
        }
        let query = [namespace, ("cas", index)];
        let done = match entry {
            Some(entry) => consul.put("/v1/config", &query, entry).await?,
            None => consul.delete(path(), &query).await?,
        };
        ensure!(done == true, "another client has written it");
        Ok(())
    }

    /// Writes an object with server-side apply.
    /// This removes fields that this controller no longer sets, and preserves other managers' fields.
    async fn apply_object(&self, key: &Key, mut object: Value, force: bool) -> Result<()> {
        let resource = self.cluster.resource(key.kind);
        (object["apiVersion"], object["kind"]) = (resource.api_version.into(), resource.kind.into());
        let params = PatchParams { force, ..PatchParams::apply(FIELD_MANAGER) };
        let api = self.cluster.api(key.kind, &key.namespace);
        api.patch(&key.name, &params, &Patch::Apply(object)).await.map_err(brief)?;
        tracing::debug!("applied {key}");
        Ok(())
    }
}

/// The API server's message, without the dump of the response that `kube` adds.
fn brief(error: kube::Error) -> anyhow::Error {
    match error {
        kube::Error::Api(status) => anyhow!(status.message),
        other => other.into(),
    }
}
