//! Maintains the webhook's TLS certificate in a Secret, and its CA in the webhook configuration.
//!
//! Every replica runs this. Two rules keep a replica from replacing a newer CA bundle with an older one: each write is conditional on the
//! resource version, and the webhook configuration is read before the Secret.

use super::{RETRY, issue::Issued, resource};
use crate::{
    component::Context,
    watch_cache::{Backoff, Cache, Config, Update},
};
use anyhow::{Context as _, Result, bail};
use arc_swap::ArcSwapOption;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use futures_util::{StreamExt as _, stream};
use k8s_openapi::{ByteString, api::core::v1::Secret};
use kube::{
    Api, Resource as _,
    api::{DynamicObject, Patch, PatchParams, PostParams},
};
use runtime::{SystemClock, WallClock as _};
use rustls::ServerConfig;
use serde::Deserialize;
use serde_json::{Value, json};
use std::{collections::BTreeMap, net::IpAddr, sync::Arc, time::Duration};
use tokio::{sync::Notify, time::timeout};

/// How often the webhook certificate is reconciled when no watch event arrives.
const RESYNC: Duration = Duration::from_secs(30);
const GROUP: &str = "admissionregistration.k8s.io";
const KIND: &str = "MutatingWebhookConfiguration";

#[derive(Deserialize)]
struct Webhooks {
    #[serde(default)]
    webhooks: Vec<Webhook>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Webhook {
    name: String,
    client_config: ClientConfig,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ClientConfig {
    ca_bundle: Option<String>,
}

struct Keeper {
    configurations: Api<DynamicObject>,
    configuration: String,
    secrets: Api<Secret>,
    secret: String,
    release: String,
    /// The DNS SANs of the webhook certificate.
    names: Vec<String>,
    served: Option<Issued>,
}

/// Keeps `tls` set to a certificate that the API server trusts. The SANs include `address`, unless it is a wildcard address.
pub(super) async fn maintain(
    context: &Context,
    address: IpAddr,
    tls: &ArcSwapOption<ServerConfig>,
) -> Result<()> {
    let (kube, install) = (&context.kube, &context.install);
    let configuration = format!("{}-connect-injector", install.full_name);
    let mut names = vec![format!("{configuration}.{}.svc", install.namespace)];
    names.extend((!address.is_unspecified()).then(|| address.to_string()));
    let mut keeper = Keeper {
        configurations: Api::all_with(kube.clone(), &resource(GROUP, KIND)),
        configuration,
        secrets: Api::namespaced(kube.clone(), &install.namespace),
        secret: format!("{}-connect-inject-webhook-cert", install.full_name),
        release: install.release.clone(),
        names,
        served: None,
    };

    let watch = |api: &Api<DynamicObject>, name: &str| {
        let config = Config::default().fields(&format!("metadata.name={name}"));
        Cache::default().watch(api.clone(), config, Backoff::Default, drop)
    };
    let mut updates = stream::select(
        watch(&keeper.configurations, &keeper.configuration),
        watch(
            &Api::namespaced_with(kube.clone(), &install.namespace, &resource("", "Secret")),
            &keeper.secret,
        ),
    );
    let changed = Notify::new();
    let watching = async {
        while let Some(update) = updates.next().await {
            match update {
                Update::Listed { .. } | Update::Changed { .. } => changed.notify_one(),
                Update::Failed(error) => {
                    tracing::warn!(%error, "cannot watch the webhook's configuration or Secret");
                }
            }
        }
        bail!("the watch of the webhook configuration ended")
    };
    let reconciling = async {
        let mut reported = String::new();
        loop {
            let outcome = timeout(RESYNC, keeper.reconcile(tls)).await.unwrap_or_else(|e| Err(e.into()));
            let pause = if outcome.is_ok() { RESYNC } else { RETRY };
            let problem =
                outcome.err().filter(|e| !lost_race(e)).map(|e| format!("{e:#}")).unwrap_or_default();
            if !problem.is_empty() && problem != reported {
                tracing::warn!(error = problem, "cannot update the webhook's certificate");
            }
            reported = problem;
            timeout(pause, changed.notified()).await.ok();
        }
    };
    tokio::select! {
        outcome = watching => outcome,
        outcome = reconciling => outcome,
    }
}

impl Keeper {
    async fn reconcile(&mut self, tls: &ArcSwapOption<ServerConfig>) -> Result<()> {
        let named = || format!("{KIND} {}", self.configuration);
        let configuration = self.configurations.get(&self.configuration).await.with_context(named)?;
        let now = SystemClock.unix_ms() / 1000;
        let issued =
            self.load(&configuration, now).await.with_context(|| format!("Secret {}", self.secret))?;
        self.publish(&configuration, &issued.bundle).await.with_context(named)?;
        if self.served.as_ref().is_none_or(|served| issued.replaces(served, &self.names, now)) {
            tls.store(Some(Arc::new(issued.server_config()?)));
            self.served = Some(issued);
            tracing::info!(secret = self.secret, "loaded the webhook's certificate");
        }
        Ok(())
    }

    /// Loads the webhook certificate from its Secret, first issuing or renewing it if necessary.
    async fn load(&self, configuration: &DynamicObject, now: u64) -> Result<Issued> {
        let Some(mut secret) = self.secrets.get_opt(&self.secret).await? else {
            let issued = Issued::new(&self.names, self.served.as_ref(), now)?;
            let mut secret = Secret {
                type_: Some("kubernetes.io/tls".to_owned()),
                data: Some(encode(&issued)),
                ..Secret::default()
            };
            secret.metadata.name = Some(self.secret.clone());
            let labels = [("release", self.release.as_str()), ("component", "connect-injector")];
            secret.metadata.labels =
                Some(labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into());
            // The owner reference makes uninstalling the chart delete the Secret.
            secret.metadata.owner_references =
                configuration.owner_ref(&resource(GROUP, KIND)).map(|owner| vec![owner]);
            self.secrets.create(&PostParams::default(), &secret).await?;
            return Ok(issued);
        };
        let stored = decode(&secret);
        let Err(reason) = stored.check(&self.names, now) else { return Ok(stored) };
        let issued = Issued::new(&self.names, self.served.as_ref().or(Some(&stored)), now)?;
        secret.data = Some(encode(&issued));
        self.secrets.replace(&self.secret, &PostParams::default(), &secret).await?;
        tracing::info!(%reason, "renewed the webhook's certificate");
        Ok(issued)
    }

    /// Updates each webhook whose `caBundle` differs from `bundle`.
    async fn publish(&self, configuration: &DynamicObject, bundle: &str) -> Result<()> {
        let bundle = BASE64_STANDARD.encode(bundle);
        let webhooks = Webhooks::deserialize(&configuration.data)?.webhooks.into_iter();
        let stale: Vec<Value> = webhooks
            .filter(|webhook| webhook.client_config.ca_bundle.as_ref() != Some(&bundle))
            .map(|webhook| json!({ "name": webhook.name, "clientConfig": { "caBundle": bundle } }))
            .collect();
        if !stale.is_empty() {
            let version = &configuration.metadata.resource_version;
            let patch =
                Patch::Strategic(json!({ "metadata": { "resourceVersion": version }, "webhooks": stale }));
            self.configurations.patch(&self.configuration, &PatchParams::default(), &patch).await?;
            tracing::info!(configuration = self.configuration, "set the webhook's caBundle");
        }
        Ok(())
    }
}

/// Whether `error` is a write conflict with another replica. That replica's write triggers the next reconciliation.
fn lost_race(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(kube::Error::Api(status)) if status.code == 409)
}

fn encode(issued: &Issued) -> BTreeMap<String, ByteString> {
    let fields = [("ca.crt", &issued.bundle), ("tls.crt", &issued.certificate), ("tls.key", &issued.key)];
    fields.map(|(name, text)| (name.to_owned(), ByteString(text.as_bytes().to_vec()))).into()
}

/// Reads the certificate, key and CA bundle from the Secret. A missing or damaged field reads as empty, which triggers renewal.
fn decode(secret: &Secret) -> Issued {
    let field = |name: &str| {
        let bytes = secret.data.as_ref().and_then(|data| data.get(name));
        bytes.and_then(|bytes| String::from_utf8(bytes.0.clone()).ok()).unwrap_or_default()
    };
    Issued { bundle: field("ca.crt"), certificate: field("tls.crt"), key: field("tls.key") }
}
