//! `connect redirect-traffic`: installs the firewall rules of a transparent proxy.

use crate::{
    commands::{Command, Common, Context, Failure, Outcome},
    flags::{Flag, Kind},
};
use api_client::Path;
use mesh::redirect::{CHAINS, DEFAULT_OUTBOUND_PORT, Family, Network, Plan};
use serde_json::Value as Json;
use std::{
    collections::BTreeSet,
    io::Write as _,
    net::IpAddr,
    process::{Command as Process, Stdio},
};

pub(crate) static COMMAND: Command = Command {
    path: "connect redirect-traffic",
    synopsis: "Redirect this host's traffic to a transparent proxy",
    usage: "-proxy-uid UID (-proxy-id ID | -proxy-inbound-port PORT) [options]",
    about: "Installs nftables rules (iptables if nftables is not installed) that redirect\n\
            inbound and outbound connections to the proxy, except the proxy's own. The\n\
            rules replace those of an earlier run and last until a reboot, or until you\n\
            run:\n\n    \
            nft delete table ip consul_proxy\n\n\
            Only IPv4 is redirected, unless you pass -ipv6. Its table is ip6 consul_proxy.\n\
            To keep SSH access, pass -exclude-inbound-port 22.",
    flags: &[
        Flag::new("proxy-uid", Kind::Text, "User ID of the proxy, whose traffic is not redirected."),
        Flag::new("proxy-id", Kind::Text, "Service ID of the proxy, whose ports are read from the agent."),
        Flag::new("proxy-inbound-port", Kind::Uint, "Port of the proxy's inbound listener."),
        Flag::new(
            "proxy-outbound-port",
            Kind::Uint,
            "Port of the proxy's outbound listener. Default: 15001.",
        ),
        Flag::new("consul-dns-ip", Kind::Text, "Redirect DNS queries to this IP address."),
        Flag::new("consul-dns-port", Kind::Uint, "Port for -consul-dns-ip. Default: 53."),
        Flag::new("exclude-inbound-port", Kind::List, "Inbound port to exclude. May be repeated."),
        Flag::new("exclude-outbound-port", Kind::List, "Outbound port to exclude. May be repeated."),
        Flag::new("exclude-outbound-cidr", Kind::List, "Destination network to exclude. May be repeated."),
        Flag::new("exclude-uid", Kind::List, "User ID whose traffic is excluded. May be repeated."),
        Flag::new(
            "ipv6",
            Kind::Bool,
            "Also redirect IPv6. The built-in proxy accepts these connections; with Envoy they are refused.",
        ),
        Flag::new("netns", Kind::Text, "Path of the network namespace to install the rules in."),
        Flag::new("node-name", Kind::Text, "Ignored."),
    ],
    common: Common::ClientPartition,
    run,
};

fn numbers<T: std::str::FromStr + Ord>(flag: &str, given: &[String]) -> Result<BTreeSet<T>, Failure> {
    let one = |text: &String| {
        text.trim()
            .parse()
            .map_err(|_e| Failure::new(format!("-{flag} {text:?} is not a number in the valid range")))
    };
    given.iter().map(one).collect()
}

fn network(text: &str) -> Result<Network, Failure> {
    Network::parse(text)
        .ok_or_else(|| Failure::new(format!("-exclude-outbound-cidr {text:?}: write it as 10.0.0.0/8")))
}

fn run(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    platform::Feature::TransparentProxy.require().map_err(|e| Failure::new(e.to_string()))?;
    let flags = &session.flags;
    if flags.text("proxy-uid").is_empty() {
        return Err(Failure::new("-proxy-uid is required"));
    }
    let (id, port) = (flags.text("proxy-id").to_owned(), flags.number::<u16>("proxy-inbound-port"));
    match (id.is_empty(), port.is_some()) {
        (true, false) => return Err(Failure::new("either -proxy-id or -proxy-inbound-port are required")),
        (false, true) => {
            return Err(Failure::new("-proxy-inbound-port cannot be provided together with -proxy-id. "));
        }
        _ => {}
    }
    let dns = match flags.text("consul-dns-ip") {
        "" => None,
        text => match text.parse::<IpAddr>() {
            Ok(IpAddr::V4(ip)) => Some((ip, flags.number("consul-dns-port").unwrap_or(53))),
            _ => return Err(Failure::new(format!("-consul-dns-ip {text:?} is not an IPv4 address"))),
        },
    };
    let mut users: BTreeSet<u32> = numbers("exclude-uid", flags.list("exclude-uid"))?;
    users.extend(numbers::<u32>("proxy-uid", flags.list("proxy-uid"))?);
    let mut plan = Plan {
        users,
        inbound: port.unwrap_or_default(),
        outbound: flags.number("proxy-outbound-port").unwrap_or(DEFAULT_OUTBOUND_PORT),
        dns,
        inbound_ports: numbers("exclude-inbound-port", flags.list("exclude-inbound-port"))?,
        outbound_ports: numbers("exclude-outbound-port", flags.list("exclude-outbound-port"))?,
        networks: flags
            .list("exclude-outbound-cidr")
            .iter()
            .map(|text| network(text))
            .collect::<Result<_, _>>()?,
    };
    let families: &[Family] = if flags.bool("ipv6") { &[Family::V4, Family::V6] } else { &[Family::V4] };
    if let Some(network) = plan.networks.iter().find(|network| !families.contains(&network.family())) {
        return Err(Failure::new(format!("-exclude-outbound-cidr {network} needs -ipv6")));
    }
    if !id.is_empty() {
        let action = "failed to fetch proxy service from Consul Agent";
        let proxy: Json = super::fetch(&session.client()?, Path::of("/v1/agent/service/", &id), action)?;
        plan.read_registration(&proxy).map_err(|e| Failure::new(e.to_string()))?;
    }
    install(&plan, families, session.flags.text("netns"))
        .map_err(|why| Failure::new(format!("Error setting up traffic redirection rules: {why}")))?;
    session.io.say("    Successfully applied traffic redirection rules");
    Ok(())
}

/// Installs the rules with nftables, or with iptables if `nft` is not installed.
fn install(plan: &Plan, families: &[Family], namespace: &str) -> Result<(), String> {
    let script: String = families.iter().map(|family| plan.nftables(*family)).collect();
    match run_tool(namespace, "nft", &["-f", "-"], &script) {
        Err(RunError::NotInstalled) => {}
        done => return done.map_err(|error| error.text("nft")),
    }
    for family in families {
        let program = format!("{}tables", family.name());
        let restored =
            run_tool(namespace, &format!("{program}-restore"), &["--noflush"], &plan.iptables(*family));
        restored.map_err(|error| error.text(&format!("nft or {program}-restore")))?;
        for (from, to) in CHAINS {
            let jump = |what| run_tool(namespace, &program, &["-t", "nat", what, from, "-j", to], "");
            if jump("-C").is_err() {
                jump("-A").map_err(|error| error.text(&program))?;
            }
        }
    }
    Ok(())
}

enum RunError {
    /// The tool is not installed.
    NotInstalled,
    Failed(String),
}

impl RunError {
    fn text(self, program: &str) -> String {
        match self {
            Self::NotInstalled => format!("cannot run {program} to install the rules: it is not installed"),
            Self::Failed(text) => text,
        }
    }
}

fn run_tool(namespace: &str, program: &str, args: &[&str], text: &str) -> Result<(), RunError> {
    let failed = |what: &str, e: &dyn std::fmt::Display| RunError::Failed(format!("{program} {what}: {e}"));
    let mut command = match namespace {
        "" => Process::new(program),
        path => {
            let mut command = Process::new("nsenter");
            command.arg(format!("--net={path}")).arg(program);
            command
        }
    };
    let command = command.args(args).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|e| match e.kind() {
        std::io::ErrorKind::NotFound => RunError::NotInstalled,
        _ => failed("cannot be run", &e),
    })?;
    if let Some(mut stdin) = child.stdin.take()
        && !text.is_empty()
    {
        stdin.write_all(text.as_bytes()).map_err(|e| failed("did not read the rules", &e))?;
    }
    let out = child.wait_with_output().map_err(|e| failed("did not finish", &e))?;
    let stderr = String::from_utf8_lossy(&out.stderr).trim().to_owned();
    match out.status.code() {
        Some(0) => Ok(()),
        // nsenter's exit status for a missing program.
        Some(127) if !namespace.is_empty() => Err(RunError::NotInstalled),
        _ => Err(RunError::Failed(stderr)),
    }
}
