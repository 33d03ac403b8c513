//! Per-peer resource limits.

use std::time::Duration;

/// Largest message on an authenticated stream, in bytes.
pub const MESSAGE_BYTES_MAX: usize = 50 << 20;
/// Largest message that a Consul dialer accepts, in bytes.
pub const CONSUL_DIALER_BYTES_MAX: usize = 8 << 20;
/// Largest message before authentication, in bytes.
pub const OPEN_BYTES_MAX: usize = 4096;
/// Longest peering token, in bytes.
pub const TOKEN_BYTES_MAX: usize = 512 << 10;
/// Largest encoded instance with its node and checks, in bytes.
pub const INSTANCE_BYTES_MAX: usize = 512 << 10;
/// Maximum number of metadata entries, or of tagged addresses, on an imported instance or node.
pub const MAP_ENTRIES_MAX: usize = 2048;
/// Longest key or value in metadata or tagged addresses, in bytes.
pub const MAP_TEXT_LEN_MAX: usize = 4096;
/// Maximum number of SPIFFE IDs of an imported sidecar.
pub const SPIFFE_IDS_MAX: usize = 64;
/// Maximum number of instances imported from one peer.
pub const INSTANCES_MAX: usize = 100_000;
/// Maximum estimated memory of the instances imported from one peer, in bytes.
pub const IMPORTED_BYTES_MAX: usize = 512 << 20;
/// Maximum number of services imported from one peer, not counting sidecars.
pub const SERVICES_MAX: usize = 20_000;
/// Maximum number of namespaces imported from one peer.
pub const NAMESPACES_MAX: usize = 1000;
/// Maximum number of CA roots of a peer.
pub const ROOTS_MAX: usize = 32;
/// Maximum size of one of a peer's CA root certificates, in bytes of PEM.
pub const ROOT_BYTES_MAX: usize = 16 << 10;
/// Maximum number of server addresses of a peer.
pub const ADDRESSES_MAX: usize = 256;
/// Longest nonce, in bytes.
pub const NONCE_LEN_MAX: usize = 64;
/// Maximum number of unacknowledged resources in each direction. It exceeds the size of an initial sync.
pub const UNANSWERED_MAX: usize = 65_536;
/// Maximum total size of the resources that are buffered until the peer's trust bundle arrives, in bytes.
pub const HELD_BYTES_MAX: usize = 64 << 20;
/// How long resources may wait for the peer's trust bundle.
pub const TRUST_BUNDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time between heartbeats.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);
/// A stream ends after this time without a heartbeat. Other messages do not count.
pub const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(120);
