//! Installs the iptables rules for traffic redirection. They apply to the network namespace of the polling thread.

use crate::program;
use anyhow::{Context as _, Result};
use k8s_core::{
    cni::Outcome,
    sidecar::redirect::{self, Ipv6Scope, Rules},
};
use std::time::Duration;
use tokio::process::Command;

/// The timeout of one command. A script is applied atomically, so a killed command leaves no partial rules.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Installs the rules. The IPv4 rules are applied last and atomically, so [`is_applied`] implies that all rules are present.
pub(crate) async fn install(rules: &Rules) -> Result<Outcome> {
    if is_applied().await? {
        return Ok(Outcome::Unchanged);
    }
    let warning = match ipv6_scope() {
        Some(Ipv6Scope::Global) => {
            install_ipv6(rules).await.context("IPv6 connections would bypass the proxy")?;
            let warning = "TCP over IPv6 is refused, because it needs the built-in proxy and a registered IPv6 address; \
                to reach an IPv6 destination, list it in consul.hashicorp.com/transparent-proxy-exclude-outbound-cidrs";
            rules.refuses_ipv6().then(|| warning.to_owned())
        }
        Some(Ipv6Scope::Link) => (install_ipv6(rules).await.err())
            .map(|error| format!("connections to the link-local IPv6 address bypass the proxy: {error:#}")),
        None => None,
    };
    run("iptables-restore", &["--noflush"], &rules.ipv4()).await?;
    Ok(Outcome::Installed { warning })
}

pub(crate) async fn is_applied() -> Result<bool> {
    Ok(redirect::is_applied(&run("iptables-save", &["-t", "nat"], "").await?))
}

/// Describes a missing redirection rule, if any. Unless `had_rules` is set, a pod with no rules at all is considered intact, because it may
/// be outside the mesh or its init container may still be waiting.
pub(crate) async fn damage(had_rules: bool) -> Result<Option<String>> {
    let ipv4 = run("iptables-save", &["-t", "nat"], "").await?;
    if !had_rules && !redirect::has_chains(&ipv4) {
        return Ok(None);
    }
    let mut tables = vec![("iptables", ipv4)];
    if ipv6_scope() == Some(Ipv6Scope::Global) {
        tables.push(("ip6tables", run("ip6tables-save", &["-t", "nat"], "").await?));
    }
    tables.retain(|(_, saved)| had_rules || redirect::has_chains(saved));
    Ok(tables.iter().find_map(|(program, saved)| {
        let (chain, target) = redirect::missing_jump(saved)?;
        Some(format!("{program} has no rule from {chain} to {target}"))
    }))
}

fn ipv6_scope() -> Option<Ipv6Scope> {
    // The file is missing if the kernel has no IPv6.
    redirect::ipv6_scope(&std::fs::read_to_string("/proc/thread-self/net/if_inet6").unwrap_or_default())
}

async fn install_ipv6(rules: &Rules) -> Result<()> {
    if !redirect::is_applied(&run("ip6tables-save", &["-t", "nat"], "").await?) {
        run("ip6tables-restore", &["--noflush"], &rules.ipv6()).await?;
    }
    Ok(())
}

async fn run(name: &str, args: &[&str], input: &str) -> Result<String> {
    let output = program::run(Command::new(name).args(args), input, TIMEOUT).await;
    output.context("redirection needs a working iptables, root and NET_ADMIN")
}
