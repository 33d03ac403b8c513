//! Traffic redirection without a privileged init container.
//!
//! The node agent listens in the network namespace of each pod. The pod's init container sends it [`Rules`], and exits once
//! the agent has installed them. A `null` request only queries whether the pod has rules.
//! The chained plugin notifies the agent of a new pod before its containers start.
//!
//! [`Rules`]: crate::sidecar::redirect::Rules

pub mod chain;
pub mod plugin;

use serde::{Deserialize, Serialize};

/// The plugin's type in a network configuration, and the name of its binary.
pub const PLUGIN: &str = "praetor-cni";
/// The abstract Unix socket on which the CNI node agent listens inside a pod, and to which the init container connects.
pub const POD_SOCKET: &str = "praetor-cni/redirect";
/// The agent's abstract Unix socket on the node, for the plugin. The agent closes each connection once it is listening in all pods.
pub const NODE_SOCKET: &str = "praetor-cni/scan";
/// The agent's abstract Unix socket on the node for `CHECK`. The request is the device and inode of a network namespace. The reply is
/// an error message about the namespace's rules, or `null`. Agents of earlier releases lack this socket.
pub const CHECK_SOCKET: &str = "praetor-cni/check";
/// The maximum size of a request or reply.
pub const MESSAGE_BYTES_MAX: u64 = 256 * 1024;

/// The result of installing a pod's traffic redirection rules. The CNI node agent sends it, or an error, as a JSON `Result`.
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
