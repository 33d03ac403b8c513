//! Traffic redirection without a privileged init container.
//!
//! The CNI node agent listens in the network namespace of each pod. The pod's init container sends it [`Rules`], and exits once the agent
//! has installed them. A `null` request only queries whether the pod has rules.
//! The CNI plugin notifies the agent of a new pod before the pod's containers start.
//!
//! [`Rules`]: crate::sidecar::redirect::Rules

pub mod chain;
pub mod plugin;

use serde::{Deserialize, Serialize};

/// The plugin's type in a network configuration, and the name of its binary.
pub const PLUGIN: &str = "praetor-cni";
/// The abstract Unix socket on which the CNI node agent listens inside a pod, and to which the init container connects.
pub const POD_SOCKET: &str = "praetor-cni/redirect";
/// The abstract Unix socket on the node through which the plugin announces a new pod to the CNI node agent. The agent closes the connection
/// once it is listening in all pods.
pub const NODE_SOCKET: &str = "praetor-cni/scan";
/// The abstract Unix socket on which the CNI node agent serves the plugin's `CHECK`. Older node agents do not listen on it.
///
/// The request is the device and inode of a network namespace. The reply is an error about that namespace's rules, or `null`.
pub const CHECK_SOCKET: &str = "praetor-cni/check";
/// The maximum size of a request or reply.
pub const MESSAGE_BYTES_MAX: u64 = 256 * 1024;

/// The CNI node agent's reply to a request for traffic redirection. It is sent as the `Ok` value of a JSON-encoded `Result`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    /// The pod's redirection rules are in place.
    Installed {
        /// A warning about the rules, for the pod's owner.
        warning: Option<String>,
    },
    /// The pod already had rules. Installed rules are never replaced.
    Unchanged,
    /// The pod has no redirection rules, and the request contained none to install.
    Absent,
}
