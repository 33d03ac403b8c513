//! `troubleshoot`: queries a proxy's admin API to diagnose failing calls.

mod dump;

use super::{Command, Common, Context, Failure, Outcome};
use crate::{
    flags::{Flag, Kind},
    table::{columns, row},
};
use api_client::{
    Settings,
    blocking::{Client, Params},
};
use dump::{Dump, Upstream};
use runtime::{SystemClock, WallClock as _};
use serde_json::Value as Json;
use std::{net::IpAddr, time::Duration};
use tokio::{net::TcpStream, task::JoinSet, time::timeout};

const ADMIN: Flag = Flag::new(
    "envoy-admin-endpoint",
    Kind::Text,
    "Address of the proxy's admin API. Default: localhost:19000. [ENVOY_ADMIN_ENDPOINT]",
);

pub(super) static UPSTREAMS: Command = Command {
    path: "troubleshoot upstreams",
    synopsis: "List the upstreams of a proxy",
    usage: "[options]",
    about: "Lists the local proxy's upstreams: explicit upstreams by name, and transparent\n\
            proxy upstreams by IP address. Pass either to `troubleshoot proxy`.",
    flags: &[ADMIN],
    common: Common::Server,
    run: upstreams,
};

pub(super) static PROXY: Command = Command {
    path: "troubleshoot proxy",
    synopsis: "Diagnose why a proxy cannot reach an upstream",
    usage: "[options]",
    about: "Checks that the local proxy has certificates, a listener, routes, a cluster\n\
            and a healthy endpoint for an upstream. See also `connect explain`, which\n\
            queries the agent instead and also checks intentions.",
    flags: &[
        ADMIN,
        Flag::new("upstream-envoy-id", Kind::Text, "Name of the upstream. [UPSTREAM_ENVOY_ID]"),
        Flag::new("upstream-ip", Kind::Text, "IP address of a transparent proxy upstream. [UPSTREAM_IP]"),
    ],
    common: Common::Server,
    run: proxy,
};

pub(super) static PORTS: Command = Command {
    path: "troubleshoot ports",
    synopsis: "Check whether an agent's ports are reachable",
    usage: "[options]",
    about: "Tries to connect to the ports that agents use.",
    flags: &[
        Flag::new("host", Kind::Text, "Host name or address of the agent. [CONSUL_HTTP_ADDR]"),
        Flag::new("ports", Kind::Text, "Comma-separated ports to check. Default: the standard agent ports."),
    ],
    common: Common::None,
    run: ports,
};

/// Returns the value of a flag, or else of its environment variable.
fn given(session: &Context<'_, '_>, flag: &str, variable: &str) -> String {
    let flag = session.flags.given(flag).filter(|text| !text.is_empty());
    flag.or_else(|| session.env.get(variable)).unwrap_or_default().to_owned()
}

/// The admin API of Envoy or the built-in proxy.
pub(super) struct Admin {
    client: Client,
    endpoint: String,
}

impl Admin {
    pub(super) fn new(session: &Context<'_, '_>) -> Result<Self, Failure> {
        let endpoint = match given(session, "envoy-admin-endpoint", "ENVOY_ADMIN_ENDPOINT") {
            none if none.is_empty() => "localhost:19000".to_owned(),
            given => given,
        };
        let address = |name: &str| (name == "http-addr").then_some(endpoint.as_str());
        let settings = Settings::read(&address, &|_| None, |_| {});
        let client = settings.and_then(Client::new);
        let client = client.map_err(|e| Failure::new(format!("-envoy-admin-endpoint {endpoint}: {e}")))?;
        Ok(Self { client, endpoint })
    }

    pub(super) fn get(&self, path: &str, query: Params) -> Result<Json, Failure> {
        let answer = self.client.get(path, query).and_then(|answer| answer.json());
        answer.map_err(|e| {
            Failure::new(format!("The proxy's admin port {} does not answer: {e}", self.endpoint))
        })
    }

    fn dump(&self) -> Result<Dump, Failure> {
        Ok(Dump::read(&self.get("/config_dump", Params::new())?))
    }
}

fn upstreams(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    let dump = Admin::new(session)?.dump()?;
    let (named, by_address): (Vec<_>, Vec<_>) = dump.upstreams.iter().partition(|u| !u.id.is_empty());
    let io = &mut session.io;
    io.say(format!("==> Upstreams (explicit upstreams only) ({})\n", named.len()));
    named.iter().for_each(|u| io.say(format!("  {}", u.id)));
    io.say(format!("\n==> Upstream IPs (transparent proxy only) ({})", by_address.len()));
    let mut rows = vec![row(["IPs", "Virtual", "Cluster Names"])];
    for upstream in by_address {
        let is_virtual = |text: &String| matches!(text.parse(), Ok(IpAddr::V4(ip)) if ip.octets()[0] >= 240);
        let clusters: Vec<&str> = upstream.clusters.iter().map(String::as_str).collect();
        let all_virtual = upstream.addresses.iter().all(is_virtual).to_string();
        rows.push(row([&upstream.addresses.join(", "), &all_virtual, &clusters.join(", ")]));
    }
    io.say(columns(&rows));
    io.say("\nA transparent proxy only has the upstreams that intentions allow it to call.");
    io.say("`dig NAME.virtual.consul` shows a service's virtual IP.");
    Ok(())
}

/// Prints the result of each check, with advice for failures.
struct Report<'a, 'io> {
    io: &'a mut crate::io::Io<'io>,
    passed: bool,
}

impl Report<'_, '_> {
    fn check(&mut self, passed: bool, success: &str, failure: &str, advice: &[&str]) {
        if passed {
            return self.io.say(format!(" ✓ {success}"));
        }
        self.passed = false;
        self.io.say(format!(" ! {failure}"));
        advice.iter().for_each(|text| self.io.say(format!("  -> {text}")));
    }
}

fn proxy(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    let id = given(session, "upstream-envoy-id", "UPSTREAM_ENVOY_ID");
    let ip = given(session, "upstream-ip", "UPSTREAM_IP");
    if id.is_empty() && ip.is_empty() {
        return Err(Failure::new("-upstream-envoy-id OR -upstream-ip is required.")
            .advise("\"troubleshoot upstreams\" lists both."));
    }
    let admin = Admin::new(session)?;
    let dump = admin.dump()?;
    let hosts = dump::hosts(&admin.get("/clusters", Params::new().with("format", "json"))?);
    let certificates = admin.get("/certs", Params::new())?;
    let now = api::time::rfc3339(i64::try_from(SystemClock.unix_ms()).unwrap_or(i64::MAX));

    session.io.say("==> Validation");
    let mut report = Report { io: session.io, passed: true };
    let renew = ["\"connect status\" on the agent shows whether the proxy still receives updates."];
    match dump::expired(&certificates, &now) {
        None => report.check(false, "", "No certificates found", &renew),
        Some((false, false)) => report.check(true, "Certificates are valid", "", &[]),
        Some((roots, own)) => {
            report.check(!roots, "CA certificate is valid", "CA certificate is expired", &renew);
            report.check(!own, "Certificate chain is valid", "Certificate chain is expired", &renew);
        }
    }
    let refused = format!("Envoy has {} rejected configurations", dump.refused.len());
    let reasons: Vec<&str> = dump.refused.iter().map(String::as_str).collect();
    report.check(reasons.is_empty(), &refused, &refused, &reasons);

    let is_wanted = |u: &&Upstream| match id.is_empty() {
        true => u.addresses.contains(&ip),
        false => u.id == id,
    };
    let (upstream, name) = (dump.upstreams.iter().find(is_wanted), if id.is_empty() { &ip } else { &id });
    let members = |cluster| dump.members(cluster).into_iter().filter_map(|c| hosts.get(c)).copied();
    let failures: u64 =
        upstream.iter().flat_map(|u| &u.clusters).flat_map(|c| members(c)).map(|h| h.failures).sum();
    let failed = format!("Envoy has detected {failures} connection failure(s)");
    let advice =
        ["The proxy of the upstream does not accept connections: is it running, and is its port open?"];
    report.check(failures == 0, &failed, &failed, &advice);

    let (success, failure) =
        (format!("Listener for upstream {name:?} found"), format!("No listener for upstream {name:?}"));
    let advice = [
        "Is the name right? \"troubleshoot upstreams\" lists the available upstreams.",
        "A transparent proxy has a service only when an intention allows the call, and the service is registered.",
        "\"connect status\" on the agent shows what was omitted from the proxy's configuration.",
    ];
    report.check(upstream.is_some(), &success, &failure, &advice);
    let empty = Upstream::default();
    let upstream = upstream.unwrap_or(&empty);
    if let Some((_, found)) = &upstream.route {
        let (success, failure) =
            (format!("Route for upstream {name:?} found"), format!("No route for upstream {name:?}"));
        report.check(*found, &success, &failure, &advice[2..]);
    }
    if upstream.clusters.is_empty() {
        report.check(false, "", "No clusters found on route or listener", &[]);
    }
    for cluster in &upstream.clusters {
        let of = format!("cluster {cluster:?} for upstream {name:?}");
        report.check(dump.has(cluster), &format!("C{} found", &of[1..]), &format!("No {of}"), &advice[2..]);
        let healthy = members(cluster).any(|h| h.healthy > 0);
        let advice = [
            "Is an instance of the service registered, and are its checks and those of its proxy passing?",
            "\"connect explain SOURCE DESTINATION\" traces the request and reports the first failure.",
        ];
        report.check(
            healthy,
            &format!("Healthy endpoints for {of} found"),
            &format!("No healthy endpoints for {of}"),
            &advice,
        );
    }
    if report.passed {
        report.check(true, "Upstream resources are valid", "", &[]);
        session.io.say("  The proxy's configuration is complete, but the upstream may still deny the call:");
        session.io.say("  -> \"connect explain SOURCE DESTINATION\" evaluates the intentions.");
    }
    Ok(())
}

const DEFAULT_PORTS: &str = "8600,8500,8501,8502,8503,8301,8302,8300";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

fn ports(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    let host = given(session, "host", "CONSUL_HTTP_ADDR");
    if host.is_empty() {
        return Err(Failure::new("-host is required. or set environment variable CONSUL_HTTP_ADDR"));
    }
    let host = host.trim_start_matches("http://").trim_start_matches("https://").trim_end_matches('/');
    // Strip the port that `CONSUL_HTTP_ADDR` usually includes.
    let host = match host.rsplit_once(':') {
        Some((name, port)) if port.parse::<u16>().is_ok() && (!name.contains(':') || name.ends_with(']')) => {
            name
        }
        _ => host,
    };
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    let port_list = session.flags.given("ports").filter(|text| !text.is_empty()).unwrap_or(DEFAULT_PORTS);
    let port = |text: &str| {
        let text = text.trim();
        text.parse::<u16>().map_err(|_not_a_port| Failure::new(format!("-ports: {text:?} is not a port")))
    };
    let port_list = port_list.split(',').map(port).collect::<Result<Vec<_>, _>>()?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|e| Failure::new(format!("cannot start: {e}")))?;
    runtime.block_on(async {
        let mut tries = JoinSet::new();
        for port in port_list {
            let host = host.clone();
            tries.spawn(async move {
                let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect((host.as_str(), port))).await;
                let open = matches!(connected, Ok(Ok(_)));
                (port, open)
            });
        }
        while let Some(Ok((port, open))) = tries.join_next().await {
            let state = if open { "open." } else { "closed, unreachable, or the connection timed out." };
            session.io.say(format!("TCP: Port {port} on {host} is {state}"));
        }
    });
    Ok(())
}
