//! Rows of the catalog and of the key-value store.
//!
//! `Option<Map>` keeps the difference between `null` and `{}` that the public API shows.

mod check;
mod fields;
mod instance;
mod kv;
mod node;
mod ports;
mod service;
mod session;
mod tenancy;

pub use check::{
    HealthCheck, HealthCheckDefinition, NODE_MAINTENANCE, SERF_HEALTH, SERVICE_MAINTENANCE_PREFIX, status,
};
pub use fields::{Locality, Map, RaftIndex};
pub use instance::{CheckServiceNode, FederationState, ServiceNode};
pub use kv::{KeyRange, KvEntry};
pub use node::Node;
pub use ports::{Ports, ServicePort};
pub use service::{
    AccessLogs, EnvoyExtension, ExposeConfig, ExposePath, MeshGatewayConfig, NodeService, PeerMeta,
    ServiceAddress, ServiceConnect, ServiceKind, ServiceProxy, TransparentProxy, Upstream, Weights,
};
pub use session::{Session, SessionBehavior, SessionServiceCheck};
pub use tenancy::{Namespace, Partition};
