//! The agents and secrets of a datacenter, as stored in `datacenter.json`, and each agent's configuration.

use serde::{Deserialize, Serialize};
use serde_json::json;
use std::net::IpAddr;
use types::SecretToken;

pub(super) const HTTPS: u16 = 8501;
/// The gRPC port with TLS, which servers open by default.
const GRPC_TLS: u16 = 8503;

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Plan {
    pub(super) datacenter: String,
    pub(super) domain: String,
    pub(super) gossip_key: SecretToken,
    pub(super) management: SecretToken,
    pub(super) agents: Vec<Agent>,
    /// Whether client agents open the gRPC port.
    #[serde(default)]
    pub(super) grpc: bool,
    /// Whether servers serve the web UI.
    #[serde(default)]
    pub(super) ui: bool,
    /// Set in a secondary datacenter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) primary: Option<Primary>,
    /// The secondaries that were made from this datacenter.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) secondaries: Vec<Secondary>,
    /// Whether the servers of the federation reach each other through mesh gateways.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) through_gateways: bool,
}

/// What a secondary datacenter knows of its primary.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Primary {
    pub(super) datacenter: String,
    /// Identifies this secondary in the primary's plan, where another of the same name may have been entered.
    pub(super) id: String,
    /// Set until the tokens exist and the primary's directory is up to date.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) unfinished: bool,
    /// The API in which tokens are created.
    pub(super) url: String,
    /// The addresses of its gateways, or else of its servers.
    pub(super) join: Vec<String>,
    pub(super) replication_token: SecretToken,
    /// The KV prefixes that this token may replicate.
    pub(super) prefixes: Vec<String>,
}

/// What a primary datacenter knows of a secondary.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Secondary {
    pub(super) datacenter: String,
    /// The same as [`Primary::id`] in its own plan.
    pub(super) id: String,
    /// Where its directory was last seen, relative to the primary's, so that the two can be moved or copied together.
    pub(super) directory: String,
    /// The [`Primary::join`] that it was last given.
    pub(super) join: Vec<String>,
}

/// A mesh gateway on the host of a client agent.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Gateway {
    /// The host that other datacenters dial.
    pub(super) wan_host: String,
    pub(super) token: SecretToken,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Agent {
    /// The node name, which is also the name of the agent's directory.
    pub(super) name: String,
    /// The IP address or host name. Empty if the agent detects its own address.
    pub(super) address: String,
    pub(super) server: bool,
    /// Whether this server was added to a running datacenter, and so takes no part in bootstrapping.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) added: bool,
    pub(super) token: SecretToken,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) gateway: Option<Gateway>,
}

/// Parses an agent argument: `ADDRESS`, `NAME` or `NAME=ADDRESS`.
pub(super) fn parse_agent(text: &str, server: bool, number: usize) -> Result<(String, String), String> {
    let (name, address) = match text.split_once('=') {
        Some((name, address)) => (name.to_owned(), address),
        None if server || text.parse::<IpAddr>().is_ok() => {
            (format!("{}-{number}", if server { "server" } else { "client" }), text)
        }
        None => (text.to_owned(), ""),
    };
    let letter = |c: char| c.is_ascii_alphanumeric() || c == '-';
    if name.is_empty() || name.len() > 63 || !name.chars().all(letter) || name.starts_with('-') {
        return Err(format!("{name:?} is not a valid node name: use 1 to 63 letters, digits and dashes"));
    }
    if name == "env" {
        return Err("An agent cannot be named env: its directory would replace the file env".to_owned());
    }
    let in_host = |c: char| c.is_ascii_alphanumeric() || "-.".contains(c);
    let is_host = !address.is_empty() && address.chars().all(in_host) && !address.starts_with('-');
    let missing = address.is_empty() && !server && !text.ends_with('=');
    if !missing && !is_host && address.parse::<IpAddr>().is_err() {
        return Err(format!(
            "{address:?} is not a valid address: use an IP address or a host name without a port"
        ));
    }
    Ok((name, address.to_owned()))
}

impl Agent {
    fn ip(&self) -> Option<IpAddr> {
        self.address.parse().ok()
    }

    /// Returns the loopback address of the agent's API. Agents that share a host have different loopback addresses.
    pub(super) fn local_address(&self) -> IpAddr {
        self.ip().filter(IpAddr::is_loopback).unwrap_or(IpAddr::from([127, 0, 0, 1]))
    }

    pub(super) fn url(&self) -> String {
        format!("https://{}", std::net::SocketAddr::from((self.local_address(), HTTPS)))
    }
}

impl Plan {
    pub(super) fn servers(&self) -> impl Iterator<Item = &Agent> {
        self.agents.iter().filter(|a| a.server)
    }

    /// The API of the first server.
    pub(super) fn url(&self) -> String {
        self.servers().next().map(Agent::url).unwrap_or_default()
    }

    /// Parses the name and address of an agent to add. Returns `None` if the agent already exists.
    ///
    /// # Errors
    /// The argument is invalid, or another agent has the same name or address.
    pub(super) fn addition(&self, text: &str, server: bool) -> Result<Option<(String, String)>, String> {
        let by_name = |name: &str| self.agents.iter().find(|a| a.name.eq_ignore_ascii_case(name));
        let mut number = self.agents.iter().filter(|a| a.server == server).count() + 1;
        let (mut name, address) = parse_agent(text, server, number)?;
        let is_named = address != text;
        while !is_named && by_name(&name).is_some() {
            number += 1;
            (name, _) = parse_agent(text, server, number)?;
        }
        let by_address = || self.agents.iter().find(|a| !address.is_empty() && a.address == address);
        let Some(other) = by_name(&name).or_else(by_address) else { return Ok(Some((name, address))) };
        if is_named && !other.name.eq_ignore_ascii_case(&name) || !is_named && other.server != server {
            return Err(format!("{} already has the address {address}", other.name));
        }
        if other.server != server || !address.is_empty() && other.address != address {
            return Err(format!("Another agent is already named {}", other.name));
        }
        Ok(None)
    }

    /// Renders an agent's configuration. File paths are relative to the agent's directory.
    pub(super) fn configuration(&self, agent: &Agent) -> String {
        let text = |text: &str| json!(text).to_string();
        let mut out = format!(
            "# This file contains secrets: keep it readable only by the agent.\n\
             datacenter = {}\nnode_name  = {}\nserver     = {}\n",
            text(&self.datacenter),
            text(&agent.name),
            agent.server
        );
        if self.domain != "consul" {
            out += &format!("domain     = {}\n", text(&self.domain));
        }
        if let Some(primary) = &self.primary {
            out += &format!("primary_datacenter = {}\n", text(&primary.datacenter));
        }
        if agent.server && !agent.added {
            out += &format!("bootstrap_expect = {}\n", self.servers().filter(|s| !s.added).count());
        }
        out += "\ndata_dir = \"data\"\n";
        if agent.ip().is_some() {
            out += &format!("bind_addr = {}\n", text(&agent.address));
        }
        out += &format!("client_addr = {}\n", text(&agent.local_address().to_string()));
        let join: Vec<&str> = self.servers().map(|s| s.address.as_str()).collect();
        out += &format!("retry_join = {}\nencrypt = {}\n", json!(join), text(self.gossip_key.expose()));
        out += &format!("\nports {{\n  http  = -1\n  https = {HTTPS}\n");
        if self.grpc {
            out += &format!("  grpc_tls = {GRPC_TLS}\n");
        }
        out += "}\n";
        if self.ui && agent.server {
            out += "\nui_config { enabled = true }\n";
        }
        out += "\ntls {\n  defaults {\n    ca_file         = \"tls/ca.pem\"\n    cert_file       = \"tls/cert.pem\"\n    \
                key_file        = \"tls/key.pem\"\n    verify_incoming = true\n    verify_outgoing = true\n  }\n  \
                # API clients authenticate with a token, not a certificate.\n  https { verify_incoming = false }\n  \
                grpc { verify_incoming = false }\n  internal_rpc { verify_server_hostname = true }\n}\n";
        out += "\nacl {\n  enabled                  = true\n  default_policy           = \"deny\"\n  \
                enable_token_persistence = true\n  tokens {\n";
        let token = text(agent.token.expose());
        out += &format!("    agent = {token}\n    dns   = {token}\n");
        if let Some(primary) = self.primary.as_ref().filter(|_| agent.server) {
            out += &format!("    replication = {}\n", text(primary.replication_token.expose()));
        } else if agent.server {
            out += &format!("    initial_management = {}\n", text(self.management.expose()));
            out += "    initial_nodes = {\n";
            for other in &self.agents {
                out += &format!("      {} = {}\n", text(&other.name), text(other.token.expose()));
            }
            out += "    }\n";
        }
        out + "  }\n}\n"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agent_arguments_are_parsed() {
        let parse_agent = |text, server| parse_agent(text, server, 2).map_err(|_bad| ());
        let both = |name: &str, address: &str| Ok((name.to_owned(), address.to_owned()));
        assert_eq!(parse_agent("10.0.0.1", true), both("server-2", "10.0.0.1"));
        assert_eq!(parse_agent("::1", false), both("client-2", "::1"));
        assert_eq!(parse_agent("db.example.com", true), both("server-2", "db.example.com"));
        assert_eq!(parse_agent("web-1", false), both("web-1", ""));
        assert_eq!(parse_agent("web-1=10.0.0.9", false), both("web-1", "10.0.0.9"));
        for bad in ["", "=", "a b", "../up=10.0.0.1", "web=", "web=10.0.0.1:8301", "-x", "a=\"b"] {
            assert_eq!(parse_agent(bad, false), Err(()), "{bad:?}");
        }
        assert_eq!(parse_agent("", true), Err(()));
    }

    #[test]
    fn an_added_server_gets_a_free_name_and_does_not_bootstrap() {
        let server = |name: &str, address: &str, added| Agent {
            name: name.into(),
            address: address.into(),
            server: true,
            added,
            token: SecretToken::default(),
            gateway: None,
        };
        let plan = Plan {
            datacenter: "dc1".into(),
            domain: "consul".into(),
            gossip_key: SecretToken::default(),
            management: SecretToken::default(),
            grpc: false,
            ui: false,
            primary: None,
            secondaries: Vec::new(),
            through_gateways: false,
            agents: vec![server("server-1", "10.0.0.1", false), server("server-3", "10.0.0.3", true)],
        };
        assert!(plan.configuration(&plan.agents[0]).contains("bootstrap_expect = 1\n"));
        assert!(!plan.configuration(&plan.agents[1]).contains("bootstrap"));
        assert_eq!(plan.addition("10.0.0.4", true), Ok(Some(("server-4".into(), "10.0.0.4".into()))));
        for existing in ["10.0.0.3", "Server-3=10.0.0.3"] {
            assert_eq!(plan.addition(existing, true), Ok(None), "{existing}");
        }
        for (text, server) in
            [("x=10.0.0.3", true), ("server-1=10.0.0.9", true), ("10.0.0.1", false), ("server-1", false)]
        {
            assert!(plan.addition(text, server).unwrap_err().contains("already"), "{text}");
        }
    }
}
