//! Registers the configured services and checks in an empty registry, to find the definitions that are rejected.

use crate::convert;
use checks::{FileDefinitions, LoadError, ScriptPermission};
use config::{RuntimeConfig, origin::located, startup::Problem};
use types::{
    Str,
    definition::{CheckDefinition, ServiceDefinition},
};

/// What a valid definition may need from outside the files.
#[derive(Clone, Copy, PartialEq)]
enum Need {
    Scripts,
    SidecarPort,
    Service,
}

const REMEDIES: [(Need, &str); 3] = [
    (Need::Scripts, "the flag -enable-local-script-checks or -enable-script-checks"),
    (Need::SidecarPort, "more sidecar ports from -hcl or another file"),
    (Need::Service, "that service registered through the API beforehand, or defined in another file"),
];

/// Registers the definitions as if every need other than `tested` were met.
fn register(config: &RuntimeConfig, tested: Option<Need>) -> Result<(), LoadError> {
    let mut local = convert::local(config, &config.node.id, None);
    let mut checks = config.checks.clone();
    if tested != Some(Need::Scripts) {
        local.scripts = ScriptPermission::All;
    }
    if tested != Some(Need::SidecarPort) {
        local.sidecar_ports = Some(*checks::SIDECAR_PORTS_DEFAULT.start()..=u16::MAX);
    }
    if tested != Some(Need::Service) {
        for check in &mut checks {
            check.service_id = Str::default();
        }
    }
    FileDefinitions { services: config.services.clone(), checks, ..FileDefinitions::default() }
        .validate(&local)
}

/// Returns the first invalid definition, or else the first definition with each unmet need.
pub(super) fn problems(config: &RuntimeConfig) -> Vec<Problem> {
    if let Err(e) = register(config, None) {
        return vec![Problem::certain(explain(config, &e))];
    }
    let unmet =
        |(need, remedy)| Some(Problem::unless(remedy, explain(config, &register(config, Some(need)).err()?)));
    REMEDIES.into_iter().filter_map(unmet).collect()
}

/// Adds the file and line of the definition that caused `error`, if a definition caused it.
pub(crate) fn explain(config: &RuntimeConfig, error: &LoadError) -> String {
    let Some(index) = error.position else { return error.to_string() };
    let block = config.written.blocks("services").chain(config.written.blocks("checks")).nth(index);
    let check = index.checked_sub(config.services.len()).and_then(|index| config.checks.get(index));
    let hint = os_service_hint(config.services.get(index), check)
        .or_else(|| service_hint(config, &check?.service_id))
        .unwrap_or_default();
    located(format!("{error}{hint}"), block.and_then(|block| block.start()))
}

/// Explains why an `os_service` check was rejected. The original error uses Consul's text, which gives no reason.
fn os_service_hint(service: Option<&ServiceDefinition>, check: Option<&CheckDefinition>) -> Option<String> {
    let of_sidecar = service.iter().flat_map(|service| &service.sidecar).flat_map(|sidecar| &sidecar.checks);
    service
        .iter()
        .flat_map(|service| &service.checks)
        .chain(of_sidecar)
        .chain(check)
        .find(|check| !check.os_service.is_empty())?;
    Some(format!("; {}", platform::Feature::OsServiceChecks.require().err()?))
}

/// Suggests a correction for a check's unknown `service_id`.
fn service_hint(config: &RuntimeConfig, written: &str) -> Option<String> {
    let ids =
        || config.services.iter().map(|s| if s.id.is_empty() { s.name.as_str() } else { s.id.as_str() });
    if written.is_empty() || ids().any(|id| id == written) {
        return None;
    }
    let by_name = config.services.iter().find(|s| s.name == written).map(|s| s.id.as_str());
    let id = by_name.or_else(|| config::text::nearest(written, ids()))?;
    Some(format!("; did you mean the ID {id}?"))
}
