//! Registers the configured services and checks in an empty registry, to find the definition that is rejected.

use crate::{convert, error::StartError};
use checks::FileDefinitions;
use config::{RuntimeConfig, origin::located};
use local::LocalError;
use types::definition::{CheckDefinition, ServiceDefinition};

/// Registers the first `count` service and check definitions of the configuration, counting services first.
fn register(config: &RuntimeConfig, count: usize) -> Result<(), LocalError> {
    let services: Vec<_> = config.services.iter().take(count).cloned().collect();
    let checks = config.checks.iter().take(count - services.len()).cloned().collect();
    let files = FileDefinitions { services, checks, ..FileDefinitions::default() };
    files.validate(&convert::local(config, &config.node.id, None))
}

pub(super) fn check(config: &RuntimeConfig) -> Result<(), StartError> {
    register(config, usize::MAX).map_err(|e| StartError::Setting(explain(config, &e)))
}

/// Adds the file and line of the definition that caused `error`, if a definition caused it.
pub(crate) fn explain(config: &RuntimeConfig, error: &LocalError) -> String {
    // Find the failing definition's position by binary search, because the error has only its name, which may not be unique.
    let counts: Vec<_> = (1..=config.services.len() + config.checks.len()).collect();
    let index = counts.partition_point(|count| register(config, *count).as_ref() != Err(error));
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
