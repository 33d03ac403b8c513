//! `connect explain`: whether a service reaches another one, and what stops it.

mod conditions;
mod dry_run;
mod peers;
mod targets;

use crate::{
    commands::{Command, Common, Context, Failure, Outcome},
    flags::{Flag, Kind},
    table::{columns, row},
    text::quote,
};
use api_client::{
    Path,
    blocking::{Client, Params},
};
use conditions::Given;
use pattern::Regex;
use serde_json::Value as Json;
use types::names::DEFAULT;

pub(crate) static COMMAND: Command = Command {
    path: "connect explain",
    synopsis: "Explain whether one service can reach another",
    usage: "[options] SOURCE DESTINATION",
    about: "Traces a request from the upstream of SOURCE's proxy through intentions,\n\
            routes and traffic splits to healthy instances of DESTINATION, and checks the\n\
            proxies that this agent configures. Exits with status 2 if the request is\n\
            blocked.\n\n\
            Write a service in another namespace as NAMESPACE/NAME, one in another\n\
            partition as PARTITION/NAMESPACE/NAME, and one of a cluster peer as\n\
            peer:PEER/NAME or peer:PEER/NAMESPACE/NAME.\n\n    \
            praetor connect explain -path /admin web api",
    flags: &[
        Flag::new("path", Kind::Text, "Request path, for HTTP services. Default: /."),
        Flag::new("method", Kind::Text, "Request method. Default: GET."),
        Flag::new("host", Kind::Text, "Request host, for permissions with Hosts."),
        Flag::new("port", Kind::Text, "Port of the application, for permissions with Ports."),
        Flag::new("source-ip", Kind::Text, "Address of the connection, for permissions with IPs."),
        Flag::new("client-ip", Kind::Text, "Address of the client, for permissions with RemoteIPs."),
        Flag::new(
            "envoy-admin-endpoint",
            Kind::Text,
            "Admin address of DESTINATION's Envoy, for the counts of a dry run.",
        ),
    ],
    common: Common::ServerTenancy,
    run,
};

/// A service and whose it is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Service<'a> {
    /// Empty for a local service. A peer's service has the partition of its peering.
    peer: &'a str,
    partition: &'a str,
    namespace: &'a str,
    name: &'a str,
}

impl Service<'_> {
    /// Whether both are the same one: names count in any case.
    fn is(&self, other: Self) -> bool {
        let parts = |s: &Self| [s.peer, s.partition, s.namespace, s.name].map(str::to_lowercase);
        parts(self) == parts(&other)
    }

    /// All of it, as intentions write it.
    fn whole(&self) -> String {
        format!("{}/{}/{}", self.partition, self.namespace, self.name)
    }

    /// As people write it who are in a partition: the default namespace is not named.
    fn shown(&self, partition: &str) -> String {
        if !self.peer.is_empty() {
            return format!("peer:{}/{}", self.peer, Self { peer: "", ..*self }.shown(self.partition));
        }
        match (self.partition == partition, self.namespace) {
            (false, _) => self.whole(),
            (true, DEFAULT) => self.name.to_owned(),
            (true, namespace) => format!("{namespace}/{}", self.name),
        }
    }

    /// Asks for what this one owns.
    fn owner(&self) -> Params {
        Params::new().with("ns", self.namespace).with("partition", self.partition)
    }
}

/// A request that is asked about.
#[derive(Clone, Copy)]
struct Call<'a> {
    source: Service<'a>,
    destination: Service<'a>,
    path: &'a str,
    method: &'a str,
    given: &'a Given,
    /// The mesh gateway mode of the upstream, if it sets one.
    mode: &'a str,
}

/// A finding on the way.
#[derive(PartialEq, Eq, Debug)]
struct Step {
    about: &'static str,
    stops: bool,
    /// Something is wrong or unknown, but the request may still succeed.
    warns: bool,
    text: String,
}

impl Step {
    fn good(about: &'static str, text: impl Into<String>) -> Self {
        Self { about, stops: false, warns: false, text: text.into() }
    }
    fn bad(about: &'static str, text: impl Into<String>) -> Self {
        Self { stops: true, ..Self::good(about, text) }
    }
    fn warning(about: &'static str, text: impl Into<String>) -> Self {
        Self { warns: true, ..Self::good(about, text) }
    }
    fn mark(&self) -> &'static str {
        match (self.stops, self.warns) {
            (true, _) => "NO",
            (_, true) => "warn",
            _ => "ok",
        }
    }
}

fn run(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(2)?;
    let [source, destination] = session.flags.args.as_slice() else {
        return Err(Failure::with_help("Two services are needed: SOURCE and DESTINATION"));
    };
    let given = |flag: &str, default: &str| session.flags.given(flag).unwrap_or(default).to_owned();
    let (written, asked) = (source.clone(), destination.clone());
    let (path, method) = (given("path", "/"), given("method", "GET").to_ascii_uppercase());
    let given = &Given::read(session)?;
    let client = session.client()?;
    let near = Service { peer: "", partition: DEFAULT, namespace: or_default(client.namespace()), name: "" };
    let partition = own_partition(&client, parted(&asked, near)?)?;
    let near = Service { partition: &partition, ..near };
    let (mut source, mut destination) = (parted(&written, near)?, parted(&asked, near)?);
    // A peering belongs to the partition of the local side.
    match (source.peer, destination.peer) {
        ("", "") => {}
        ("", _) => destination.partition = source.partition,
        (_, "") => source.partition = destination.partition,
        _ => return Err(Failure::new("SOURCE or DESTINATION must be a local service")),
    }
    let call = Call { source, destination, path: &path, method: &method, given, mode: "" };
    let mut steps = follow(&client, &call)?;
    if let Some(last) = steps.iter().rposition(|step| step.about == dry_run::ABOUT) {
        steps.insert(last + 1, dry_run::counts(session));
    }
    let rows: Vec<_> = steps.iter().map(|s| row([s.mark(), s.about, &s.text])).collect();
    session.io.say(columns(&rows));
    match steps.iter().find(|s| s.stops) {
        None => Ok(()),
        Some(first) => {
            session.io.say(format!("\n{written} does not reach {asked}: {}", first.text));
            Err(Failure::silent(2))
        }
    }
}

/// A namespace as the API has it, where none is the default one.
fn or_default(namespace: &str) -> &str {
    if namespace.is_empty() { DEFAULT } else { namespace }
}

/// The partition that is meant where nobody says one: that of the flags, or of the agent.
fn own_partition(client: &Client, destination: Service<'_>) -> Result<String, Failure> {
    // Whatever is compiled says whose it is, and nobody needs a right for this name that he does not need anyway.
    let own = read(client, Path::of("/v1/discovery-chain/", destination.name), Params::new())?;
    Ok(Some(text(&own["Chain"], "Partition")).filter(|p| !p.is_empty()).unwrap_or(DEFAULT).to_owned())
}

/// A service as it was written; what is left out is that of `near`.
fn parted<'a>(written: &'a str, near: Service<'a>) -> Result<Service<'a>, Failure> {
    let parts: Vec<&str> = written.split('/').collect();
    let found = match (parts[0].strip_prefix("peer:"), &parts[..]) {
        (Some(""), _) => Service { name: "", ..near },
        (Some(peer), &[_, name]) => Service { peer, name, ..near },
        (Some(peer), &[_, namespace, name]) => Service { peer, namespace, name, ..near },
        (None, &[name]) => Service { name, ..near },
        (None, &[namespace, name]) => Service { namespace, name, ..near },
        (None, &[partition, namespace, name]) => Service { partition, namespace, name, ..near },
        _ => Service { name: "", ..near },
    };
    if [found.partition, found.namespace, found.name].iter().any(|part| part.is_empty()) {
        let quoted = quote(written);
        return Err(Failure::new(format!(
            "{quoted} is no service: write NAME, NAMESPACE/NAME, PARTITION/NAMESPACE/NAME or peer:PEER/NAME"
        )));
    }
    Ok(found)
}

fn read(client: &Client, path: impl Into<Path>, query: Params) -> Result<Json, Failure> {
    client
        .get(path, client.scoped(query))
        .and_then(|answer| answer.json())
        .map_err(Failure::request("Error reading what the mesh knows"))
}

fn list(value: &Json) -> &[Json] {
    value.as_array().map_or(&[], Vec::as_slice)
}
fn text<'a>(of: &'a Json, key: &str) -> &'a str {
    of[key].as_str().unwrap_or_default()
}

/// How many of the rows of a health query have no critical check.
fn healthy(rows: &[Json]) -> usize {
    rows.iter().filter(|row| list(&row["Checks"]).iter().all(|c| text(c, "Status") != "critical")).count()
}

/// How a local source sends the request, and the upstream that it uses, if any.
fn origin(client: &Client, call: &Call<'_>) -> Result<(Step, Json), Failure> {
    let source = call.source;
    let query = source.owner().flag("merge-central-config", true);
    let proxies = read(client, Path::of("/v1/health/connect/", source.name), query)?;
    if !list(&proxies).is_empty() {
        return Ok(of_proxies(&proxies, call));
    }
    let exposed = read(client, Path::of("/v1/catalog/gateway-services/", source.name), source.owner())?;
    // Only an API gateway has such an entry.
    let bound = client
        .get(Path::of("/v1/config/bound-api-gateway/", source.name), source.owner())
        .and_then(|answer| answer.json())
        .ok();
    Ok((of_gateway(&exposed, bound.as_ref(), call), Json::Null))
}

fn decided_by_peer(service: Service<'_>) -> Step {
    let text = format!("decided by {}; run connect explain there with a peer: source", service.peer);
    Step::warning("intention", text)
}

fn follow(client: &Client, call: &Call<'_>) -> Result<Vec<Step>, Failure> {
    let (source, destination) = (call.source, call.destination);
    let (mut steps, upstream) = match source.peer {
        "" => origin(client, call).map(|(step, upstream)| (vec![step], upstream))?,
        _ => (peers::inbound(client, source, destination)?, Json::Null),
    };
    let call = &Call { mode: text(&upstream["MeshGateway"], "Mode"), ..*call };
    let chain = if destination.peer.is_empty() {
        let there = destination.owner().with_some("compile-dc", text(&upstream, "Datacenter"));
        read(client, Path::of("/v1/discovery-chain/", destination.name), there)?
    } else {
        // An upstream of a peer has no discovery chain.
        steps.extend(peers::outbound(client, destination, call.mode)?);
        steps.push(decided_by_peer(destination));
        Json::Null
    };
    let chain = &chain["Chain"];
    let ends = if chain.is_null() {
        Vec::new()
    } else {
        ends(chain, text(chain, "StartNode"), call, 100.0, &mut steps)
    };
    // Whoever answers in the end decides who may call.
    let mut judged = Vec::new();
    for end in &ends {
        let (found, answering) = targets::choose(client, chain, end, call)?;
        let there = Call { destination: answering, path: &end.path, ..*call };
        if !judged.contains(&(answering, &end.path)) {
            judged.push((answering, &end.path));
            steps.extend(match answering.peer {
                "" => judge(client, text(chain, "Protocol"), &there)?,
                _ => vec![decided_by_peer(answering)],
            });
        }
        steps.extend(found);
    }
    // Nobody but the agent beside a proxy knows how that one is.
    let served = client.get("/v1/agent/connect/proxies", Params::new()).and_then(|answer| answer.json());
    if let Ok(served) = served {
        let all = std::iter::once(source).chain(judged.iter().map(|(service, _)| *service));
        let local: Vec<_> =
            all.filter(|service| service.peer.is_empty()).map(|service| service.name).collect();
        steps.extend(states(&served, &local));
    }
    Ok(steps)
}

/// What intentions say of a call to a service.
fn judge(client: &Client, protocol: &str, call: &Call<'_>) -> Result<Vec<Step>, Failure> {
    let destination = call.destination;
    let about = destination.owner().with("by", "destination").with("name", destination.name);
    let intentions = read(client, "/v1/connect/intentions/match", about)?;
    // No intention can name the partition `*`, so this source gets the default policy.
    let about = Params::new().with("source", "*/*/*").with("destination", destination.whole());
    let default_allow = read(client, "/v1/connect/intentions/check", about)?["Allowed"] == true;
    let found = intentions.as_object().and_then(|o| o.values().next()).unwrap_or(&Json::Null);
    let dry_run = dry_run::judge(client, found, default_allow, protocol, call);
    Ok([intention(found, default_allow, protocol, call)].into_iter().chain(dry_run).collect())
}

/// Whether the proxies of the source have the destination as an upstream, and that upstream.
fn of_proxies(rows: &Json, call: &Call<'_>) -> (Step, Json) {
    let (about, mut found) = ("upstream", Json::Null);
    let (mut with, mut transparent) = (Vec::new(), false);
    for row in list(rows) {
        let proxy = &row["Service"]["Proxy"];
        transparent |= text(proxy, "Mode") == "transparent";
        for upstream in list(&proxy["Upstreams"]) {
            let or = |key: &str, own: &str| match text(upstream, key) {
                "" => own.to_owned(),
                other => other.to_lowercase(),
            };
            let (from, to) = (call.source, call.destination);
            let is = text(upstream, "DestinationName").eq_ignore_ascii_case(to.name)
                && text(upstream, "DestinationPeer").eq_ignore_ascii_case(to.peer)
                && or("DestinationNamespace", from.namespace).eq_ignore_ascii_case(to.namespace)
                && or("DestinationPartition", from.partition).eq_ignore_ascii_case(to.partition);
            if is && text(upstream, "DestinationType") != "prepared_query" {
                let at = match text(upstream, "LocalBindSocketPath") {
                    "" => {
                        let address = Some(text(upstream, "LocalBindAddress")).filter(|a| !a.is_empty());
                        format!("{}:{}", address.unwrap_or("127.0.0.1"), upstream["LocalBindPort"])
                    }
                    path => path.to_owned(),
                };
                found.clone_from(upstream);
                with.push(format!("{at} (proxy {})", text(&row["Service"], "ID")));
            }
        }
    }
    let near = call.source.partition;
    let (source, destination) = (call.source.shown(near), call.destination.shown(near));
    let step = match with.is_empty() {
        false => Step::good(about, format!("{source} calls {destination} at {}", with.join(", "))),
        true if transparent => Step::good(about, format!("proxies of {source} are transparent")),
        true => Step::bad(about, format!("no proxy of {source} has {destination} among its upstreams")),
    };
    (step, found)
}

/// Whether a gateway has a way to the destination: one that it exposes itself, or a route that is `bound` to an API gateway.
fn of_gateway(exposed: &Json, bound: Option<&Json>, call: &Call<'_>) -> Step {
    let (source, destination) = (call.source.name, call.destination.name);
    if !call.destination.peer.is_empty() {
        return Step::bad(
            "upstream",
            format!("{source} has no proxy; a gateway reaches a peer only through a service-resolver"),
        );
    }
    if let Some(bound) = bound {
        let services = bound["Services"].as_object().into_iter().flatten();
        let is = |written: &str| parted(written, call.source).is_ok_and(|found| found.is(call.destination));
        return match services.into_iter().find(|(name, _)| is(name)).and_then(|(_, by)| list(by).first()) {
            Some(route) => Step::good(
                "upstream",
                format!(
                    "{source} is a gateway, and its {} {} leads there",
                    text(route, "Kind"),
                    text(route, "Name")
                ),
            ),
            None => {
                Step::bad("upstream", format!("no route leads from the gateway {source} to {destination}"))
            }
        };
    }
    let is = |row: &&Json| text(&row["Service"], "Name").eq_ignore_ascii_case(destination);
    match list(exposed).iter().find(is) {
        Some(row) => {
            Step::good("upstream", format!("{source} is a gateway that exposes it, port {}", row["Port"]))
        }
        None if list(exposed).is_empty() => {
            Step::bad("upstream", format!("{source} has no proxy: it is not in the mesh"))
        }
        None => Step::bad("upstream", format!("the gateway {source} does not expose {destination}")),
    }
}

/// What the intention says that counts most; `found` has those of the destination in that order.
fn intention(found: &Json, default_allow: bool, protocol: &str, call: &Call<'_>) -> Step {
    let about = "intention";
    let is = |i: &&Json| {
        let (namespace, name) = (or_default(text(i, "SourceNS")), text(i, "SourceName"));
        let partition = Some(text(i, "SourcePartition")).filter(|p| !p.is_empty());
        text(i, "SourcePeer").eq_ignore_ascii_case(call.source.peer)
            && partition.unwrap_or(call.destination.partition).eq_ignore_ascii_case(call.source.partition)
            && (namespace == "*" || namespace.eq_ignore_ascii_case(call.source.namespace))
            && (name == "*" || name.eq_ignore_ascii_case(call.source.name))
    };
    let Some(first) = list(found).iter().find(is) else {
        let near = call.source.partition;
        let both = format!("{} and {}", call.source.shown(near), call.destination.shown(near));
        return match default_allow {
            true => Step::good(about, format!("none is about {both}, and what nobody forbids is allowed")),
            false => Step::bad(about, format!("none is about {both}, and what nobody allows is denied")),
        };
    };
    let side = |side: &str| {
        let own = Some(text(first, &format!("{side}Partition"))).filter(|p| !p.is_empty());
        let service = Service {
            peer: text(first, &format!("{side}Peer")),
            partition: own.unwrap_or(call.destination.partition),
            namespace: or_default(text(first, &format!("{side}NS"))),
            name: text(first, &format!("{side}Name")),
        };
        service.shown(call.source.partition)
    };
    let name = format!("{} => {} (precedence {})", side("Source"), side("Destination"), first["Precedence"]);
    match text(first, "Action") {
        "deny" => return Step::bad(about, format!("{name} denies it")),
        "allow" if !requires_jwt(first) => return Step::good(about, format!("{name} allows it")),
        _ => {}
    }
    let http = matches!(protocol, "http" | "http2" | "grpc");
    if !http && (requires_jwt(first) || list(&first["Permissions"]).iter().any(conditions::needs_http)) {
        let why = format!("{name} looks at requests, but the protocol is {protocol}: nobody is let in");
        return Step::bad(about, why);
    }
    let request = if http { format!("{} {}", call.method, call.path) } else { "the connection".to_owned() };
    let (allowed, why) = per_request(first, default_allow, &request, call);
    Step { stops: !allowed, ..Step::good(about, format!("{name}{why}")) }
}

fn requires_jwt(of: &Json) -> bool {
    !list(&of["JWT"]["Providers"]).is_empty()
}

/// The decision of an L7 intention, and the reason. The request is taken to have no headers and the JWT that it needs; permissions
/// that could decide otherwise are named.
fn per_request(intention: &Json, default_allow: bool, request: &str, call: &Call<'_>) -> (bool, String) {
    let with_jwt = |required: bool| if required { " with a valid JWT" } else { "" };
    let permissions = list(&intention["Permissions"]);
    if permissions.is_empty() {
        return (true, format!(" allows it{}", with_jwt(true)));
    }
    let mut others = String::new();
    for (permission, place) in permissions.iter().zip(1..) {
        let Some(open) = conditions::open(permission, call) else { continue };
        let allow = text(permission, "Action") == "allow";
        let does = format!("permission {place} {}", if allow { "allows" } else { "denies" });
        let headers = list(&permission["HTTP"]["Header"]);
        if !open.is_empty() {
            others += &format!("; {does} it depending on {}", open.join(", "));
        } else if !headers.iter().all(|h| h["Invert"] == true && (!allow || h["Present"] == true)) {
            others += &format!("; {does} it if the headers match");
        } else if !allow && default_allow && requires_jwt(permission) {
            others += &format!("; {does} it if the JWT matches");
        } else {
            let jwt = with_jwt(allow && (requires_jwt(intention) || requires_jwt(permission)));
            let bare = if headers.is_empty() { "" } else { " without headers" };
            return (allow, format!(", {does} {request}{bare}{jwt}{others}"));
        }
    }
    let does = if default_allow { "allows" } else { "denies" };
    let jwt = with_jwt(default_allow && requires_jwt(intention));
    (
        default_allow,
        format!(": no permission is about {request}, and the default policy {does} it{jwt}{others}"),
    )
}

/// Whether path and method of a request are those of a match. Its headers and parameters are not known here.
fn fits(http: &Json, call: &Call<'_>) -> bool {
    let asked = call.path.split_once('?').map_or(call.path, |(path, _query)| path);
    let path = match (text(http, "PathExact"), text(http, "PathPrefix"), text(http, "PathRegex")) {
        ("", "", "") => true,
        ("", "", regex) => Regex::anchored(regex).is_ok_and(|r| r.is_match(asked)),
        ("", prefix, _) => asked.starts_with(prefix),
        (exact, ..) => asked == exact,
    };
    let methods = list(&http["Methods"]);
    path && (methods.is_empty() || methods.iter().any(|m| m == call.method))
}

/// A place where requests end, and how many of them.
#[derive(PartialEq, Debug)]
struct End {
    target: String,
    /// In percent.
    share: f64,
    failover: Vec<String>,
    /// The path that is asked for there.
    path: String,
}

/// The path after a route, which may write another beginning.
fn rewritten(path: &str, http: &Json, destination: &Json) -> String {
    match text(destination, "PrefixRewrite") {
        "" => path.to_owned(),
        new => format!(
            "{new}{}",
            path.strip_prefix(text(http, "PathPrefix"))
                .filter(|_| text(http, "PathExact").is_empty())
                .unwrap_or_default()
        ),
    }
}

/// Follows a request from a node of the chain.
fn ends(chain: &Json, node: &str, call: &Call<'_>, share: f64, steps: &mut Vec<Step>) -> Vec<End> {
    let found = &chain["Nodes"][node];
    match text(found, "Type") {
        "router" => {
            let http = |route: &Json| route["Definition"]["Match"]["HTTP"].clone();
            for (i, route) in list(&found["Routes"]).iter().enumerate() {
                let matches = http(route);
                if !fits(&matches, call) {
                    continue;
                }
                let place = i + 1;
                let conditions = ["Header", "QueryParam"].iter().any(|key| !list(&matches[*key]).is_empty());
                if conditions {
                    steps.push(Step::good(
                        "route",
                        format!("route {place} takes it if headers and parameters fit"),
                    ));
                    continue;
                }
                steps.push(Step::good("route", format!("route {place} takes it")));
                let path = rewritten(call.path, &matches, &route["Definition"]["Destination"]);
                return ends(chain, text(route, "NextNode"), &Call { path: &path, ..*call }, share, steps);
            }
            Vec::new()
        }
        "splitter" => {
            let each = list(&found["Splits"]).iter().filter(|s| s["Weight"].as_f64().unwrap_or(0.0) > 0.0);
            let each = each.flat_map(|split| {
                let part = split["Weight"].as_f64().unwrap_or(0.0) / 100.0;
                ends(chain, text(split, "NextNode"), call, share * part, steps)
            });
            each.collect()
        }
        _ => {
            let resolver = &found["Resolver"];
            let others = list(&resolver["Failover"]["Targets"]).iter().filter_map(Json::as_str);
            vec![End {
                target: text(resolver, "Target").to_owned(),
                share,
                failover: others.map(str::to_owned).collect(),
                path: call.path.to_owned(),
            }]
        }
    }
}

/// Whether `consumer` is among the `Peers` or `Partitions` to which a service is exported; `None` if the token may not see that.
fn is_exported(
    client: &Client,
    service: Service<'_>,
    datacenter: &str,
    kind: &str,
    consumer: &str,
) -> Option<bool> {
    let query = Params::new().with("partition", service.partition);
    let query = if datacenter.is_empty() { client.scoped(query) } else { query.with("dc", datacenter) };
    let all: Json = client.get("/v1/exported-services", query).and_then(|answer| answer.json()).ok()?;
    let is_it = |row: &&Json| {
        text(row, "Service").eq_ignore_ascii_case(service.name)
            && or_default(text(row, "Namespace")).eq_ignore_ascii_case(service.namespace)
    };
    let to = list(&all).iter().find(is_it).map_or(&[][..], |row| list(&row["Consumers"][kind]));
    Some(to.iter().filter_map(Json::as_str).any(|one| one == "*" || one.eq_ignore_ascii_case(consumer)))
}

/// How those proxies of some services are that this agent configures.
fn states(served: &Json, services: &[&str]) -> Vec<Step> {
    let concerned = |p: &&Json| services.iter().any(|name| text(p, "Service").eq_ignore_ascii_case(name));
    let each = list(served).iter().filter(concerned).map(|proxy| {
        let id = text(proxy, "ID");
        match list(&proxy["Refused"]).first() {
            Some(refused) => Step::bad(
                "proxy",
                format!("{id} lacks a {}: {}", text(refused, "Type"), text(refused, "Reason")),
            ),
            None => Step::good(
                "proxy",
                format!("{id} is configured, certificate until {}", text(proxy, "CertificateEnd")),
            ),
        }
    });
    each.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const fn service(name: &str) -> Service<'_> {
        Service { peer: "", partition: DEFAULT, namespace: DEFAULT, name }
    }

    const CALL: Call<'_> = Call {
        source: service("web"),
        destination: service("api"),
        path: "/admin/x",
        method: "GET",
        given: &Given { source_ip: None, client_ip: None, port: None, host: None },
        mode: "",
    };

    #[test]
    fn an_upstream_of_another_namespace_is_another_service() {
        let proxies = json!([{ "Service": { "ID": "web-proxy", "Proxy": { "Upstreams": [
            { "DestinationName": "api", "DestinationNamespace": "team", "LocalBindPort": 9191 },
        ] } } }]);
        assert!(of_proxies(&proxies, &CALL).0.stops);
        let there = Service { namespace: "team", ..CALL.destination };
        let (step, _) = of_proxies(&proxies, &Call { destination: there, ..CALL });
        assert_eq!(
            (step.stops, step.text.as_str()),
            (false, "web calls team/api at 127.0.0.1:9191 (proxy web-proxy)")
        );
        let near = Service { peer: "", partition: "p", namespace: "x", name: "" };
        let read = |text| parted(text, near).map(|s| s.whole()).ok();
        assert_eq!(read("q/team/api").as_deref(), Some("q/team/api"));
        assert_eq!((read("team/api"), read("api")), (Some("p/team/api".into()), Some("p/x/api".into())));
        assert!(read("a/b/c/d").is_none() && read("/c").is_none() && read("").is_none());
        // The intentions of a destination are about sources of its own partition, unless they say another.
        let denied =
            json!([{ "SourceName": "web", "DestinationName": "api", "Precedence": 9, "Action": "deny" }]);
        let far = Service { partition: "far", ..CALL.source };
        assert!(intention(&denied, true, "tcp", &CALL).stops);
        assert!(!intention(&denied, true, "tcp", &Call { source: far, ..CALL }).stops);
        let from_far = json!([{ "SourceName": "web", "SourcePartition": "far", "DestinationName": "api",
            "Precedence": 9, "Action": "deny" }]);
        let step = intention(&from_far, true, "tcp", &Call { source: far, ..CALL });
        assert_eq!(step.text, "web => default/default/api (precedence 9) denies it");
    }

    #[test]
    fn a_peers_service_is_not_the_local_one() {
        let west = parted("peer:west/api", CALL.source).ok().unwrap();
        assert_eq!(west, Service { peer: "west", ..CALL.destination });
        assert!(
            ["peer:west", "peer:/api", "peer:west/a/b/c"].iter().all(|s| parted(s, CALL.source).is_err())
        );
        let upstream = json!({ "DestinationName": "api", "DestinationPeer": "west" });
        let proxies = json!([{ "Service": { "Proxy": { "Upstreams": [upstream] } } }]);
        assert!(of_proxies(&proxies, &CALL).0.stops);
        assert!(!of_proxies(&proxies, &Call { destination: west, ..CALL }).0.stops);
        let found = json!([{ "SourceName": "*", "SourcePeer": "west", "DestinationName": "api",
            "Precedence": 8, "Action": "allow" }]);
        assert!(intention(&found, false, "tcp", &CALL).stops);
        let step = intention(&found, false, "tcp", &Call { source: west, ..CALL });
        assert_eq!(step.text, "peer:west/* => api (precedence 8) allows it");
    }

    #[test]
    fn the_intention_that_counts_most_decides() {
        let one = |source: &str, action: &str| json!({ "SourceName": source, "DestinationName": "api", "Precedence": 9, "Action": action });
        let stops = |found: Json, allowed, protocol| intention(&found, allowed, protocol, &CALL).stops;
        assert!(stops(json!([one("web", "deny"), one("*", "allow")]), false, "tcp"));
        assert!(!stops(json!([one("cron", "deny"), one("*", "allow")]), true, "tcp"));
        assert!(stops(Json::Null, false, "tcp") && !stops(Json::Null, true, "tcp"));
        let mut requests = one("web", "");
        requests["Permissions"] = json!([
            { "Action": "deny", "HTTP": { "PathPrefix": "/admin", "Methods": ["POST"] } },
            { "Action": "allow", "HTTP": { "PathRegex": "/adm.*" } },
        ]);
        assert!(stops(json!([requests]), false, "tcp"), "nobody can look at requests");
        let step = intention(&json!([requests]), false, "http", &CALL);
        assert_eq!(step.text, "web => api (precedence 9), permission 2 allows GET /admin/x");
    }

    #[test]
    fn routes_lead_from_an_api_gateway() {
        let bound =
            json!({ "Services": { "API": [{ "Kind": "tcp-route", "Name": "raw" }], "team/api": [] } });
        let step = of_gateway(&json!([]), Some(&bound), &CALL);
        assert_eq!(
            (step.stops, step.text.as_str()),
            (false, "web is a gateway, and its tcp-route raw leads there")
        );
        let elsewhere = Call { destination: service("db"), ..CALL };
        assert!(of_gateway(&json!([]), Some(&bound), &elsewhere).stops);
        assert!(of_gateway(&json!([]), None, &CALL).text.contains("not in the mesh"));
    }

    #[test]
    fn a_route_may_ask_for_another_path() {
        let to = json!({ "PrefixRewrite": "/v2/" });
        assert_eq!(rewritten("/admin/x", &json!({ "PathPrefix": "/admin/" }), &to), "/v2/x");
        assert_eq!(rewritten("/admin/x", &json!({ "PathExact": "/admin/x" }), &to), "/v2/");
        assert_eq!(rewritten("/admin/x", &json!({ "PathPrefix": "/admin/" }), &json!({})), "/admin/x");
    }

    #[test]
    fn a_request_follows_routes_and_shares() {
        let route =
            |http: Json, next: &str| json!({ "Definition": { "Match": { "HTTP": http } }, "NextNode": next });
        let resolver = |target: &str| json!({ "Type": "resolver", "Resolver": { "Target": target } });
        let chain = json!({ "Nodes": {
            "router:api": { "Type": "router", "Routes": [
                route(json!({ "PathPrefix": "/", "QueryParam": [{ "Name": "new" }] }), "resolver:two"),
                route(json!({ "PathExact": "/other" }), "resolver:two"),
                route(json!({ "PathPrefix": "/" }), "splitter:api"),
            ] },
            "splitter:api": { "Type": "splitter", "Splits": [
                { "Weight": 90, "NextNode": "resolver:one" }, { "Weight": 10, "NextNode": "resolver:two" } ] },
            "resolver:one": resolver("one"), "resolver:two": resolver("two"),
        } });
        let mut steps = Vec::new();
        let found = ends(&chain, "router:api", &CALL, 100.0, &mut steps);
        let shares: Vec<_> = found.iter().map(|e| (e.target.as_str(), e.share.round())).collect();
        assert_eq!(shares, [("one", 90.0), ("two", 10.0)]);
        let texts: Vec<_> = steps.iter().map(|s| s.text.as_str()).collect();
        assert_eq!(texts, ["route 1 takes it if headers and parameters fit", "route 3 takes it"]);
    }
}
