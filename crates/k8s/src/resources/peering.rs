//! The peering controller: `PeeringAcceptor` and `PeeringDialer` resources, their peerings and their token Secrets.

use super::{CONCURRENCY, backoff, objects};
use crate::{
    component::Context,
    consul::decode,
    watch_cache::{Backoff, Cache, Config, Update},
};
use anyhow::{Context as _, Result};
use api_client::Path;
use futures_util::{StreamExt as _, stream};
use http::Method;
use k8s_core::resources::{
    GROUP, Kind, PEERING_KINDS, Resource, VERSION,
    peering::{Observed, Peering, Step, TokenSecret},
    status::Outcome,
};
use k8s_openapi::{ByteString, api::core::v1::Secret};
use kube::{
    Api, ResourceExt as _,
    api::{DeleteParams, ListParams, PostParams},
};
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

/// The polling interval for Secrets and peering state. Watching Secrets instead would require access to all Secrets.
const RESYNC: Duration = Duration::from_secs(10);
/// The minimum time between passes. Each pass writes the status, which triggers another pass.
const GAP: Duration = Duration::from_secs(1);
/// The timeout for reconciling one peering resource, which may involve dialling the peer.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TokenResponse {
    peering_token: String,
}

/// Runs the peering controller until cancelled.
pub(super) async fn run(context: &Context, release: &str) {
    let changed = Notify::new();
    let watches = PEERING_KINDS.map(|kind| watch_kind(context, kind, &changed));
    let work = async {
        loop {
            for kind in PEERING_KINDS {
                objects::succeeded(sync_kind(context, release, kind).await.map(|()| true));
            }
            sleep(GAP).await;
            timeout(RESYNC, changed.notified()).await.ok();
        }
    };
    tokio::join!(futures_util::future::join_all(watches), work);
}

/// Notifies `changed` whenever a resource of `kind` changes. Errors are left for the periodic reconciliation to report.
async fn watch_kind(context: &Context, kind: &Kind, changed: &Notify) {
    let api = objects::custom(context, kind, "");
    let mut updates = Cache::default().watch(api, Config::default(), Backoff::ByCaller, drop);
    let mut retry = backoff();
    while let Some(update) = updates.next().await {
        if let Update::Failed(_reported_by_the_pass) = update {
            sleep(retry.failed()).await;
        } else {
            retry = backoff();
            changed.notify_one();
        }
    }
}

async fn sync_kind(context: &Context, release: &str, kind: &'static Kind) -> Result<()> {
    let about = format!("listing {}", kind.plural);
    let listed =
        objects::bounded(objects::custom(context, kind, "").list(&ListParams::default()), about).await?;
    let mut resources: Vec<_> =
        listed.items.iter().map(|object| Resource::read(kind, &json!(object), &context.install)).collect();
    resources.sort_by(|a, b| (&a.name, &a.created, &a.uid).cmp(&(&b.name, &b.created, &b.uid)));
    // Process resources with the same name sequentially, so that the oldest gets the peering.
    let groups: Vec<Vec<Resource>> = resources.chunk_by(|a, b| a.name == b.name).map(<[_]>::to_vec).collect();
    let sync_group = |group: Vec<Resource>| async move {
        for resource in &group {
            let synced = timeout(STEP_TIMEOUT, sync(context, release, resource)).await;
            let synced = synced.with_context(|| format!("syncing {resource}")).flatten();
            objects::succeeded(synced.map(|()| true));
        }
    };
    stream::iter(groups).for_each_concurrent(CONCURRENCY, sync_group).await;
    Ok(())
}

async fn sync(context: &Context, release: &str, resource: &Resource) -> Result<()> {
    if !resource.deleting {
        objects::hold(context, resource, true).await?;
    } else {
        match objects::crd(context, resource.kind).await.outlived(&resource.created) {
            Some(true) => {}
            Some(false) => {
                tracing::warn!("{resource} is deleted with its CRD; its peering is kept");
                return objects::hold(context, resource, false).await;
            }
            None => return Ok(()),
        }
    }
    match apply(context, release, resource).await {
        Ok(None) => objects::hold(context, resource, false).await,
        Ok(Some(outcome)) => objects::report(context, resource, &outcome).await,
        Err(error) => objects::report(context, resource, &objects::failure(&error)).await,
    }
}

/// Executes the next step. Returns `None` once the resource's deletion can complete.
async fn apply(context: &Context, release: &str, resource: &Resource) -> Result<Option<Outcome>> {
    let path = Path::of("/v1/peering/", &resource.name);
    let peering = context.consul.get::<Peering>(path.clone(), &[]).await?;
    let state = peering.as_ref().map(|peering| &peering.state);
    if resource.status.state.as_ref() != state && !resource.deleting {
        objects::merge_status(context, resource, json!({ "state": state })).await?;
    }
    let secrets = TokenSecrets { api: Api::namespaced(context.kube.clone(), &resource.namespace), resource };
    let stored = secrets.get(secrets.name()).await?;
    let secret = stored.as_ref().map(|secret| secrets.describe(secret));
    let observed = Observed { release, peering: peering.as_ref(), secret: secret.as_ref() };
    let post = async |path: &'static str, body: Value| {
        context.consul.call(Method::POST, path, &[], Some(&body), STEP_TIMEOUT / 2).await
    };
    let token = match resource.peering_step(observed) {
        Step::Report(outcome) => return Ok(Some(outcome)),
        Step::Finalize { delete } => {
            if delete {
                context.consul.delete(path, &[]).await?;
            }
            return Ok(None);
        }
        Step::Generate => {
            let body = json!({ "PeerName": resource.name, "Meta": resource.peering_meta(release, None) });
            let token = decode::<TokenResponse>(post("/v1/peering/token", body).await?)?.peering_token;
            secrets.write(stored, &token).await?;
            token
        }
        Step::Establish => {
            let token = secret.map(|secret| secret.token.trim().to_owned()).unwrap_or_default();
            let meta = resource.peering_meta(release, Some(&token));
            let body = json!({ "PeerName": resource.name, "PeeringToken": token, "Meta": meta });
            post("/v1/peering/establish", body).await?.ok()?;
            token
        }
    };
    objects::merge_status(context, resource, json!(resource.peering_status(&token))).await?;
    Ok(Some(Outcome::Written))
}

/// Access to the peering token Secrets in a resource's namespace.
struct TokenSecrets<'a> {
    api: Api<Secret>,
    resource: &'a Resource,
}

impl TokenSecrets<'_> {
    /// The name of the token Secret. Empty if the resource's spec is invalid.
    fn name(&self) -> &str {
        self.resource.peering().map_or("", |request| &request.secret_name)
    }

    fn key(&self) -> &str {
        self.resource.peering().map_or("", |request| &request.key)
    }

    async fn get(&self, name: &str) -> Result<Option<Secret>> {
        if name.is_empty() || self.resource.deleting {
            return Ok(None);
        }
        self.api.get_opt(name).await.with_context(|| format!("reading Secret {name}"))
    }

    fn describe(&self, secret: &Secret) -> TokenSecret {
        let bytes = secret.data.as_ref().and_then(|data| data.get(self.key()));
        let token = bytes.map(|bytes| String::from_utf8_lossy(&bytes.0)).unwrap_or_default();
        let owned = secret.owner_references().iter().any(|owner| owner.uid == self.resource.uid);
        TokenSecret { token: token.trim_start_matches('\u{feff}').to_owned(), owned }
    }

    /// Stores a peering token in its Secret, and deletes the previous Secret if the spec now names a different one. Kubernetes
    /// garbage-collects the Secret when the peering resource is deleted.
    async fn write(&self, stored: Option<Secret>, token: &str) -> Result<()> {
        let Resource { kind, name: owner, uid, status, .. } = self.resource;
        let (name, params) = (self.name(), PostParams::default());
        let data = Some([(self.key().to_owned(), ByteString(token.into()))].into());
        let written = match stored {
            Some(secret) => self.api.replace(name, &params, &Secret { data, ..secret }).await,
            None => {
                let metadata = serde_json::from_value(json!({
                    "name": name,
                    "labels": { "consul.hashicorp.com/peering-token": "true" },
                    "ownerReferences": [
                        { "apiVersion": format!("{GROUP}/{VERSION}"), "kind": kind.kind, "name": owner, "uid": uid },
                    ],
                }))?;
                self.api.create(&params, &Secret { metadata, data, ..Secret::default() }).await
            }
        };
        written.with_context(|| format!("writing Secret {name}"))?;
        let earlier =
            status.secret.as_ref().filter(|earlier| earlier.name != name).map_or("", |earlier| &earlier.name);
        if self.get(earlier).await?.is_some_and(|secret| self.describe(&secret).owned) {
            let deleted = self.api.delete(earlier, &DeleteParams::default()).await;
            deleted.with_context(|| format!("deleting Secret {earlier}"))?;
        }
        Ok(())
    }
}
