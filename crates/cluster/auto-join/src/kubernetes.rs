//! The Kubernetes auto-join provider, which discovers pods.

mod client;

use crate::{
    Host,
    found::Found,
    host::{PAGE_BYTES_MAX, decode},
};
use config::auto_join::Kubernetes;
use http_body_util::{BodyExt as _, Limited};
use serde::Deserialize;
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::Semaphore;
use url::form_urlencoded::Serializer;

/// The pod annotation that gives the port to join, as a number or as the name of a container port.
const PORT_ANNOTATION: &str = "consul.hashicorp.com/auto-join-port";

// A pod list with only the fields that auto-join reads. The `k8s-openapi` types would link the whole pod schema into the agent.
#[derive(Deserialize)]
struct PodList {
    #[serde(default)]
    metadata: Metadata,
    items: Option<Vec<Pod>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Pod {
    metadata: Metadata,
    spec: Spec,
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    name: String,
    annotations: BTreeMap<String, String>,
    r#continue: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Spec {
    containers: Vec<Container>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Container {
    ports: Vec<Port>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Port {
    name: String,
    container_port: u16,
    host_port: u16,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    phase: String,
    conditions: Vec<Condition>,
    #[serde(rename = "podIP")]
    pod_ip: String,
    #[serde(rename = "hostIP")]
    host_ip: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Condition {
    r#type: String,
    status: String,
}

pub(crate) async fn lookup(
    host: &Host,
    query: &Kubernetes,
    blocking: &Arc<Semaphore>,
    found: &mut Found,
) -> Result<(), String> {
    let client = client::connect(host, query.kubeconfig.clone(), blocking).await?;
    let mut token = None;
    loop {
        let parameters = [
            ("labelSelector", &query.label_selector),
            ("fieldSelector", &query.field_selector),
            ("continue", &token),
        ];
        let parameters = Serializer::new(String::new())
            .extend_pairs(parameters.into_iter().filter_map(|(name, value)| Some((name, value.as_ref()?))))
            .append_pair("limit", "250")
            .finish();
        let request = http::Request::get(format!("/api/v1/namespaces/{}/pods?{parameters}", query.namespace));
        let request = request.body(Vec::new().into()).map_err(|e| e.to_string())?;
        let (head, body) = client.send(request).await.map_err(|e| client::describe(&e))?.into_parts();
        let body = Limited::new(body, PAGE_BYTES_MAX)
            .collect()
            .await
            .map_err(|e| format!("cannot read the pod list: {e}"))?;
        let page: PodList = decode("listing pods", head.status.as_u16(), &body.to_bytes(), "/message")?;
        for pod in page.items.iter().flatten() {
            pod.add_to(found, query.host_network);
        }
        token = found.next_page(page.metadata.r#continue.as_deref())?;
        if token.is_none() {
            return Ok(());
        }
    }
}

impl Pod {
    /// Adds the pod's address if it is running and ready.
    pub(crate) fn add_to(&self, found: &mut Found, host_network: bool) {
        let status = &self.status;
        if status.phase != "Running"
            || !status.conditions.iter().any(|c| c.r#type == "Ready" && c.status == "True")
        {
            return;
        }
        let ip = if host_network { &status.host_ip } else { &status.pod_ip };
        let Some(annotation) = self.metadata.annotations.get(PORT_ANNOTATION).filter(|text| !text.is_empty())
        else {
            return found.add(ip, None);
        };
        let named = self.spec.containers.iter().flat_map(|c| &c.ports).find(|port| port.name == *annotation);
        let named = named.map(|port| if host_network { port.host_port } else { port.container_port });
        match named.or_else(|| annotation.parse().ok()) {
            Some(port @ 1..) => found.add(ip, Some(port)),
            _ => tracing::warn!(
                pod = self.metadata.name,
                "skipping a pod whose {PORT_ANNOTATION} is not an exposed port"
            ),
        }
    }
}
