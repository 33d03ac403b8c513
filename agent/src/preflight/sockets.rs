//! Lists the agent's listen addresses, and detects those that cannot be bound on any host.

use crate::listeners::{shares_grpc_port, socket_mode};
use config::{
    settings::{ListenAddr, NetSettings},
    startup::Problem,
};

/// Lists every listen address, paired with its key in the `ports` configuration block.
pub(super) fn all(net: &NetSettings, is_server: bool) -> Vec<(&'static str, ListenAddr)> {
    let mut tcp: Vec<_> = net.dns.iter().map(|address| ("dns", *address)).collect();
    tcp.push(("serf_lan", net.serf_lan_bind));
    if is_server {
        tcp.push(("server", net.rpc_bind));
        tcp.extend(net.serf_wan_bind.map(|address| ("serf_wan", address)));
    }
    let mut all: Vec<_> = tcp.into_iter().map(|(key, address)| (key, ListenAddr::Tcp(address))).collect();
    for (key, addresses) in
        [("http", &net.http), ("https", &net.https), ("grpc", &net.grpc), ("grpc_tls", &net.grpc_tls)]
    {
        if key != "grpc" || !shares_grpc_port(net) {
            all.extend(addresses.iter().map(|address| (key, address.clone())));
        }
    }
    all
}

pub(super) fn check(net: &NetSettings, is_server: bool) -> Result<(), Problem> {
    let all = all(net, is_server);
    let flag = |key: &str| format!("-{}-port", key.replace('_', "-"));
    for (index, (key, address)) in all.iter().enumerate() {
        if let Some((other_key, other)) = all[..index].iter().find(|(_, other)| overlap(address, other)) {
            let text = format!(
                "Address already in use: the {key} listener on {address} overlaps the {other_key} listener on {other}; change ports.{key} or one of the addresses"
            );
            return Err(Problem::unless(
                format!("a flag such as {} or {}", flag(key), flag(other_key)),
                text,
            ));
        }
        if let ListenAddr::Unix(path) = address {
            let unusable = |text: String| Problem::unless(format!("the flag {}=-1", flag(key)), text);
            platform::socket::SockAddr::unix(path).map_err(|e| {
                unusable(format!(
                    "addresses.{key}: {address}: {e}; a socket's path may have 107 bytes, or 103 on macOS"
                ))
            })?;
            socket_mode(&net.unix_sockets).map_err(|e| unusable(e.to_string()))?;
        }
    }
    Ok(())
}

fn overlap(a: &ListenAddr, b: &ListenAddr) -> bool {
    let (ListenAddr::Tcp(a), ListenAddr::Tcp(b)) = (a, b) else { return a == b };
    let has_wildcard = a.ip().is_unspecified() || b.ip().is_unspecified();
    a == b || (has_wildcard && a.port() == b.port() && a.is_ipv4() == b.is_ipv4())
}
