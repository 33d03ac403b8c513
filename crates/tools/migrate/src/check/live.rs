//! Checks a running cluster, with reads only.

use super::{Finding, Machine, Severity, files, objects};
use crate::{
    Cluster, Error, Selection,
    carry::{Profile, Route},
    cause::Cause,
    copy::report::plural,
    object::{Group, items, text},
    read::read,
    shape::is_agent,
};
use config::{Sources, resolve::SourceText, text::Format};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use types::API_LEVEL;

/// Settings that Praetor may not support, each with its path in `/v1/agent/self` and its configuration key.
const SETTINGS: [(&str, &str); 13] = [
    ("/RetryJoinLAN", "retry_join"),
    ("/RetryJoinWAN", "retry_join_wan"),
    ("/TLS/InternalRPC/TLSMinVersion", "tls.internal_rpc.tls_min_version"),
    ("/TLS/InternalRPC/CipherSuites", "tls.internal_rpc.tls_cipher_suites"),
    ("/TLS/HTTPS/TLSMinVersion", "tls.https.tls_min_version"),
    ("/TLS/HTTPS/CipherSuites", "tls.https.tls_cipher_suites"),
    ("/TLS/GRPC/TLSMinVersion", "tls.grpc.tls_min_version"),
    ("/TLS/GRPC/CipherSuites", "tls.grpc.tls_cipher_suites"),
    ("/Experiments", "experiments"),
    ("/SegmentName", "segment"),
    ("/Cloud/ResourceID", "cloud.resource_id"),
    ("/Telemetry/CirconusAPIURL", "telemetry.circonus_api_url"),
    ("/HTTPMaxHeaderBytes", "http_config.max_header_bytes"),
];

/// Checks one API response.
type Check<'a> = &'a dyn Fn(&Value) -> Vec<Finding>;

fn unreadable(subject: &str, why: impl std::fmt::Display) -> Finding {
    Finding::new(Severity::Error, subject, format!("not checked: {why}"))
}

/// Checks the cluster of an agent, and that agent's settings. Data that the token cannot read is reported as an error.
///
/// # Errors
/// The agent cannot be reached, or does not accept the token.
pub async fn cluster(cluster: &Cluster, machine: &Machine<'_>, now_ms: u64) -> Result<Vec<Finding>, Error> {
    let profile = cluster.profile().await?;
    let mut findings = Vec::new();
    let mut primary = true;
    match cluster.json("/v1/agent/self").await {
        Ok(own) => {
            primary = ["", profile.datacenter.as_str()].contains(&text(&own["Config"], "PrimaryDatacenter"));
            findings.extend(settings(&own["DebugConfig"], machine));
        }
        Err(e) => findings.push(unreadable("agent", e)),
    }
    let parts: [(_, _, Check<'_>); 4] = [
        ("members", "/v1/agent/members", &members),
        ("federation", "/v1/catalog/datacenters", &federation),
        ("peerings", "/v1/peerings", &peerings),
        ("mesh CA", "/v1/connect/ca/configuration", &|config| ca(config, primary)),
    ];
    for (subject, path, check) in parts {
        match cluster.json(path).await {
            Ok(value) => findings.extend(check(&value)),
            Err(e) if e.is(Cause::FeatureDisabled) => {}
            Err(e) => findings.push(unreadable(subject, e)),
        }
    }

    let mut selection = Selection::default();
    if !profile.acls {
        selection.exclude_acls();
    }
    let praetor = Profile { praetor: true, tenancy: true, ..profile.clone() };
    let route = Route { source: &profile, dest: &praetor, acls: true, now_ms };
    for group in Group::ALL {
        match read(cluster, &profile, group, &selection).await {
            Ok((listing, _)) => {
                if listing.filtered {
                    findings.push(unreadable(group.name(), "ACLs hide some objects from the token"));
                }
                let count = plural(listing.objects.values().filter(|o| !is_agent(o)).count(), "object");
                findings.push(Finding::new(Severity::Info, group.name(), format!("{count} checked")));
                findings.extend(objects::check(&listing, &route));
            }
            Err(e) => findings.push(unreadable(group.name(), e)),
        }
    }
    Ok(findings)
}

/// Checks each setting in isolation, as if a configuration file contained nothing else.
fn settings(debug: &Value, machine: &Machine<'_>) -> Vec<Finding> {
    let check = |mut config: Value| {
        (config["data_dir"], config["bind_addr"]) = ("data".into(), "127.0.0.1".into());
        let file = SourceText { name: String::new(), text: config.to_string(), format: Format::Json };
        files(Sources { files: vec![file], ..Sources::default() }, machine)
    };
    let unrelated = check(json!({}));
    let unset = [json!(null), json!(false), json!(0), json!(""), json!([])];
    let mut findings = Vec::new();
    for (pointer, key) in SETTINGS {
        let Some(value) = debug.pointer(pointer).filter(|value| !unset.contains(value)) else { continue };
        let value = match key.ends_with("cipher_suites") {
            true => items(value).iter().filter_map(Value::as_str).collect::<Vec<_>>().join(",").into(),
            false => value.clone(),
        };
        let found = check(key.rsplit('.').fold(value, |inner, name| json!({ name: inner })));
        let found = found.into_iter().filter(|finding| !unrelated.contains(finding));
        findings.extend(found.map(|f| Finding::new(f.severity, format!("agent setting {key}"), f.message)));
    }
    let text = "its API shows only some settings in a form that can be checked; pass each agent's files to check all";
    findings.push(Finding::new(Severity::Info, "agent", text));
    findings
}

fn members(list: &Value) -> Vec<Finding> {
    let release = |member: &Value| text(&member["Tags"], "build").split(':').next().map(str::to_owned);
    let releases: BTreeSet<String> = items(list).iter().filter_map(release).collect();
    let minor = |release: &str| {
        let mut numbers = release.split('.').map(|number| number.parse::<u32>().unwrap_or(0));
        (numbers.next(), numbers.next())
    };
    let count = plural(items(list).len(), "agent");
    let mut findings = vec![Finding::new(Severity::Info, "members", format!("{count} to replace"))];
    for release in releases.iter().filter(|release| minor(release) != minor(API_LEVEL)) {
        let text = format!("some run Consul {release}; Praetor behaves like Consul {API_LEVEL}");
        findings.push(Finding::new(Severity::Warning, "members", text));
    }
    findings
}

fn federation(datacenters: &Value) -> Vec<Finding> {
    let others: Vec<&str> = items(datacenters).iter().skip(1).filter_map(Value::as_str).collect();
    let text =
        format!("Praetor cannot federate with Consul, so {} must move too, or be peered", others.join(", "));
    (!others.is_empty()).then(|| Finding::new(Severity::Warning, "federation", text)).into_iter().collect()
}

fn peerings(list: &Value) -> Vec<Finding> {
    let note = "a snapshot restore keeps it; after `migrate copy` it must be established again";
    items(list)
        .iter()
        .map(|p| Finding::new(Severity::Info, format!("peering {}", text(p, "Name")), note))
        .collect()
}

fn ca(config: &Value, primary: bool) -> Vec<Finding> {
    let settings = config["Config"].as_object().cloned().unwrap_or_default();
    match connect_ca::check_provider(text(config, "Provider"), &settings, primary) {
        Ok(warnings) => {
            warnings.iter().map(|warning| Finding::new(Severity::Warning, "mesh CA", warning)).collect()
        }
        Err(e) => vec![Finding::new(Severity::Error, "mesh CA", e)],
    }
}
