//! A gateway's service registration and bind addresses.

use crate::{
    address::{self, InvalidFlag, PORT},
    fallback::table::HostPort,
};
use config::sockaddr::IfAddr;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, SocketAddr},
};

/// The service kind, which is also the default service name.
const KIND: &str = "mesh-gateway";
/// The metadata key that is `1` on gateways that route to servers.
const FEDERATION: &str = "consul-wan-federation";

/// The registration flags of a gateway. Addresses may be templates, and empty strings mean unset.
#[derive(Clone, Default, Debug)]
pub struct Registration {
    /// Name and id of the service; `mesh-gateway` if empty.
    pub service: String,
    /// The LAN address, as `ip:port`.
    pub address: String,
    /// The WAN address, as `host:port`.
    pub wan_address: String,
    /// Overrides for the bind addresses, each as `name=ip:port`.
    pub bind_addresses: Vec<String>,
    /// Whether to also route connections to servers.
    pub expose_servers: bool,
    /// How long the gateway may be critical before the agent deregisters it; 6h if empty.
    pub deregister_after: String,
}

/// A gateway's resolved registration and bind addresses.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Plan {
    pub(crate) service: String,
    pub(crate) id: String,
    pub(crate) expose_servers: bool,
    pub(crate) listen: BTreeSet<SocketAddr>,
    pub(crate) wan: Option<HostPort>,
    /// Non-fatal problems to show to the user.
    pub(crate) warnings: Vec<String>,
    /// The body for `/v1/agent/service/register`; `None` if the gateway is already registered.
    pub(crate) registration: Option<Value>,
}

impl Plan {
    /// Plans a new registration on a host with these `interfaces`.
    ///
    /// # Errors
    /// Names the invalid `connect gateway` flag and the reason.
    pub fn new(flags: &Registration, interfaces: &[IfAddr]) -> Result<Self, InvalidFlag> {
        let address = |flag: &'static str, text: &str| {
            (!text.is_empty()).then(|| HostPort::read(flag, text, interfaces)).transpose()
        };
        let lan = address("-address", &flags.address)?;
        let warnings = lan.iter().filter_map(|a| a.template_warning("-address", &flags.address)).collect();
        let wan = address("-wan-address", &flags.wan_address)?;
        let service = if flags.service.is_empty() { KIND } else { &flags.service }.to_owned();
        let expose_servers = flags.expose_servers;
        if wan.as_ref().is_some_and(|w| w.host.is_empty()) {
            let given = &flags.wan_address;
            let reason = if given.contains("{{") {
                "the interface has no address that others can reach; name another interface, or write the address"
            } else {
                "name the host that other datacenters connect to, as in 203.0.113.7:8443"
            };
            return Err(InvalidFlag(format!("-wan-address {given:?}: {reason}")));
        }
        if expose_servers && wan.is_none() {
            return Err(InvalidFlag("'-expose-servers' needs '-wan-address': servers and gateways of other datacenters connect to the WAN \
                        address. Give the host:port at which they reach this gateway, such as \
                        -wan-address '{{ GetInterfaceIP \"eth0\" }}:8443'"
                .to_owned()));
        }
        let after = if flags.deregister_after.is_empty() { "6h" } else { &flags.deregister_after };
        api::duration::parse(after).map_err(|e| {
            InvalidFlag(format!("-deregister-after-critical {after:?}: {e}; write a duration such as 6h"))
        })?;
        let named = bind_addresses(&flags.bind_addresses, interfaces)?;
        let (listen, config) =
            binding(lan.as_ref(), wan.as_ref(), &named, interfaces).map_err(InvalidFlag)?;
        let registration = registration(&service, lan.as_ref(), wan.as_ref(), expose_servers, config, after);
        Ok(Self {
            id: service.clone(),
            service,
            expose_servers,
            listen,
            wan,
            warnings,
            registration: Some(registration),
        })
    }

    /// Finds the mesh gateway's registration in a `/v1/agent/services` response. Fails unless exactly one gateway matches.
    pub(crate) fn from_agent(
        response: &[u8],
        service: Option<&str>,
        interfaces: &[IfAddr],
    ) -> Result<Self, String> {
        let all: BTreeMap<String, Registered> = serde_json::from_slice(response)
            .map_err(|e| format!("cannot decode the agent's services: {e}"))?;
        let mut found =
            all.into_values().filter(|s| s.kind == KIND && service.is_none_or(|name| s.service == name));
        let hint = "register one with -register";
        let this = found.next().ok_or_else(|| match service {
            Some(name) => format!("No {KIND} service {name:?} registered with this agent; {hint}"),
            None => format!("No {KIND} services registered with this agent; {hint}"),
        })?;
        let others: Vec<String> = found.map(|s| s.service).collect();
        if !others.is_empty() {
            return Err(format!(
                "More than one {KIND} service registered with this agent: {}, {}. Name one with -service",
                this.service,
                others.join(", ")
            ));
        }
        let port = |port: u16| if port == 0 { this.port } else { port };
        let tagged = this.tagged_addresses.get("wan");
        let wan = tagged.map(|t| HostPort { host: t.address.clone(), port: port(t.port) });
        let lan = HostPort { host: this.address.clone(), port: this.port };
        let (listen, _) = binding(Some(&lan), wan.as_ref(), &BTreeMap::new(), interfaces)?;
        let expose_servers = this.meta.get(FEDERATION).is_some_and(|v| v == "1");
        Ok(Self {
            service: this.service,
            id: this.id,
            expose_servers,
            listen,
            wan,
            warnings: Vec::new(),
            registration: None,
        })
    }

    /// Returns the body for `/v1/agent/service/register`, or `None` if the gateway is already registered.
    pub fn registration(&self) -> Option<&Value> {
        self.registration.as_ref()
    }

    /// Returns the addresses at which this gateway is reachable.
    pub(crate) fn own(&self) -> BTreeSet<HostPort> {
        let listen = self.listen.iter().filter(|at| !at.ip().is_unspecified());
        let listen = listen.map(|at| HostPort { host: at.ip().to_string(), port: at.port() });
        listen.chain(self.wan.clone()).collect()
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Registered {
    kind: String,
    #[serde(rename = "ID")]
    id: String,
    service: String,
    address: String,
    port: u16,
    meta: BTreeMap<String, String>,
    tagged_addresses: BTreeMap<String, Tagged>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Tagged {
    address: String,
    port: u16,
}

fn bind_addresses(
    given: &[String],
    interfaces: &[IfAddr],
) -> Result<BTreeMap<String, SocketAddr>, InvalidFlag> {
    let one = |text: &String| {
        let (name, address) = text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or_else(|| {
            InvalidFlag(format!("-bind-address {text:?}: write name=ip:port, such as wan=10.0.0.1:8443"))
        })?;
        Ok((name.to_owned(), address::bindable("-bind-address", address, interfaces)?))
    };
    given.iter().map(one).collect()
}

/// Returns the bind addresses, and the proxy `Config` keys that describe them.
fn binding(
    lan: Option<&HostPort>,
    wan: Option<&HostPort>,
    named: &BTreeMap<String, SocketAddr>,
    interfaces: &[IfAddr],
) -> Result<(BTreeSet<SocketAddr>, Map<String, Value>), String> {
    let config = |key: &str, value: Value| {
        Map::from_iter([("envoy_gateway_no_default_bind".to_owned(), json!(true)), (key.to_owned(), value)])
    };
    if !named.is_empty() {
        let addresses: Map<String, Value> = named
            .iter()
            .map(|(name, at)| (name.clone(), json!({ "Address": at.ip().to_string(), "Port": at.port() })))
            .collect();
        let config = config("envoy_gateway_bind_addresses", Value::Object(addresses));
        return Ok((named.values().copied().collect(), config));
    }
    let any = |port| SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), port);
    let Some(lan) = lan.filter(|a| !a.host.is_empty()) else {
        let port = lan.map_or(PORT, |a| a.port);
        return Ok((BTreeSet::from([any(port)]), Map::new()));
    };
    let lan_bind = lan.bindable(interfaces).ok_or_else(|| {
        format!(
            "The LAN address {:?} will not be bindable. Either set a bindable address or override the bind addresses with \
             -bind-address",
            lan.host
        )
    })?;
    Ok(match wan.and_then(|w| w.bindable(interfaces)) {
        Some(wan_bind) => {
            (BTreeSet::from([lan_bind, wan_bind]), config("envoy_gateway_bind_tagged_addresses", json!(true)))
        }
        None => (BTreeSet::from([lan_bind]), Map::new()),
    })
}

fn registration(
    service: &str,
    lan: Option<&HostPort>,
    wan: Option<&HostPort>,
    expose_servers: bool,
    config: Map<String, Value>,
    after: &str,
) -> Value {
    let (host, port) = lan.map_or(("", PORT), |a| (a.host.as_str(), a.port));
    let both = [("lan", lan.filter(|a| !a.host.is_empty())), ("wan", wan)];
    let tagged: Map<String, Value> = both
        .into_iter()
        .filter_map(|(tag, a)| a.map(|a| (tag.to_owned(), json!({ "Address": a.host, "Port": a.port }))))
        .collect();
    let checked = HostPort { host: if host.is_empty() { "127.0.0.1" } else { host }.to_owned(), port };
    let mut body = json!({
        "Kind": KIND,
        "ID": service,
        "Name": service,
        "Address": host,
        "Port": port,
        "TaggedAddresses": tagged,
        "Proxy": { "Config": config },
        "Check": {
            "Name": format!("{KIND} listening"),
            "TCP": checked.to_string(),
            "Interval": "10s",
            "DeregisterCriticalServiceAfter": after,
            // Start as passing, because the gateway is already listening when it registers.
            "Status": "passing",
        },
    });
    if expose_servers {
        body["Meta"] = json!({ FEDERATION: "1" });
    }
    body
}

#[cfg(test)]
mod tests;
