//! Warnings for likely mistakes that do not prevent startup.
//!
//! They never quote a check's target or a join address, which may hold a password.

use super::Reader;
use crate::{
    auto_join, hint,
    merge::{Settings, Value},
    origin::located,
    quote,
    settings::RuntimeConfig,
};
use std::{collections::BTreeSet, net::IpAddr};
use types::validate;

fn port_of(address: &str) -> Option<u16> {
    let (host, port) = address.rsplit_once(':')?;
    port.parse().ok().filter(|_| host.ends_with(']') || !host.contains(':'))
}

fn warn(r: &Reader<'_>, block: &Settings, key: &str, problem: &str) {
    r.warn(located(problem, block.origin(key).or(block.start())));
}

pub(super) fn in_definitions(r: &Reader<'_>) {
    let mut ids = BTreeSet::new();
    for block in r.settings().blocks("services") {
        let name = block.text("name");
        let subject = format!("service {}", quote(name));
        let id = Some(block.text("id")).filter(|id| !id.is_empty()).unwrap_or(name);
        if !ids.insert((block.text("partition"), block.text("namespace"), id)) {
            warn(
                r,
                block,
                "id",
                &format!("{subject} replaces an earlier one with the same ID; give each its own id"),
            );
        }
        service(r, &subject, block);
        for sidecar in block.blocks("connect.sidecar_service") {
            service(r, &format!("sidecar of {subject}"), sidecar);
        }
    }
    for block in r.settings().blocks("checks") {
        check(r, &format!("check {}", quote(block.text("name"))), block);
    }
}

fn service(r: &Reader<'_>, subject: &str, block: &Settings) {
    let address = block.text("address");
    if address.contains("://") || port_of(address).is_some() {
        warn(
            r,
            block,
            "address",
            &format!("{subject}: address should be only a host name or IP address; set port separately"),
        );
    }
    if matches!(block.get("port"), Some(Value::Int(port)) if u16::try_from(*port).is_err()) {
        warn(r, block, "port", &format!("{subject}: port should be from 0 to 65535"));
    }
    for upstream in
        block.blocks("proxy.upstreams").filter(|upstream| upstream.text("destination_name").is_empty())
    {
        warn(r, upstream, "destination_name", &format!("{subject}: an upstream needs destination_name"));
    }
    for nested in block.blocks("checks").chain(block.blocks("check")) {
        check(r, &format!("check of {subject}"), nested);
    }
}

fn check(r: &Reader<'_>, subject: &str, block: &Settings) {
    let url = block.text("http").to_ascii_lowercase();
    if !url.is_empty() && !url.starts_with("http://") && !url.starts_with("https://") {
        warn(
            r,
            block,
            "http",
            &format!("{subject}: http should be a URL that starts with http:// or https://"),
        );
    }
    for key in ["tcp", "udp", "h2ping", "grpc"] {
        let target = block.text(key);
        let address = if key == "grpc" { target.split('/').next().unwrap_or(target) } else { target };
        if !target.is_empty() && port_of(address).is_none() {
            warn(r, block, key, &format!("{subject}: {key} should be host:port, such as \"localhost:8080\""));
        }
    }
    let status = block.text("status");
    if validate::registration_status(status).is_err() {
        let hint = hint::one_of(status, &["passing", "warning", "critical"]);
        warn(r, block, "status", &format!("{subject}: status {} is unknown; {hint}", quote(status)));
    }
    if let Some(Value::List(args)) = block.get("args")
        && matches!(args.as_slice(), [Value::Text(line)] if line.contains(" -"))
    {
        warn(
            r,
            block,
            "args",
            &format!("{subject}: no shell splits args; make each argument an element of the list"),
        );
    }
}

pub(super) fn in_agent(r: &Reader<'_>, c: &RuntimeConfig) {
    for (key, entries, port) in [("retry_join", &c.join.lan, 8301), ("retry_join_wan", &c.join.wan, 8302)] {
        for problem in entries.iter().filter_map(|entry| join_problem(entry)) {
            let remedy =
                format!("write each as host or host:port, with the gossip port, which is {port} by default");
            r.warn(r.located(key, &format!("{key}: an entry {problem}; {remedy}")));
        }
    }
    for key in ["connect.ca_provider", "connect.ca_config"] {
        if !c.connect.enabled && r.is_set(key) {
            r.warn(r.located(key, &format!("{key} has no effect without connect.enabled = true")));
        }
    }
    for (name, part) in
        [("internal_rpc", &c.tls.internal_rpc), ("https", &c.tls.https), ("grpc", &c.tls.grpc)]
    {
        if part.cert_file.is_some() != part.key_file.is_some() {
            r.warn(format!(
                "tls.{name} uses no certificate of its own unless both cert_file and key_file are set"
            ));
        }
    }
}

fn join_problem(entry: &str) -> Option<&'static str> {
    if auto_join::is_query(entry) || entry.parse::<IpAddr>().is_ok() {
        None
    } else if entry.contains("://") {
        Some("is a URL")
    } else if entry.contains(',') {
        Some("has a comma")
    } else if matches!(port_of(entry), Some(8300 | 8500 | 8501)) {
        Some("has the usual port of RPC or of the HTTP API")
    } else {
        None
    }
}
