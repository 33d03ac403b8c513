//! The ACL objects and Secrets of a release.
//!
//! The chart describes the work of each job as a plan. Plans name Secrets but never contain their values.

pub mod acl;
pub mod certificate;
pub mod federation;
pub mod stages;

use crate::install::{Log, Servers};
use serde::Deserialize;
use std::{collections::BTreeMap, fmt};

/// The environment variable that holds a [`Job`] as JSON.
pub const VARIABLE: &str = "PRAETOR_SETUP";

/// The input of a chart job.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Job<Plan> {
    /// The Kubernetes namespace of the release.
    pub namespace: String,
    /// The labels of the Secrets that the job creates.
    pub labels: BTreeMap<String, String>,
    /// Log settings.
    pub log: Log,
    /// The job-specific plan.
    pub plan: Plan,
}

/// One key of a Secret in the release's namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SecretKey {
    /// The name of the Secret.
    pub name: String,
    /// The key within the Secret's data.
    pub key: String,
}

impl fmt::Display for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "key {:?} of Secret {}", self.key, self.name)
    }
}

/// The plan of the job that runs before an install, upgrade or rollback.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Prepare {
    /// What changes for the agents, if the release has any.
    pub change: Option<stages::Change>,
    /// Secrets that the user provides, by the chart value that names them.
    pub required: BTreeMap<String, SecretKey>,
    /// The CA, if the job creates it or signs with it.
    pub ca: Option<Ca>,
    /// The servers' certificate, unless the user provides it.
    pub server_cert: Option<certificate::ServerCert>,
    /// A gossip key to generate.
    pub gossip_key: Option<GossipKey>,
    /// ACL tokens to generate.
    pub tokens: Vec<SecretKey>,
    /// Servers outside the cluster.
    pub external: Option<External>,
}

/// The CA of the agents' certificates.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Ca {
    /// The CA certificate.
    pub cert: SecretKey,
    /// The CA's private key.
    pub key: SecretKey,
    /// Whether to generate the CA if it does not exist.
    pub generate: bool,
    /// The DNS domain.
    pub domain: String,
}

/// A generated gossip key.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct GossipKey {
    /// Where the key is stored.
    pub secret: SecretKey,
    /// The servers' StatefulSet.
    pub stateful_set: String,
    /// The first server's PersistentVolumeClaim. If it exists without the StatefulSet, it is left over from an earlier install, and the
    /// keyring on it would override a new gossip key.
    pub claim: String,
}

/// Servers outside the cluster.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct External {
    /// How to reach the servers.
    pub servers: Servers,
    /// The partition of this cluster, which is created if needed.
    pub partition: String,
    /// The token used to create the partition.
    pub token: Option<SecretKey>,
}

/// The plan of the job that runs after the release is deleted.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Uninstall {
    /// The controller's Deployment.
    pub deployment: String,
    /// The label selector of the controller's pods.
    pub selector: String,
}
