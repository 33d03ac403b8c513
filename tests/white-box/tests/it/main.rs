//! System tests that link product crates, as a peer, a client or a decoder. Those that need only the binary are in `tests/tests/system`.

mod consul_snapshot;
mod editor_hcl;
mod formats;
mod golden_config;
mod grpc_status;
mod mesh_resources;
mod meshes;
mod partition_gossip;
mod peering;
mod rate_limits;
mod snapshot_restore;
mod xds_timing;
