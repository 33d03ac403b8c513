//! The configuration of a proxy as the agent gives it: Envoy's resources, of which connections need a part. Pure.

use crate::{rules::Rules, tls_params::TlsParams};
use pattern::Regex;
use serde_json::Value as Json;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::PathBuf,
    time::Duration,
};

/// How long a connection may take where nothing is said.
const CONNECT: Duration = Duration::from_secs(5);
/// The secret that holds the roots of the local CA.
pub(crate) const LOCAL_ROOTS: &str = "roots";

/// Everything that a proxy does.
#[derive(Clone, Default, Debug)]
pub(crate) struct Model {
    /// By name, which holds the address.
    pub(crate) listeners: BTreeMap<String, Listener>,
    /// Who the proxy is; `None` while it has no certificate.
    pub(crate) identity: Option<Pems>,
    /// What it does not do, and why.
    pub(crate) problems: BTreeSet<String>,
}

/// Certificate, key and authorities.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Pems {
    pub(crate) chain: String,
    pub(crate) key: String,
    /// The local roots and those of each peer, by the name of their secret.
    pub(crate) roots: BTreeMap<String, String>,
}

impl std::fmt::Debug for Pems {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Pems")
    }
}

/// Where something listens.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Place {
    /// Host and port.
    Port(String, u16),
    /// A unix socket.
    Socket(PathBuf),
}

#[derive(Clone, Debug)]
pub(crate) struct Listener {
    pub(crate) at: Place,
    /// Permissions of a unix socket.
    pub(crate) mode: Option<u32>,
    /// Who may come in from the mesh; `None` for the application's own connections, which come without TLS.
    pub(crate) rules: Option<Rules>,
    /// The peers to which the service is exported. Their clients are not subject to `rules`.
    pub(crate) peers: Vec<Peer>,
    /// What clients from the mesh may negotiate.
    pub(crate) params: TlsParams,
    /// Connections at a time, `None` for no bound of its own.
    pub(crate) most: Option<usize>,
    /// Where connections go: to the first group that has an instance which takes them.
    pub(crate) to: Vec<Group>,
}

impl Listener {
    /// The filter chain that an SNI selects, if it is not the default one.
    pub(crate) fn chain_of(&self, sni: Option<&str>) -> Option<&Peer> {
        sni.and_then(|sni| self.peers.iter().find(|peer| peer.is_named_by(sni)))
    }

    /// Whether the filter chain that an authenticated client selects authorizes it, and trusts the roots that verified it.
    pub(crate) fn allows(&self, caller: &Caller) -> bool {
        let Caller { uri, address, sni, roots } = caller;
        match self.chain_of(sni.as_deref()) {
            Some(peer) => peer.roots == *roots && peer.allows(uri, *address),
            None => {
                roots == LOCAL_ROOTS && self.rules.as_ref().is_some_and(|rules| rules.allow(uri, *address))
            }
        }
    }
}

/// An authenticated client from the mesh.
#[derive(Debug)]
pub(crate) struct Caller {
    pub(crate) uri: String,
    pub(crate) address: Option<IpAddr>,
    pub(crate) sni: Option<String>,
    /// The secret whose roots verified its certificate.
    pub(crate) roots: String,
}

/// How the clients of one peer are verified and authorized.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    /// Suffixes of the SNI that they send, each with a leading dot.
    suffixes: Vec<String>,
    /// The secret that holds the peer's roots.
    pub(crate) roots: String,
    /// The identities for which these roots may vouch.
    identities: Regex,
    rules: Rules,
}

impl Peer {
    fn read(chain: &Json) -> Result<Self, String> {
        let names = list(&chain["filter_chain_match"]["server_names"]).iter();
        let suffixes = names.filter_map(|name| name.as_str()?.strip_prefix('*')).map(str::to_owned).collect();
        let context = validation(&chain["transport_socket"]["typed_config"]);
        let [matcher] = list(&context["default_validation_context"]["match_typed_subject_alt_names"]) else {
            return Err("it does not limit the peer to its trust domain".to_owned());
        };
        let mut settings = list(&chain["filters"]).iter().map(|filter| &filter["typed_config"]);
        let rbac = settings.find(|s| text(s, "@type").ends_with(".RBAC")).ok_or("it has no access rules")?;
        Ok(Self {
            suffixes,
            roots: text(&context["validation_context_sds_secret_config"], "name").to_owned(),
            identities: Regex::anchored(text(&matcher["matcher"]["safe_regex"], "regex"))
                .map_err(|e| e.to_string())?,
            rules: Rules::read(chain, rbac)?,
        })
    }

    /// Whether a client that sends this SNI claims to belong to the peer.
    pub(crate) fn is_named_by(&self, sni: &str) -> bool {
        let sni = sni.to_ascii_lowercase();
        self.suffixes.iter().any(|suffix| sni.ends_with(suffix))
    }

    /// Whether a client that the peer's roots vouch for is allowed.
    fn allows(&self, uri: &str, address: Option<IpAddr>) -> bool {
        self.identities.is_match(uri) && self.rules.allow(uri, address)
    }
}

/// Instances of a service.
#[derive(Clone, Debug)]
pub(crate) struct Group {
    pub(crate) name: String,
    /// Those that are healthy, with their weights.
    pub(crate) instances: Vec<(Place, u32)>,
    /// `None` for the application behind the proxy, which is called without TLS.
    pub(crate) tls: Option<Outgoing>,
    pub(crate) patience: Duration,
}

/// Whom a connection is for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Outgoing {
    /// The name that gateways on the way read.
    pub(crate) server_name: String,
    /// Identities, one of which whoever answers must have.
    pub(crate) identities: Vec<String>,
    /// The secret that holds the roots which must vouch for it.
    pub(crate) roots: String,
    pub(crate) params: TlsParams,
}

fn list(of: &Json) -> &[Json] {
    of.as_array().map_or(&[], Vec::as_slice)
}
fn text<'a>(of: &'a Json, key: &str) -> &'a str {
    of[key].as_str().unwrap_or_default()
}

fn validation(tls_context: &Json) -> &Json {
    &tls_context["common_tls_context"]["combined_validation_context"]
}

fn place(address: &Json) -> Result<Place, String> {
    match (text(&address["pipe"], "path"), &address["socket_address"]) {
        ("", socket) => {
            let port = socket["port_value"].as_u64().and_then(|p| u16::try_from(p).ok());
            let port = port.filter(|p| *p > 0).ok_or_else(|| format!("there is no port in {address}"))?;
            Ok(Place::Port(text(socket, "address").to_owned(), port))
        }
        (path, _) => Ok(Place::Socket(path.into())),
    }
}

/// `1.5s`
fn time(value: &Json) -> Option<Duration> {
    let seconds: f64 = value.as_str()?.strip_suffix('s')?.parse().ok()?;
    Duration::try_from_secs_f64(seconds).ok().filter(|time| !time.is_zero())
}

impl Model {
    /// Reads resources by type and name. What a proxy for connections cannot do is a problem, not an error.
    pub(crate) fn read(resources: &Json) -> Self {
        let mut out = Self { identity: identity(&resources["secret"]), ..Self::default() };
        out.problems.extend(list(&resources["refused"]).iter().filter_map(Json::as_str).map(str::to_owned));
        for (name, value) in resources["listener"].as_object().into_iter().flatten() {
            match listener(resources, value, &mut out.problems) {
                Ok(listener) => drop(out.listeners.insert(name.clone(), listener)),
                Err(why) => drop(out.problems.insert(format!("{name}: {why}"))),
            }
        }
        out
    }
}

fn identity(secrets: &Json) -> Option<Pems> {
    let all = secrets.as_object()?;
    let own = all.values().map(|secret| &secret["tls_certificate"]).find(|c| c.is_object())?;
    let trusted = all.iter().map(|(name, secret)| (name, &secret["validation_context"]["trusted_ca"]));
    let inline = |of: &Json| text(of, "inline_string").to_owned();
    let roots: BTreeMap<String, String> =
        trusted.filter(|(_, ca)| ca.is_object()).map(|(name, ca)| (name.clone(), inline(ca))).collect();
    roots.contains_key(LOCAL_ROOTS).then(|| Pems {
        chain: inline(&own["certificate_chain"]),
        key: inline(&own["private_key"]),
        roots,
    })
}

fn listener(resources: &Json, value: &Json, problems: &mut BTreeSet<String>) -> Result<Listener, String> {
    let (of_peers, others): (Vec<_>, Vec<_>) = list(&value["filter_chains"]).iter().partition(|chain| {
        chain["transport_socket"].is_object() && chain["filter_chain_match"]["server_names"].is_array()
    });
    let [chain] = others[..] else {
        return Err("it looks at what a connection is for, which needs Envoy".to_owned());
    };
    let (mut rules, mut most, mut cluster) = (None, None, None);
    for filter in list(&chain["filters"]) {
        let settings = &filter["typed_config"];
        match text(settings, "@type").rsplit('.').next().unwrap_or_default() {
            "RBAC" => rules = Some(Rules::read(chain, settings)?),
            "ConnectionLimit" => most = settings["max_connections"].as_u64(),
            "TcpProxy" => cluster = settings["cluster"].as_str(),
            _ => return Err(format!("{} needs Envoy", text(filter, "name"))),
        }
    }
    let from_mesh = chain["transport_socket"].is_object();
    if from_mesh != rules.is_some() {
        return Err("it does not say who may come in".to_owned());
    }
    let mut peers = Vec::new();
    for chain in of_peers {
        // Without its chain, a peer's clients meet the local roots and are refused. Local clients are unaffected.
        match Peer::read(chain) {
            Ok(peer) => peers.push(peer),
            Err(why) => {
                problems.insert(format!("{}: {why}", chain["filter_chain_match"]["server_names"]));
            }
        }
    }
    let address = &value["address"];
    Ok(Listener {
        at: place(address)?,
        mode: address["pipe"]["mode"].as_u64().and_then(|mode| u32::try_from(mode).ok()),
        rules,
        peers,
        params: TlsParams::read(&chain["transport_socket"]["typed_config"])?,
        most: most.and_then(|n| usize::try_from(n).ok()),
        to: groups(resources, cluster.ok_or("it leads nowhere")?, 0)?,
    })
}

/// The groups of a cluster, which may stand for others that are tried in order.
fn groups(resources: &Json, name: &str, depth: u8) -> Result<Vec<Group>, String> {
    let cluster = &resources["cluster"][name];
    if !cluster.is_object() || depth > 2 {
        return Err(format!("there is no cluster {name}"));
    }
    let others = list(&cluster["cluster_type"]["typed_config"]["clusters"]);
    if !others.is_empty() {
        let each = others.iter().filter_map(Json::as_str).map(|name| groups(resources, name, depth + 1));
        return Ok(each.collect::<Result<Vec<_>, _>>()?.concat());
    }
    let own = &cluster["load_assignment"];
    let found = if own.is_object() { own } else { &resources["endpoints"][name] };
    let mut by_priority = BTreeMap::from([(0, Vec::new())]);
    for locality in list(&found["endpoints"]) {
        let mut healthy = Vec::new();
        for endpoint in
            list(&locality["lb_endpoints"]).iter().filter(|e| text(e, "health_status") != "UNHEALTHY")
        {
            healthy.push((place(&endpoint["endpoint"]["address"])?, weight(endpoint).unwrap_or(1).max(1)));
        }
        // The instances of a weighted locality share its weight.
        if let Some(share) = weight(locality) {
            let sum: u64 = healthy.iter().map(|(_, weight)| u64::from(*weight)).sum();
            for (_, weight) in &mut healthy {
                let part = (u64::from(share) * u64::from(*weight)).saturating_mul(1000) / sum;
                *weight = u32::try_from(part).unwrap_or(u32::MAX).max(1);
            }
        }
        by_priority.entry(locality["priority"].as_u64().unwrap_or(0)).or_default().extend(healthy);
    }
    let context = &cluster["transport_socket"]["typed_config"];
    let params = TlsParams::read(context)?;
    let tls = context.is_object().then(|| {
        let checks = &validation(context)["default_validation_context"];
        let roots = validation(context)["validation_context_sds_secret_config"]["name"].as_str();
        let names = list(&checks["match_typed_subject_alt_names"]).iter();
        Outgoing {
            server_name: text(context, "sni").to_owned(),
            identities: names.filter_map(|n| n["matcher"]["exact"].as_str()).map(str::to_owned).collect(),
            roots: roots.unwrap_or(LOCAL_ROOTS).to_owned(),
            params,
        }
    });
    let patience = time(&cluster["connect_timeout"]).unwrap_or(CONNECT);
    let group = |instances| Group { name: name.to_owned(), instances, tls: tls.clone(), patience };
    Ok(by_priority.into_values().map(group).collect())
}

fn weight(of: &Json) -> Option<u32> {
    of["load_balancing_weight"].as_u64().and_then(|weight| u32::try_from(weight).ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn localities_keep_their_priority_and_share() {
        let at = |path: &str| json!({ "endpoint": { "address": { "pipe": { "path": path } } } });
        let endpoints = json!([
            { "priority": 1, "lb_endpoints": [at("far")] },
            { "load_balancing_weight": 80, "lb_endpoints": [at("a"), at("b")] },
            { "load_balancing_weight": 20, "lb_endpoints": [at("c")] },
        ]);
        let found = groups(
            &json!({ "cluster": { "db": { "load_assignment": { "endpoints": endpoints } } } }),
            "db",
            0,
        );
        let weights = |group: &Group| group.instances.iter().map(|(_, weight)| *weight).collect::<Vec<_>>();
        assert_eq!(
            found.unwrap().iter().map(weights).collect::<Vec<_>>(),
            [vec![40_000, 40_000, 20_000], vec![1]]
        );
    }

    #[test]
    fn what_connections_need_is_read() {
        let at = |port: u16| json!({ "socket_address": { "address": "127.0.0.1", "port_value": port } });
        let filter = |kind: &str, more: Json| {
            let mut settings = more;
            settings["@type"] = format!("type.googleapis.com/envoy.{kind}").into();
            json!({ "name": kind, "typed_config": settings })
        };
        let endpoints = json!({ "endpoints": [{ "lb_endpoints": [
            { "endpoint": { "address": at(7) }, "health_status": "HEALTHY", "load_balancing_weight": 3 },
            { "endpoint": { "address": at(8) }, "health_status": "UNHEALTHY" } ] }] });
        let checks =
            json!({ "match_typed_subject_alt_names": [{ "matcher": { "exact": "spiffe://x/svc/db" } }] });
        let context = json!({ "sni": "db.x", "common_tls_context": { "combined_validation_context": { "default_validation_context": checks } } });
        let out = |port: u16, cluster: &str| {
            let tcp = filter("TcpProxy", json!({ "cluster": cluster }));
            json!({ "address": at(port), "filter_chains": [{ "filters": [tcp] }] })
        };
        let rbac = filter("RBAC", json!({ "rules": {} }));
        let open = json!({ "address": at(3), "filter_chains": [{ "transport_socket": {},
            "filters": [filter("TcpProxy", json!({ "cluster": "app" }))] }] });
        let public = json!({ "address": at(4), "filter_chains": [{ "transport_socket": {},
            "filters": [rbac, filter("TcpProxy", json!({ "cluster": "app" }))] }] });
        let http = json!({ "address": at(5), "filter_chains": [{ "filters": [filter("HttpConnectionManager", json!({}))] }] });
        let model = Model::read(&json!({
            "listener": { "db": out(1, "db"), "lost": out(2, "lost"), "open": open, "public": public, "http": http },
            "cluster": {
                "db": { "cluster_type": { "typed_config": { "clusters": ["one", "two"] } } },
                "one": { "connect_timeout": "1.5s", "transport_socket": { "typed_config": context } },
                "two": {}, "app": { "load_assignment": endpoints },
            },
            "endpoints": { "one": endpoints },
        }));
        assert_eq!(model.listeners.keys().collect::<Vec<_>>(), ["db", "public"]);
        let db = &model.listeners["db"];
        assert!(db.rules.is_none() && model.listeners["public"].rules.is_some());
        let [one, two] = &db.to[..] else { panic!("{db:?}") };
        assert_eq!(one.instances, [(Place::Port("127.0.0.1".into(), 7), 3)]);
        assert_eq!((one.patience, two.patience), (Duration::from_millis(1500), CONNECT));
        let wanted = Outgoing {
            server_name: "db.x".into(),
            identities: vec!["spiffe://x/svc/db".into()],
            roots: LOCAL_ROOTS.into(),
            params: TlsParams::default(),
        };
        assert_eq!((one.tls.as_ref(), two.tls.as_ref()), (Some(&wanted), None));
        let problems = model.problems.iter().cloned().collect::<Vec<_>>().join("\n");
        for part in [
            "http: HttpConnectionManager needs Envoy",
            "lost: there is no cluster",
            "open: it does not say who",
        ] {
            assert!(problems.contains(part), "{problems}");
        }
    }
}
