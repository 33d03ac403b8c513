//! The Secret from which secondary datacenters are configured.

use super::SecretKey;
use crate::install::Servers;
use serde::Deserialize;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// The input of the setup job that writes the federation Secret.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Federation {
    /// How to reach the servers.
    pub servers: Servers,
    /// The token for reading the catalog.
    pub token: Option<SecretKey>,
    /// The Secret to write.
    pub secret: String,
    /// The values to copy into the federation Secret from other Secrets.
    pub copy: BTreeMap<String, SecretKey>,
    /// The primary datacenter, which is the local one.
    pub datacenter: String,
    /// The service name of the mesh gateways.
    pub gateway_service: String,
}

/// A mesh gateway, as `/v1/catalog/service` lists it.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Gateway {
    service_tagged_addresses: Option<TaggedAddresses>,
}

#[derive(Debug, Deserialize)]
struct TaggedAddresses {
    wan: Option<Address>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Address {
    address: String,
    port: i64,
}

/// Builds the server configuration for a secondary datacenter from the mesh gateway instances. `None` until a gateway has a WAN address.
pub fn server_config(datacenter: &str, instances: &[Gateway]) -> Option<String> {
    let address = |instance: &Gateway| {
        let wan = instance.service_tagged_addresses.as_ref()?.wan.as_ref();
        let Address { address: host, port } = wan.filter(|wan| !wan.address.is_empty())?;
        Some(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
    };
    let gateways: BTreeSet<_> = instances.iter().filter_map(address).collect();
    (!gateways.is_empty())
        .then(|| json!({ "primary_datacenter": datacenter, "primary_gateways": gateways }).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_wan_address_is_listed_once() {
        let row = |host| json!({ "ServiceTaggedAddresses": { "wan": { "Address": host, "Port": 31001 } } });
        let at = |host| Gateway::deserialize(row(host)).unwrap();
        assert_eq!(server_config("dc1", &[Gateway::default(), at("")]), None);
        assert_eq!(
            server_config("dc1", &[at("10.0.0.1"), at("fd00::1"), at("10.0.0.1")]).unwrap(),
            r#"{"primary_datacenter":"dc1","primary_gateways":["10.0.0.1:31001","[fd00::1]:31001"]}"#
        );
    }
}
