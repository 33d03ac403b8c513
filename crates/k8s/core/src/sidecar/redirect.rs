//! The NAT rules that send a pod's traffic through its proxy. The chains keep Consul's names, which users' scripts depend on.

use super::{Redirect, Settings, UID, dns, proxy::Proxy, report::Installed};
use ipnet::IpNet;
use mesh::redirect::{CHAINS, DEFAULT_OUTBOUND_PORT, NoInboundPort, Plan};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt::Write as _, net::IpAddr};

const OUTPUT: &str = CHAINS[0].1;
const INBOUND: &str = CHAINS[1].1;
const OUTPUT_REDIRECT: &str = "CONSUL_PROXY_REDIRECT";
const INBOUND_REDIRECT: &str = "CONSUL_PROXY_IN_REDIRECT";
const DNS_REDIRECT: &str = "CONSUL_DNS_REDIRECT";
/// A port that nothing can listen on, so that connections redirected to it are refused.
const CLOSED_PORT: u16 = 0;

/// The first and last port of a range.
type Ports = (u16, u16);

/// Why the rules of a pod cannot be built.
#[derive(Debug, thiserror::Error)]
pub enum RedirectError {
    /// An item of an exclusion list is malformed.
    #[error("invalid excluded {what} {item:?}")]
    Exclusion {
        /// What the list holds.
        what: &'static str,
        /// The item as written.
        item: String,
    },
    /// The proxy's registration is incomplete.
    #[error(transparent)]
    Registration(#[from] NoInboundPort),
}

/// The traffic that is not redirected.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(try_from = "Redirect", into = "Redirect")]
pub struct Exclusions {
    inbound: BTreeSet<Ports>,
    outbound: BTreeSet<Ports>,
    networks: BTreeSet<IpNet>,
    users: BTreeSet<u32>,
}

fn ports(text: &str) -> Option<Ports> {
    let (first, last) = text.split_once([':', '-']).unwrap_or((text, text));
    let (first, last) = (first.parse().ok()?, last.parse().ok()?);
    (0 < first && first <= last).then_some((first, last))
}

fn network(text: &str) -> Option<IpNet> {
    text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from))
}

fn each<T: Ord>(
    items: &[String],
    what: &'static str,
    parse: fn(&str) -> Option<T>,
) -> Result<BTreeSet<T>, RedirectError> {
    items
        .iter()
        .map(|item| parse(item.trim()).ok_or_else(|| RedirectError::Exclusion { what, item: item.clone() }))
        .collect()
}

impl Exclusions {
    /// Parses the exclusion lists. A port range is `8000:8010` or `8000-8010`.
    ///
    /// # Errors
    /// An item is invalid. The message names it.
    pub fn parse(redirect: &Redirect) -> Result<Self, RedirectError> {
        Ok(Self {
            inbound: each(&redirect.exclude_inbound_ports, "inbound port", ports)?,
            outbound: each(&redirect.exclude_outbound_ports, "outbound port", ports)?,
            networks: each(&redirect.exclude_outbound_cidrs, "outbound CIDR", network)?,
            users: each(&redirect.exclude_uids, "user ID", |text| text.parse().ok())?,
        })
    }

    /// The first and last port of each excluded inbound range.
    pub fn into_inbound(self) -> BTreeSet<(u16, u16)> {
        self.inbound
    }
}

impl TryFrom<Redirect> for Exclusions {
    type Error = RedirectError;

    fn try_from(redirect: Redirect) -> Result<Self, RedirectError> {
        Self::parse(&redirect)
    }
}

impl From<Exclusions> for Redirect {
    fn from(excluded: Exclusions) -> Self {
        let range = |(first, last): &Ports| format!("{first}:{last}");
        Self {
            exclude_inbound_ports: excluded.inbound.iter().map(range).collect(),
            exclude_outbound_ports: excluded.outbound.iter().map(range).collect(),
            exclude_outbound_cidrs: excluded.networks.iter().map(IpNet::to_string).collect(),
            exclude_uids: excluded.users.iter().map(u32::to_string).collect(),
        }
    }
}

/// The rules of one pod. Their JSON form is the request to the CNI agent, which rejects unknown fields.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Rules {
    excluded: Exclusions,
    #[serde(skip)]
    exposed: BTreeSet<Ports>,
    inbound_port: u16,
    outbound_port: u16,
    dns: bool,
    /// Whether IPv6 connections go to the proxy instead of being refused.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    ipv6: bool,
}

impl Rules {
    /// Builds the pod's redirection rules. In addition to `excluded`, the following bypass the proxy: the sidecar's own traffic and ports,
    /// the ports that Services expose, and the Kubernetes API server.
    ///
    /// IPv6 is redirected only to the built-in proxy, and only if IPv6 addresses are registered. Without those addresses, the proxy would
    /// treat calls to mesh services as passthrough traffic.
    ///
    /// # Errors
    /// The registration has no inbound port, or invalid exposed ports.
    pub fn new(
        mut excluded: Exclusions,
        settings: &Settings,
        proxy: &Proxy,
        api_server: Option<IpAddr>,
        is_built_in: bool,
    ) -> Result<Self, RedirectError> {
        let mut plan = Plan { outbound: DEFAULT_OUTBOUND_PORT, ..Plan::default() };
        plan.read_registration(&proxy.document)?;
        let own = settings.open_ports();
        excluded.inbound.extend(plan.inbound_ports.into_iter().chain(own).map(|port| (port, port)));
        let exposed = &proxy.registration.meta.k8s_exposed_ports;
        let exposed: Vec<String> = exposed.split_terminator(',').map(str::to_owned).collect();
        let exposed = each(&exposed, "port in k8s-exposed-ports", ports)?;
        excluded.inbound.extend(&exposed);
        excluded.networks.extend(api_server.map(IpNet::from));
        excluded.users.insert(UID);
        let dns = settings.dns_domain.is_some();
        let ipv6 = is_built_in && proxy.is_dual_stack();
        Ok(Self { excluded, exposed, inbound_port: plan.inbound, outbound_port: plan.outbound, dns, ipv6 })
    }

    /// Returns sample rules for testing whether a node supports the iptables matches and targets that every pod needs.
    pub fn sample() -> Self {
        let excluded = Exclusions { users: [UID].into(), inbound: [(1, 1)].into(), ..Exclusions::default() };
        Self {
            excluded,
            exposed: BTreeSet::new(),
            inbound_port: 2,
            outbound_port: 3,
            dns: false,
            ipv6: false,
        }
    }

    /// Whether IPv6 connections are refused unless they are excluded.
    pub fn refuses_ipv6(&self) -> bool {
        !self.ipv6
    }

    /// Reports the exposed ports that these redirection rules took from the proxy's registration. They are recorded because the
    /// registration can change later, while the installed rules cannot.
    pub fn report(&self) -> Installed {
        Installed { exposed_ports: self.exposed.iter().flat_map(|(first, last)| *first..=*last).collect() }
    }

    /// The input for `iptables-restore --noflush`.
    pub fn ipv4(&self) -> String {
        let mut rules = self.inbound(self.inbound_port);
        if self.dns {
            for protocol in ["udp", "tcp"] {
                let query = format!("-d 127.0.0.1/32 -p {protocol} --dport 53");
                // Exempt the sidecar's own DNS queries from redirection, so that they fall through to the next name server.
                rules.push(format!("OUTPUT {query} -m owner ! --uid-owner {UID} -j {DNS_REDIRECT}"));
                rules.push(format!("{DNS_REDIRECT} {query} -j DNAT --to-destination {}", dns::ADDRESS));
            }
        }
        rules.extend(self.outbound("127.0.0.0/8", IpAddr::is_ipv4, self.outbound_port));
        script(&[INBOUND, INBOUND_REDIRECT, OUTPUT, OUTPUT_REDIRECT, DNS_REDIRECT], &rules)
    }

    /// Returns the input for `ip6tables-restore --noflush`. If IPv6 is not proxied, the rules refuse its connections at once, so that a
    /// dual-stack client falls back to IPv4.
    pub fn ipv6(&self) -> String {
        let [inbound, outbound] =
            if self.ipv6 { [self.inbound_port, self.outbound_port] } else { [CLOSED_PORT; 2] };
        let rules = [self.inbound(inbound), self.outbound("::1/128", IpAddr::is_ipv6, outbound)].concat();
        script(&[INBOUND, INBOUND_REDIRECT, OUTPUT, OUTPUT_REDIRECT], &rules)
    }

    fn outbound(&self, loopback: &str, in_family: fn(&IpAddr) -> bool, port: u16) -> Vec<String> {
        let Exclusions { outbound, networks, users, .. } = &self.excluded;
        let users = users.iter().map(|user| format!("-m owner --uid-owner {user}"));
        let networks = networks.iter().filter(|network| in_family(&network.addr()));
        users
            .chain([format!("-d {loopback}")])
            .chain(networks.map(|network| format!("-d {network}")))
            .chain(outbound.iter().map(match_ports))
            .map(|matched| format!("{OUTPUT} {matched} -j RETURN"))
            .chain([
                format!("{OUTPUT} -j {OUTPUT_REDIRECT}"),
                format!("{OUTPUT_REDIRECT} -p tcp -j REDIRECT --to-ports {port}"),
                format!("OUTPUT -p tcp -j {OUTPUT}"),
            ])
            .collect()
    }

    fn inbound(&self, port: u16) -> Vec<String> {
        let excluded = self.excluded.inbound.iter().map(match_ports);
        excluded
            .map(|matched| format!("{INBOUND} {matched} -j RETURN"))
            .chain([
                format!("{INBOUND} -p tcp -j {INBOUND_REDIRECT}"),
                format!("{INBOUND_REDIRECT} -p tcp -j REDIRECT --to-ports {port}"),
                format!("PREROUTING -p tcp -j {INBOUND}"),
            ])
            .collect()
    }
}

fn match_ports((first, last): &Ports) -> String {
    if first == last { format!("-p tcp --dport {first}") } else { format!("-p tcp --dport {first}:{last}") }
}

fn script(chains: &[&str], rules: &[String]) -> String {
    let mut out = "*nat\n".to_owned();
    for chain in chains {
        let _ = writeln!(out, ":{chain} - [0:0]");
    }
    for rule in rules {
        let _ = writeln!(out, "-A {rule}");
    }
    out + "COMMIT\n"
}

/// Whether the output of `iptables-save` or `ip6tables-save` has the rules. Scripts are applied atomically, so checking one rule
/// suffices.
pub fn is_applied(saved: &str) -> bool {
    saved.lines().any(|line| line.starts_with("-A PREROUTING ") && line.ends_with(INBOUND))
}

/// Whether the output of `iptables-save` declares the redirection chains. Flushing the table removes their rules but not the chains.
pub fn has_chains(saved: &str) -> bool {
    let mut declared = saved.lines().filter_map(|line| line.strip_prefix(':')?.split(' ').next());
    declared.any(|chain| chain == INBOUND_REDIRECT || chain == OUTPUT_REDIRECT)
}

/// Checks the saved rules for each iptables jump that leads to the proxy. Returns the chain and target of the first missing jump. Extra
/// rules are ignored.
pub fn missing_jump(saved: &str) -> Option<(&'static str, &'static str)> {
    let jump = |line| {
        let rule = str::strip_prefix(line, "-A ")?;
        rule.split(' ').next().zip(rule.rsplit_once(" -j ")?.1.split(' ').next())
    };
    let present: BTreeSet<_> = saved.lines().filter_map(jump).collect();
    let required = [
        ("PREROUTING", INBOUND),
        (INBOUND, INBOUND_REDIRECT),
        (INBOUND_REDIRECT, "REDIRECT"),
        ("OUTPUT", OUTPUT),
        (OUTPUT, OUTPUT_REDIRECT),
        (OUTPUT_REDIRECT, "REDIRECT"),
    ];
    required.into_iter().find(|jump| !present.contains(jump))
}

/// The scope of a pod's IPv6 addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ipv6Scope {
    /// Link-local only.
    Link,
    /// Reachable from the cluster.
    Global,
}

/// The widest scope among the addresses in `/proc/net/if_inet6`; `None` if there is only loopback.
pub fn ipv6_scope(if_inet6: &str) -> Option<Ipv6Scope> {
    let scopes = if_inet6.lines().filter_map(|line| match line.split_whitespace().nth(3)? {
        "10" => None,
        "20" => Some(Ipv6Scope::Link),
        _ => Some(Ipv6Scope::Global),
    });
    scopes.max()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn exclusions(redirect: serde_json::Value) -> Result<Exclusions, RedirectError> {
        Exclusions::parse(&serde_json::from_value(redirect).unwrap())
    }

    #[test]
    fn exclusions_come_before_the_redirection() {
        let excluded = exclusions(
            json!({ "excludeInboundPorts": ["8000-8010", "20300"], "excludeOutboundPorts": ["5432"],
            "excludeOutboundCidrs": ["10.1.0.0/16", "fd00::/8"], "excludeUids": ["7"] }),
        );
        let registration = json!({ "Port": 20000, "Meta": { "k8s-exposed-ports": "80,443" },
            "Proxy": { "Expose": { "Paths": [{ "ListenerPort": 20400 }] } } });
        let proxy = Proxy::decode("", "", registration).unwrap();
        let settings = json!({ "readyPort": 21000 });
        let settings: Settings = serde_json::from_value(settings).unwrap();
        let rules =
            Rules::new(excluded.unwrap(), &settings, &proxy, "10.96.0.1".parse().ok(), false).unwrap();
        assert_eq!(rules.report().exposed_ports, [80, 443].into());
        let (ipv4, ipv6) = (rules.ipv4(), rules.ipv6());
        let received: Rules = serde_json::from_value(json!(rules)).unwrap();
        assert_eq!((&received.ipv4(), &received.ipv6()), (&ipv4, &ipv6));
        let before = |script: &str, rule: String, chain: &str| {
            assert!(
                script.find(&rule).expect(&rule) < script.find(&format!("-j {chain}")).unwrap(),
                "{rule}"
            );
        };
        for port in ["8000:8010", "80", "443", "20300", "20400", "21000"] {
            for script in [&ipv4, &ipv6] {
                before(script, format!("{INBOUND} -p tcp --dport {port} -j RETURN"), INBOUND_REDIRECT);
            }
        }
        for matched in ["--uid-owner 7", "--uid-owner 5995", "10.1.0.0/16", "10.96.0.1/32", "--dport 5432"] {
            before(&ipv4, format!("{matched} -j RETURN"), OUTPUT_REDIRECT);
        }
        for matched in ["--uid-owner 7", "--uid-owner 5995", "::1/128", "fd00::/8", "--dport 5432"] {
            before(&ipv6, format!("{matched} -j RETURN"), OUTPUT_REDIRECT);
        }
        assert!(ipv6.contains(&format!("-A OUTPUT -p tcp -j {OUTPUT}")));
        assert!(!ipv4.contains("fd00") && !ipv4.contains("DNAT") && !ipv6.contains("10.1.0.0"));
        assert!(is_applied(&ipv4) && is_applied(&ipv6) && !is_applied(&script(&[INBOUND], &[])));
    }

    #[test]
    fn ipv6_goes_only_to_a_built_in_proxy_whose_ipv6_address_is_registered() {
        let ports = |is_built_in: bool, tag: &str| {
            let registration = json!({ "Address": "10.1.0.1", "Port": 20000, "TaggedAddresses": { tag: { "Address": "fd00::1" } } });
            let proxy = Proxy::decode("", "", registration).unwrap();
            let rules =
                Rules::new(exclusions(json!({})).unwrap(), &Settings::default(), &proxy, None, is_built_in);
            let script = serde_json::from_value::<Rules>(json!(rules.unwrap())).unwrap().ipv6();
            Vec::from_iter(script.lines().filter_map(|line| Some(line.split_once("--to-ports ")?.1)))
                .join(" ")
        };
        assert_eq!(ports(true, "ipv6:10.1.0.1"), "20000 15001");
        assert_eq!(ports(false, "ipv6:10.1.0.1"), "0 0");
        assert_eq!(ports(true, "ipv6:10.2.0.1"), "0 0");
    }

    #[test]
    fn the_loss_of_any_redirecting_rule_is_noticed() {
        assert!(!has_chains(&script(&["OTHER"], &[])));
        for saved in [Rules::sample().ipv4(), Rules::sample().ipv6()] {
            for line in saved.lines() {
                let rest = saved.replace(line, "");
                let redirects = line.starts_with("-A ") && !line.ends_with("RETURN");
                assert_eq!(missing_jump(&rest).is_some(), redirects, "{line}");
                assert!(has_chains(&rest));
            }
        }
    }

    #[test]
    fn an_invalid_exclusion_is_named() {
        for (key, item) in [
            ("excludeInboundPorts", "0"),
            ("excludeInboundPorts", "90:80"),
            ("excludeOutboundPorts", "80 -j ACCEPT"),
            ("excludeOutboundCidrs", "10.0.0.0/33"),
            ("excludeUids", "root"),
        ] {
            assert!(exclusions(json!({ key: [item] })).unwrap_err().to_string().contains(item));
            let request =
                json!({ "excluded": { key: [item] }, "inboundPort": 1, "outboundPort": 2, "dns": false });
            assert!(serde_json::from_value::<Rules>(request).unwrap_err().to_string().contains(item));
        }
    }

    #[test]
    fn loopback_is_not_an_ipv6_address_of_the_pod() {
        let loopback = "00000000000000000000000000000001 01 80 10 80 lo\n";
        let link = "fe800000000000000000000000000001 02 40 20 80 eth0\n";
        let global = "fd000000000000000000000000000001 02 40 00 80 eth0\n";
        assert_eq!(ipv6_scope(loopback), None);
        assert_eq!(ipv6_scope(&[loopback, link].concat()), Some(Ipv6Scope::Link));
        assert_eq!(ipv6_scope(&[global, link].concat()), Some(Ipv6Scope::Global));
    }
}
