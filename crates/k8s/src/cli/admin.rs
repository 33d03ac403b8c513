//! Sends requests to the loopback admin ports of the proxy and the sidecar, through a port-forward.

use super::cluster::{Cluster, TIMEOUT};
use crate::exchange::send;
use anyhow::{Context as _, Result, anyhow, ensure};
use bytes::Bytes;
use http::Method;
use k8s_core::diagnosis::envoy;
use k8s_openapi::api::core::v1::Pod;
use kube::{Api, ResourceExt as _};
use serde_json::Value;
use std::collections::BTreeSet;

const RESPONSE_BYTES_MAX: usize = 256 * 1024 * 1024;

/// The admin port of one proxy.
pub(super) struct Admin<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) pod: &'a Pod,
    pub(super) port: u16,
}

impl Admin<'_> {
    /// The proxy's configuration with its endpoints and without credentials.
    pub(super) async fn config_dump(&self) -> Result<Value> {
        let body = self.request(Method::GET, "/config_dump?include_eds").await?;
        let mut dump = serde_json::from_str(&body).context("decoding the proxy's configuration")?;
        envoy::redact(&mut dump);
        Ok(dump)
    }

    pub(super) async fn listener_ports(&self) -> Result<BTreeSet<u16>> {
        let summary = envoy::Summary::new(&self.config_dump().await?);
        ensure!(summary.skipped == 0, "parts of the proxy's configuration cannot be decoded");
        Ok(summary.listener_ports())
    }

    pub(super) async fn request(&self, method: Method, path: &str) -> Result<String> {
        let no_response = format!(
            "no response from the admin port {} in pod {}; the sidecar has not started its proxy yet, or runs the built-in \
             proxy of release 0.1, which has no admin port",
            self.port,
            self.pod.name_any()
        );
        let (status, body) = self.exchange(method, path, no_response).await?;
        let body = String::from_utf8_lossy(&body).into_owned();
        ensure!(
            status.is_success(),
            "the proxy responded {status}: {}",
            body.lines().next().unwrap_or_default()
        );
        Ok(body)
    }

    /// Sends a request and returns the response, whatever its status. `no_response` is the error if the port does not respond.
    pub(super) async fn exchange(
        &self,
        method: Method,
        path: &str,
        no_response: String,
    ) -> Result<(http::StatusCode, Bytes)> {
        let (name, port) = (self.pod.name_any(), self.port);
        let pods =
            Api::<Pod>::namespaced(self.cluster.client.clone(), &self.pod.namespace().unwrap_or_default());
        let exchange = async {
            let mut forwarder = pods
                .portforward(&name, &[port])
                .await
                .map_err(|e| anyhow!("port-forward to pod {name}: {e}"))?;
            let stream = forwarder.take_stream(port).context("the port-forward has no stream")?;
            let response = send(stream, method, path, RESPONSE_BYTES_MAX).await;
            forwarder.abort();
            response.context(no_response)
        };
        tokio::time::timeout(TIMEOUT, exchange)
            .await
            .with_context(|| format!("pod {name} does not respond"))?
    }
}
