//! The gossip tags of this agent. API clients read their keys and values from the member list.

use crate::{Settings, formats, members::partitions::POOLS_TAG};
use std::collections::BTreeMap;
use types::{API_LEVEL, Str, format, member::PARTITION_TAG};

/// Returns the tags that this agent advertises in the LAN gossip pool.
pub fn lan(settings: &Settings) -> BTreeMap<Str, Str> {
    let mut tags = BTreeMap::new();
    let mut put = |key: &str, value: String| {
        tags.insert(Str::new(key), Str::from(value));
    };
    put("role", if settings.server.is_some() { "consul" } else { "node" }.into());
    put("dc", settings.datacenter.to_string());
    put("segment", String::new());
    if !settings.tenancy.is_default() {
        put(PARTITION_TAG, settings.tenancy.partition().into());
    }
    put("id", settings.node_id.to_string());
    put("vsn", "2".into());
    put("vsn_min", "2".into());
    put("vsn_max", "3".into());
    put("build", build());
    put(format::TAG, format::FORMAT.to_string());
    put("acls", if settings.acls_enabled { "1" } else { "0" }.into());
    if let Some(server) = &settings.server {
        if server.denies_by_default {
            put(formats::STRICT_TAG, "1".into());
        }
        put("port", server.rpc_port.to_string());
        put(POOLS_TAG, "1".into());
        put(leader::RELEASE_TAG, env!("CARGO_PKG_VERSION").into());
        put("raft_vsn", "3".into());
        put("ft_fs", "1".into());
        put("ft_si", "1".into());
        if server.bootstrap {
            put("bootstrap", "1".into());
        }
        if server.bootstrap_expect > 0 {
            put("expect", server.bootstrap_expect.to_string());
        }
        if server.read_replica {
            put("nonvoter", "1".into());
            put("read_replica", "1".into());
        }
        if let Some(port) = server.grpc_port {
            put("grpc_port", port.to_string());
        }
        if let Some(port) = server.grpc_tls_port {
            put("grpc_tls_port", port.to_string());
        }
        if let Some(ip) = server.wan_ip {
            put(formats::WAN_ADDRESS_TAG, ip.to_string());
        }
        if let Some(wan) = server.wan_gossip {
            put("wan_join_port", wan.port().to_string());
        }
    }
    tags
}

/// Returns the tags that this server advertises in the WAN gossip pool.
pub fn wan(settings: &Settings) -> BTreeMap<Str, Str> {
    let mut tags = lan(settings);
    tags.remove("wan_join_port");
    tags.remove(POOLS_TAG);
    tags.remove(leader::RELEASE_TAG);
    tags.remove(formats::WAN_ADDRESS_TAG);
    tags.insert(Str::new_static(federation::names::PRIMARY_TAG), settings.primary_datacenter.0.clone());
    if let Some(server) = &settings.server
        && server.wan_through_gateways
        && let Some(addr) = server.wan_gossip
    {
        // The member's gossip address is synthetic, so advertise the real one in a tag.
        tags.insert(Str::new_static(federation::names::ADDRESS_TAG), Str::from(addr.to_string()));
    }
    tags
}

/// The `build` tag: the Consul API version that we implement, followed by Praetor's own version.
fn build() -> String {
    format!("{API_LEVEL}:praetor{}", env!("CARGO_PKG_VERSION").replace('.', ""))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ServerSettings;
    use types::{DatacenterName, Tenancy};

    fn client() -> Settings {
        Settings {
            node_name: "n".into(),
            node_id: "7".into(),
            datacenter: DatacenterName::new("dc2"),
            primary_datacenter: DatacenterName::new("dc1"),
            tenancy: Tenancy::default(),
            acls_enabled: true,
            server: None,
        }
    }

    /// Returns the tags that differ from those of a client in the default partition.
    fn added(tags: &BTreeMap<Str, Str>) -> BTreeMap<&str, &str> {
        let common = lan(&client());
        tags.iter()
            .filter(|(key, value)| common.get(*key) != Some(*value))
            .map(|(k, v)| (k.as_str(), v.as_str()))
            .collect()
    }

    #[test]
    fn a_server_advertises_its_settings_in_each_pool() {
        let server = ServerSettings {
            bootstrap: false,
            bootstrap_expect: 3,
            read_replica: false,
            denies_by_default: true,
            rpc_port: 8300,
            grpc_port: None,
            grpc_tls_port: Some(8503),
            wan_ip: Some([192, 0, 2, 1].into()),
            wan_gossip: Some(([192, 0, 2, 1], 8302).into()),
            wan_through_gateways: true,
        };
        let settings = Settings { server: Some(server), ..client() };
        let both = [
            ("role", "consul"),
            ("strict", "1"),
            ("port", "8300"),
            ("raft_vsn", "3"),
            ("ft_fs", "1"),
            ("ft_si", "1"),
            ("expect", "3"),
            ("grpc_tls_port", "8503"),
        ];
        let in_lan = [
            ("pools", "1"),
            ("release", env!("CARGO_PKG_VERSION")),
            ("wan_ip", "192.0.2.1"),
            ("wan_join_port", "8302"),
        ];
        let in_wan =
            [(federation::names::PRIMARY_TAG, "dc1"), (federation::names::ADDRESS_TAG, "192.0.2.1:8302")];
        assert_eq!(added(&lan(&settings)), both.into_iter().chain(in_lan).collect());
        assert_eq!(added(&wan(&settings)), both.into_iter().chain(in_wan).collect());
    }
}
