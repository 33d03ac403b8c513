//! The nftables and iptables rules that redirect a host's traffic to a transparent proxy. The caller installs them.

use serde_json::Value as Json;
use service_config::settings::Settings;
use std::{
    collections::BTreeSet,
    fmt::{self, Write as _},
    net::{IpAddr, Ipv4Addr},
};

/// Default port of a proxy's outbound listener.
pub const DEFAULT_OUTBOUND_PORT: u16 = 15_001;
/// Pairs each built-in iptables chain with the proxy's chain that it must jump to.
pub const CHAINS: [(&str, &str); 2] =
    [("OUTPUT", "CONSUL_PROXY_OUTPUT"), ("PREROUTING", "CONSUL_PROXY_INBOUND")];

/// An IP version. Each has its own rules.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Family {
    /// IPv4.
    V4,
    /// IPv6. Only the built-in proxy accepts redirected IPv6 connections.
    V6,
}

impl Family {
    /// Returns the nftables family name, which is also the prefix of the iptables commands.
    pub fn name(self) -> &'static str {
        match self {
            Self::V4 => "ip",
            Self::V6 => "ip6",
        }
    }

    fn loopback(self) -> &'static str {
        match self {
            Self::V4 => "127.0.0.0/8",
            Self::V6 => "::1/128",
        }
    }
}

/// A network in CIDR notation, validated so that it is safe to put in a rule.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Network(IpAddr, u8);

impl Network {
    /// Parses a network or a single address.
    pub fn parse(text: &str) -> Option<Self> {
        let (ip, bits) = text.split_once('/').map_or((text, None), |(ip, bits)| (ip, Some(bits)));
        let ip: IpAddr = ip.parse().ok()?;
        let max = if ip.is_ipv4() { 32 } else { 128 };
        Some(Self(ip, bits.map_or(Ok(max), str::parse).ok().filter(|bits| *bits <= max)?))
    }

    /// Returns the network's IP version.
    pub fn family(&self) -> Family {
        if self.0.is_ipv4() { Family::V4 } else { Family::V6 }
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.0, self.1)
    }
}

/// Where traffic is redirected, and which traffic is excluded.
#[derive(Default, Debug)]
pub struct Plan {
    /// The user IDs whose traffic is not redirected. Must include the proxy's own user.
    pub users: BTreeSet<u32>,
    /// Port of the proxy's inbound listener.
    pub inbound: u16,
    /// Port of the proxy's outbound listener.
    pub outbound: u16,
    /// Server that DNS queries over IPv4 are redirected to.
    pub dns: Option<(Ipv4Addr, u16)>,
    /// Excluded inbound ports.
    pub inbound_ports: BTreeSet<u16>,
    /// Excluded outbound ports.
    pub outbound_ports: BTreeSet<u16>,
    /// Excluded destination networks.
    pub networks: BTreeSet<Network>,
}

/// A proxy's registration has no port to redirect inbound traffic to.
#[derive(Debug, thiserror::Error)]
#[error("the proxy has no inbound port")]
pub struct NoInboundPort;

impl Plan {
    /// Reads the listener ports from a proxy's registration, and excludes its metrics and exposed-path ports.
    ///
    /// # Errors
    /// The registration has no inbound port.
    pub fn read_registration(&mut self, proxy: &Json) -> Result<(), NoInboundPort> {
        let port = |value: &Json| value.as_u64().and_then(|p| u16::try_from(p).ok()).filter(|p| *p > 0);
        let config = Settings::of(Some(proxy["Proxy"]["Config"].clone()));
        self.inbound =
            port(&config.number("bind_port").into()).or_else(|| port(&proxy["Port"])).ok_or(NoInboundPort)?;
        if let Some(outbound) = port(&proxy["Proxy"]["TransparentProxy"]["OutboundListenerPort"]) {
            self.outbound = outbound;
        }
        for key in ["envoy_prometheus_bind_addr", "envoy_stats_bind_addr"] {
            let bound: Option<u16> =
                config.text(key).rsplit(':').next().and_then(|port| port.trim().parse().ok());
            self.inbound_ports.extend(bound);
        }
        let paths = proxy["Proxy"]["Expose"]["Paths"].as_array();
        self.inbound_ports.extend(paths.into_iter().flatten().filter_map(|path| port(&path["ListenerPort"])));
        Ok(())
    }

    fn networks_of(&self, family: Family) -> BTreeSet<&Network> {
        self.networks.iter().filter(|network| network.family() == family).collect()
    }

    /// The input for `nft -f`.
    pub fn nftables(&self, family: Family) -> String {
        fn set<T: ToString>(all: &BTreeSet<T>) -> String {
            all.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
        }
        // Declare the table first: deleting a missing table is an error.
        let (name, networks) = (family.name(), self.networks_of(family));
        let mut out = format!(
            "table {name} consul_proxy\ndelete table {name} consul_proxy\ntable {name} consul_proxy {{\n"
        );
        out.push_str("  chain output {\n    type nat hook output priority -100; policy accept;\n");
        let _ = writeln!(out, "    meta skuid {{ {} }} return", set(&self.users));
        if let Some((ip, port)) = self.dns.filter(|_| family == Family::V4) {
            let _ =
                writeln!(out, "    udp dport 53 dnat to {ip}:{port}\n    tcp dport 53 dnat to {ip}:{port}");
        }
        let _ = writeln!(out, "    {name} daddr {} return", family.loopback());
        if !self.outbound_ports.is_empty() {
            let _ = writeln!(out, "    tcp dport {{ {} }} return", set(&self.outbound_ports));
        }
        if !networks.is_empty() {
            let _ = writeln!(out, "    {name} daddr {{ {} }} return", set(&networks));
        }
        let _ = writeln!(out, "    meta l4proto tcp redirect to :{}\n  }}", self.outbound);
        out.push_str("  chain prerouting {\n    type nat hook prerouting priority -100; policy accept;\n");
        if !self.inbound_ports.is_empty() {
            let _ = writeln!(out, "    tcp dport {{ {} }} return", set(&self.inbound_ports));
        }
        let _ = writeln!(out, "    meta l4proto tcp redirect to :{}\n  }}\n}}", self.inbound);
        out
    }

    /// The input for `iptables-restore --noflush` or `ip6tables-restore --noflush`, which replaces the chains if they exist.
    pub fn iptables(&self, family: Family) -> String {
        let [(_, output), (_, inbound)] = CHAINS;
        let mut out = format!("*nat\n:{output} - [0:0]\n:{inbound} - [0:0]\n");
        let mut rule = |chain: &str, text: String| {
            let _ = writeln!(out, "-A {chain} {text}");
        };
        for user in &self.users {
            rule(output, format!("-m owner --uid-owner {user} -j RETURN"));
        }
        if let Some((ip, port)) = self.dns.filter(|_| family == Family::V4) {
            for protocol in ["udp", "tcp"] {
                rule(output, format!("-p {protocol} --dport 53 -j DNAT --to-destination {ip}:{port}"));
            }
        }
        rule(output, format!("-d {} -j RETURN", family.loopback()));
        for port in &self.outbound_ports {
            rule(output, format!("-p tcp --dport {port} -j RETURN"));
        }
        for network in self.networks_of(family) {
            rule(output, format!("-d {network} -j RETURN"));
        }
        rule(output, format!("-p tcp -j REDIRECT --to-ports {}", self.outbound));
        for port in &self.inbound_ports {
            rule(inbound, format!("-p tcp --dport {port} -j RETURN"));
        }
        rule(inbound, format!("-p tcp -j REDIRECT --to-ports {}", self.inbound));
        out.push_str("COMMIT\n");
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn rules_redirect_all_but_excluded_traffic() {
        let mut plan = Plan { users: [5678].into(), outbound: DEFAULT_OUTBOUND_PORT, ..Plan::default() };
        let config = json!({ "envoy_prometheus_bind_addr": "0.0.0.0:9102" });
        let expose = json!({ "Paths": [{ "ListenerPort": 21500 }] });
        plan.read_registration(&json!({ "Port": 21000, "Proxy": { "Config": config, "Expose": expose } }))
            .unwrap();
        plan.networks.extend(["10.0.0.0/8", "fd00::1"].map(|text| Network::parse(text).unwrap()));
        plan.dns = Some((Ipv4Addr::LOCALHOST, 8600));
        for script in [plan.nftables(Family::V6), plan.iptables(Family::V6)] {
            assert!(
                ["::1/128", "fd00::1/128", "15001", "21000"].iter().all(|part| script.contains(part)),
                "{script}"
            );
            assert!(!script.contains("10.0.0.0") && !script.contains("127.0.0."), "{script}");
        }
        let script = plan.nftables(Family::V4);
        for line in [
            "meta skuid { 5678 } return",
            "ip daddr { 10.0.0.0/8 } return",
            "redirect to :15001",
            "tcp dport { 9102, 21500 } return",
            "redirect to :21000",
        ] {
            assert!(script.contains(line), "{line}: {script}");
        }
        let script = plan.iptables(Family::V4);
        for line in [
            "-A CONSUL_PROXY_OUTPUT -m owner --uid-owner 5678 -j RETURN",
            "-A CONSUL_PROXY_OUTPUT -d 10.0.0.0/8 -j RETURN",
            "-A CONSUL_PROXY_OUTPUT -p tcp -j REDIRECT --to-ports 15001",
            "-A CONSUL_PROXY_INBOUND -p tcp --dport 9102 -j RETURN",
            "-A CONSUL_PROXY_INBOUND -p tcp -j REDIRECT --to-ports 21000",
        ] {
            assert!(script.contains(line), "{line}: {script}");
        }
        assert!(Network::parse("10.0.0.0/33").is_none() && Network::parse("x; drop").is_none());
        assert!(plan.read_registration(&json!({})).is_err());
    }
}
