//! `migrate bridge`.

use super::{
    in_runtime,
    sides::{settings, text, with_sides},
};
use crate::{
    child::Signals,
    commands::{Command, Common, Context, Failure, Outcome},
    flags::{Flag, Kind},
};
use exposition::{Family, Labels};
use http::StatusCode;
use http_endpoint::{Request, Response, TEXT, response};
use migrate::{
    Cluster, Selection,
    bridge::{Clusters, Failures, State, Status},
};
use std::{cell::RefCell, future::pending, net::SocketAddr};
use telemetry::metrics::PROMETHEUS_CONTENT_TYPE;
use tokio::net::TcpListener;

pub(crate) static COMMAND: Command = Command {
    path: "migrate bridge",
    synopsis: "Let Consul and Praetor serve one datacenter while its hosts move",
    usage: "-source-addr=CONSUL -dest-addr=PRAETOR [options]",
    about: "Mirrors nodes, services and checks in both directions, and copies KV data, ACL\n\
            objects, config entries and prepared queries from Consul, the source, to Praetor.\n\
            It deletes from Praetor those that Consul lacks. Run it on several hosts: one has\n\
            the lock, and the others stand by. Praetor's servers must have the destination's\n\
            token in acl.tokens.migration_bridge. It exits after `migrate finish`.",
    flags: &with_sides::<2, 18>([
        Flag::new(
            "exclude",
            Kind::List,
            "Do not copy what this selector of `migrate copy` matches. May be repeated.",
        ),
        text("metrics-addr", "Serve Prometheus metrics at /metrics, and a probe at /ready, on this ip:port."),
    ]),
    common: Common::None,
    run,
};

fn run(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    let selection =
        Selection::parse(&[], session.flags.list("exclude")).map_err(|e| Failure::new(e.to_string()))?;
    let (source, dest) = (settings(session, "source", true)?, settings(session, "dest", true)?);
    let anonymous = settings(session, "dest", false)?;
    let metrics_addr = session.flags.given("metrics-addr").filter(|addr| !addr.is_empty());
    let metrics_addr = metrics_addr.map(address).transpose()?;
    // It holds two connections for each node.
    platform::process::raise_open_files(u64::MAX);
    in_runtime(async |tasks| {
        let connect = |role, settings| {
            Cluster::new(role, settings, tasks.clone())
                .map_err(|e| Failure::new(format!("Error connecting to the {role}: {e}")))
        };
        let local = |settings| connect("destination", settings).map(Cluster::without_forwarding);
        let clusters = Clusters {
            consul: &connect("source", source)?,
            praetor: &local(dest)?,
            praetor_anonymous: &local(anonymous)?,
        };
        let mut signals = Signals::new().map_err(Failure::new)?;
        let listener = metrics_addr.map(listen).transpose()?;
        let supervise = async |status: &dyn Fn() -> Status| {
            tokio::select! {
                _ = signals.next() => {}
                () = serve(listener.as_ref(), status) => {}
            }
        };
        let io = RefCell::new(&mut session.io);
        let print = |line: &str| io.borrow_mut().say(line);
        let bridged =
            migrate::bridge::run(clusters, selection, &runtime::SystemClock, supervise, &print).await;
        bridged.map_err(|e| Failure::new(format!("Error bridging: {e}")))
    })
}

fn address(text: &str) -> Result<SocketAddr, Failure> {
    let host = if text.starts_with(':') { "0.0.0.0" } else { "" };
    let parsed = format!("{host}{text}").parse().ok();
    parsed.ok_or_else(|| Failure::new(format!("Invalid -metrics-addr: {text:?} is not an ip:port")))
}

fn listen(addr: SocketAddr) -> Result<TcpListener, Failure> {
    let listener = runtime::wildcard::tcp(addr).and_then(TcpListener::from_std);
    listener.map_err(|e| Failure::new(format!("Error serving metrics on {addr}: {e}")))
}

/// Never returns.
async fn serve(listener: Option<&TcpListener>, status: &dyn Fn() -> Status) {
    let Some(listener) = listener else { return pending().await };
    let respond = |request: Request| match request.uri().path() {
        "/metrics" => response(StatusCode::OK, PROMETHEUS_CONTENT_TYPE, render(&status())),
        "/ready" => probe(status().state),
        _ => response(StatusCode::NOT_FOUND, TEXT, "metrics are at /metrics, and the probe at /ready\n"),
    };
    http_endpoint::serve_until(listener, respond, || false).await;
}

/// It omits the state's reason, which can name nodes, because the caller has no token.
fn probe(state: State) -> Response {
    let code = match state {
        State::Current | State::StandingBy | State::Finished => StatusCode::OK,
        State::Starting | State::NotCurrent | State::NotBridging => StatusCode::SERVICE_UNAVAILABLE,
    };
    response(code, TEXT, format!("{}\n", state.name()))
}

fn render(status: &Status) -> String {
    let mut out = String::new();
    let mut gauge = |name: &str, help: &str, value: String| {
        Family::new(&mut out, format!("praetor_bridge_{name}"), "gauge", help).value(value);
    };
    let flag = |is_set: bool| u8::from(is_set).to_string();
    gauge("leader", "1 if this bridge has the lock.", flag(status.work.is_some()));
    gauge(
        "current",
        "1 if this bridge has the lock and nothing is behind.",
        flag(status.state == State::Current),
    );
    if let Some(work) = status.work {
        let lag = work.lag.map_or_else(|| "+Inf".to_owned(), |lag| format!("{:.3}", lag.as_secs_f64()));
        gauge(
            "lag_seconds",
            "Age of the oldest change of a node that is not mirrored; +Inf if unknown.",
            lag,
        );
        gauge(
            "copy_in_sync",
            "1 if the copy of keys, ACLs and config entries is in sync.",
            flag(work.is_copied),
        );
    }
    let Failures { lock, mirror, watch } = &status.failures;
    let mut failures = Family::new(
        &mut out,
        "praetor_bridge_failures_total",
        "counter",
        "Failed attempts, which are repeated.",
    );
    for (part, count) in [("lock", lock), ("mirror", mirror), ("watch", watch)] {
        failures.series(&Labels::new(&[("part", part)]), count.get());
    }
    out
}
