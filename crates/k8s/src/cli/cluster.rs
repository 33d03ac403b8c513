//! Reads from the Kubernetes API with the user's kubeconfig, and finds the release.

use crate::pages::Pages;
use anyhow::{Context as _, Result, bail, ensure};
use k8s_core::install::Install;
use k8s_openapi::{api::core::v1::ConfigMap, apimachinery::pkg::apis::meta::v1::ListMeta};
use kube::{
    Client, Config,
    api::{GetParams, ListParams},
    config::{KubeConfigOptions, Kubeconfig},
    core::Request,
};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;
use std::{path::PathBuf, time::Duration};

pub(super) const TIMEOUT: Duration = Duration::from_secs(30);
const PAGE_SIZE: u32 = 500;

/// The flags that select a cluster.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Args {
    /// The kubeconfig file [default: $KUBECONFIG, or ~/.kube/config]
    #[arg(long, global = true, value_name = "FILE", display_order = 100)]
    kubeconfig: Option<PathBuf>,
    /// The kubeconfig context [default: the current one]
    #[arg(long, global = true, value_name = "NAME", display_order = 100)]
    context: Option<String>,
}

/// The flag that selects a release.
#[derive(Debug, clap::Args)]
pub(crate) struct ReleaseArgs {
    /// The Helm release, if the cluster has several or you may not list ConfigMaps in all namespaces
    #[arg(long, value_name = "[NAMESPACE/]NAME")]
    release: Option<String>,
}

/// A Kubernetes resource type: its API path and plural name.
#[derive(Clone, Copy)]
pub(super) struct Kind<'a>(pub(super) &'a str, pub(super) &'a str);

pub(super) const CORE: &str = "/api/v1";
pub(super) const APPS: &str = "/apis/apps/v1";
pub(super) const PODS: Kind<'_> = Kind(CORE, "pods");

impl Kind<'_> {
    fn request(self, namespace: Option<&str>) -> Result<Request> {
        let Self(api, plural) = self;
        Ok(Request::new(match namespace {
            Some(namespace) => format!("{api}/namespaces/{}/{plural}", valid_name(namespace)?),
            None => format!("{api}/{plural}"),
        }))
    }
}

fn valid_name(name: &str) -> Result<&str> {
    let valid = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.'));
    ensure!(valid, "{name:?} is not a valid Kubernetes name");
    Ok(name)
}

pub(super) struct Cluster {
    pub(super) client: Client,
    url: String,
}

pub(super) struct Release {
    pub(super) install: Install,
    pub(super) config: Value,
}

/// The fields of `config.json` that every version of the chart writes.
#[derive(Deserialize)]
struct ReleaseName {
    namespace: String,
    release: String,
}

impl ReleaseName {
    /// Returns the release name and the whole `config.json`, or `None` for a ConfigMap of another chart.
    fn read(map: &ConfigMap) -> Option<(Self, Value)> {
        let config: Value = serde_json::from_str(map.data.as_ref()?.get("config.json")?).ok()?;
        Some((Self::deserialize(&config).ok()?, config))
    }
}

#[derive(Deserialize)]
struct Page<T> {
    #[serde(default)]
    metadata: ListMeta,
    items: Option<Vec<T>>,
}

impl Cluster {
    pub(super) async fn connect(args: &Args) -> Result<Self> {
        let options = KubeConfigOptions { context: args.context.clone(), ..KubeConfigOptions::default() };
        let config = async {
            anyhow::Ok(match (&args.kubeconfig, &args.context) {
                (Some(path), _) => {
                    Config::from_custom_kubeconfig(Kubeconfig::read_from(path)?, &options).await?
                }
                (None, Some(_)) => Config::from_kubeconfig(&options).await?,
                (None, None) => Config::infer().await?,
            })
        };
        let config = config.await.map_err(|e| anyhow::anyhow!("cannot load the kubeconfig: {e}"))?;
        let url = config.cluster_url.to_string();
        Ok(Self { client: Client::try_from(config)?, url })
    }

    /// Returns the given namespace, or the kubeconfig context's namespace.
    pub(super) fn namespace<'a>(&'a self, given: Option<&'a str>) -> &'a str {
        given.unwrap_or_else(|| self.client.default_namespace())
    }

    /// Fetches a Kubernetes object; `None` if it does not exist.
    pub(super) async fn get(
        &self,
        kind: Kind<'_>,
        namespace: Option<&str>,
        name: &str,
    ) -> Result<Option<Value>> {
        self.send(kind.request(namespace)?.get(valid_name(name)?, &GetParams::default())?).await
    }

    /// Like [`Self::get`], but decodes the object.
    pub(super) async fn find<T: DeserializeOwned>(
        &self,
        kind: Kind<'_>,
        namespace: Option<&str>,
        name: &str,
    ) -> Result<Option<T>> {
        let found = self.get(kind, namespace, name).await?;
        found.map(serde_json::from_value).transpose().with_context(|| format!("decoding {}/{name}", kind.1))
    }

    /// Lists objects in one namespace or in all, with pagination. Returns an empty list if the kind is not installed.
    pub(super) async fn list<T: DeserializeOwned>(
        &self,
        kind: Kind<'_>,
        namespace: Option<&str>,
        params: ListParams,
    ) -> Result<Vec<T>> {
        let (mut pages, mut objects) = (Pages::new(params, PAGE_SIZE), Vec::new());
        while let Some(params) = pages.params()
            && let Some(page) = self.send(kind.request(namespace)?.list(params)?).await?
        {
            let page: Page<T> =
                serde_json::from_value(page).with_context(|| format!("decoding {}", kind.1))?;
            objects.extend(page.items.into_iter().flatten());
            pages.advance(page.metadata.continue_.as_deref());
        }
        Ok(objects)
    }

    async fn send(&self, request: http::Request<Vec<u8>>) -> Result<Option<Value>> {
        let response = tokio::time::timeout(TIMEOUT, self.client.request(request)).await;
        match response.with_context(|| format!("Kubernetes at {} does not respond", self.url))? {
            Ok(value) => Ok(Some(value)),
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
            Err(kube::Error::Api(status)) => bail!("Kubernetes: {}", status.message),
            Err(error) => {
                bail!("cannot reach Kubernetes at {}: {}", self.url, anyhow::Error::from(error).root_cause())
            }
        }
    }

    /// Finds the release by its ConfigMap.
    pub(super) async fn release(&self, args: &ReleaseArgs) -> Result<Release> {
        let (namespace, name) = match args.release.as_deref() {
            Some(given) => {
                given.split_once('/').map_or((None, Some(given)), |(ns, name)| (Some(ns), Some(name)))
            }
            None => (None, None),
        };
        let selector = ListParams::default().labels("component=k8s-config");
        let maps: Vec<ConfigMap> = (self.list(Kind(CORE, "configmaps"), namespace, selector).await)
            .context("looking for the release")?;
        let mut releases: Vec<_> = maps.iter().filter_map(ReleaseName::read).collect();
        releases.retain(|(found, _)| name.is_none_or(|name| found.release == name));
        if releases.len() > 1 {
            let names: Vec<_> =
                releases.iter().map(|(found, _)| format!("{}/{}", found.namespace, found.release)).collect();
            bail!("the cluster has several releases; choose one with -release: {}", names.join(", "));
        }
        let Some((_, config)) = releases.pop() else {
            let name = args.release.as_ref().map(|name| format!(" {name}")).unwrap_or_default();
            bail!(
                "found no release{name} of Praetor's chart in the cluster at {}; see `helm list -A`",
                self.url
            );
        };
        let install = serde_json::from_value(config.clone())
            .context("cannot read the release's configuration; use the praetor-k8s of the chart's version")?;
        Ok(Release { install, config })
    }
}
