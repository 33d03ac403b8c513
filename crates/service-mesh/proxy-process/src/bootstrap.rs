//! The parts of Envoy's bootstrap file that the built-in proxy supports.

mod listeners;

use crate::json::{address, at, first, list, text};
use proxy_plan::{Address, Resource};
use serde_json::Value as Json;
use std::{collections::BTreeMap, net::SocketAddr};
use thiserror::Error;
use types::SecretToken;

/// A bootstrap as Praetor or Consul writes it.
#[derive(Debug)]
pub struct Bootstrap {
    /// The agent's xDS server.
    pub xds: XdsSource,
    pub(crate) admin: Option<SocketAddr>,
    pub(crate) tags: Tags,
    pub(crate) resources: Vec<Resource>,
    /// The bootstrap settings that are ignored because only Envoy supports them.
    pub(crate) ignored: Vec<String>,
}

/// An xDS server, and the node and token that the proxy sends to it.
#[derive(Debug)]
pub struct XdsSource {
    /// The proxy's service ID.
    pub id: String,
    /// The string-valued fields of the xDS node's metadata.
    pub metadata: BTreeMap<String, String>,
    pub(crate) address: Address,
    /// The CA certificates for verifying the xDS server; `None` for plaintext.
    pub(crate) ca_pem: Option<String>,
    pub(crate) token: SecretToken,
}

/// The labels of all metrics.
#[derive(Clone, Default, Debug)]
pub struct Tags {
    /// Fixed label values, by Envoy stats tag name.
    pub fixed: BTreeMap<String, String>,
    /// Whether clusters also get the deprecated labels, such as `consul_service`.
    pub deprecated: bool,
}

/// An unusable bootstrap.
#[derive(Debug, Error)]
pub enum BootstrapError {
    /// The file is not valid JSON.
    #[error("the built-in proxy reads only JSON: {0}")]
    Syntax(#[from] serde_json::Error),
    /// A necessary part is missing or invalid.
    #[error("it has no valid {0}")]
    Missing(&'static str),
    /// The bootstrap has a setting that restricts access, but the built-in proxy does not support it.
    #[error("{0} needs Envoy")]
    Unsupported(String),
    /// A referenced file cannot be read.
    #[error("cannot read {0}: {1}")]
    File(String, std::io::Error),
}

impl Bootstrap {
    /// Reads the text of a bootstrap file.
    ///
    /// # Errors
    /// It is not JSON, or [`Self::read`] fails.
    pub fn parse(text: &str) -> Result<Self, BootstrapError> {
        Self::read(&serde_json::from_str(text.trim_start_matches('\u{feff}'))?)
    }

    /// Reads a bootstrap, and the CA files that it names.
    ///
    /// # Errors
    /// It lacks the node or the agent's cluster, or has unsupported TLS settings.
    pub fn read(document: &Json) -> Result<Self, BootstrapError> {
        let admin = match address(document, "admin.address") {
            None => None,
            Some(Address::Unix(..)) => return Err(BootstrapError::Unsupported("an admin socket".to_owned())),
            Some(Address::Tcp(host, port)) => Some(SocketAddr::new(
                host.parse().ok().ok_or(BootstrapError::Missing("admin address"))?,
                port,
            )),
        };
        let only_envoy = ["stats_sinks", "tracing", "overload_manager", "stats_config.stats_matcher"];
        let only_envoy = only_envoy.into_iter().filter(|path| !list(document, path).is_empty());
        let mut ignored = only_envoy.map(str::to_owned).collect();
        let resources = listeners::read(document, &mut ignored)?;
        Ok(Self { xds: xds(document)?, admin, tags: tags(document), resources, ignored })
    }
}

fn xds(document: &Json) -> Result<XdsSource, BootstrapError> {
    let service = first(document, "dynamic_resources.ads_config.grpc_services");
    let cluster = named(document, "clusters", text(service, "envoy_grpc.cluster_name"));
    let metadata = at(document, "node.metadata").as_object().into_iter().flatten();
    let token = list(service, "initial_metadata").iter().find(|pair| text(pair, "key") == "x-consul-token");
    let id = Some(text(document, "node.id")).filter(|id| !id.is_empty());
    Ok(XdsSource {
        id: id.ok_or(BootstrapError::Missing("node ID"))?.to_owned(),
        metadata: metadata
            .filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())))
            .collect(),
        address: endpoint(cluster).ok_or(BootstrapError::Missing("cluster for xDS"))?,
        ca_pem: match at(cluster, "transport_socket") {
            Json::Null => None,
            socket => Some(trusted(at(socket, "typed_config.common_tls_context.validation_context"))?),
        },
        token: SecretToken::new(token.map_or("", |pair| text(pair, "value"))),
    })
}

/// Finds a resource by `kind` and `name` in the bootstrap's `static_resources`; null if it is absent.
fn named<'a>(document: &'a Json, kind: &str, name: &str) -> &'a Json {
    let all = list(at(document, "static_resources"), kind);
    all.iter().find(|resource| text(resource, "name") == name).unwrap_or(&Json::Null)
}

fn endpoint(cluster: &Json) -> Option<Address> {
    address(first(first(cluster, "load_assignment.endpoints"), "lb_endpoints"), "endpoint.address")
}

/// Returns the CA certificates (PEM) of a TLS validation context. Fails if the context sets anything besides `trusted_ca`.
fn trusted(context: &Json) -> Result<String, BootstrapError> {
    let mut fields = context.as_object().into_iter().flat_map(|fields| fields.keys());
    if let Some(other) = fields.find(|name| !matches!(name.as_str(), "trusted_ca" | "trustedCa")) {
        return Err(BootstrapError::Unsupported(other.clone()));
    }
    match (text(context, "trusted_ca.inline_string"), text(context, "trusted_ca.filename")) {
        ("", "") => Err(BootstrapError::Missing("trusted CA for TLS")),
        ("", path) => std::fs::read_to_string(path).map_err(|e| BootstrapError::File(path.to_owned(), e)),
        (pem, _) => Ok(pem.to_owned()),
    }
}

fn tags(document: &Json) -> Tags {
    let all = list(document, "stats_config.stats_tags");
    let fixed = |tag: &Json| Some((text(tag, "tag_name").into(), at(tag, "fixed_value").as_str()?.into()));
    Tags {
        fixed: all.iter().filter_map(fixed).collect(),
        deprecated: all.iter().any(|tag| text(tag, "tag_name") == "consul.full_target"),
    }
}

#[cfg(test)]
pub(crate) mod tests;
