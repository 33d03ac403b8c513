//! Reads the settings of traffic redirection.

use super::{admission::Refusal, reader::Reader, values::Values};
use crate::{
    annotations::{Invalid, PREFIX},
    sidecar::{Redirect, redirect::Exclusions},
};
use std::ops::RangeInclusive;

const ENABLE: &str = "transparent-proxy";
pub(super) const INBOUND_PORTS: &str = "transparent-proxy-exclude-inbound-ports";
pub(super) const OVERWRITE_PROBES: &str = "transparent-proxy-overwrite-probes";

type ListField = fn(&mut Redirect) -> &mut Vec<String>;

const LISTS: [(&str, ListField); 4] = [
    (INBOUND_PORTS, |redirect| &mut redirect.exclude_inbound_ports),
    ("transparent-proxy-exclude-outbound-ports", |redirect| &mut redirect.exclude_outbound_ports),
    ("transparent-proxy-exclude-outbound-cidrs", |redirect| &mut redirect.exclude_outbound_cidrs),
    ("transparent-proxy-exclude-uids", |redirect| &mut redirect.exclude_uids),
];

/// Reads the pod's traffic redirection settings; `None` when redirection is off. The annotations are validated either way.
pub(super) fn read(
    reader: &Reader<'_>,
    values: &Values,
    services: usize,
) -> Result<Option<Redirect>, Refusal> {
    let mut redirect = Redirect::default();
    for (name, field) in LISTS {
        *field(&mut redirect) = reader.annotations.list(name);
        Exclusions::parse(&redirect).map_err(|reason| Invalid::new(name, reason))?;
    }
    let overwrite_probes = reader.annotations.boolean(OVERWRITE_PROBES)?;

    if !reader.inherited(ENABLE)?.unwrap_or(values.transparent_proxy.default_enabled) {
        let condition = "without transparent proxy";
        reader.ignore(&LISTS.map(|(name, _)| name), condition);
        if overwrite_probes == Some(true) {
            reader.ignore(&[OVERWRITE_PROBES], condition);
        }
        return Ok(None);
    }
    // Reject conflicts: silently disabling redirection would expose the application's ports to callers outside the mesh.
    let conflict = |what| Refusal::Spec(format!("{what}; set the annotation {PREFIX}{ENABLE} to \"false\""));
    if reader.spec.host_network == Some(true) {
        return Err(conflict("with hostNetwork, transparent proxy would redirect all traffic of the node"));
    }
    if values.cni.enabled && reader.spec.host_users == Some(false) {
        return Err(conflict("the CNI plugin cannot redirect the traffic of a pod with hostUsers: false"));
    }
    if services > 1 {
        return Err(conflict("a multi-port pod cannot use transparent proxy"));
    }
    Ok(Some(redirect))
}

/// Parses `N`, `N:M` or `N-M`.
pub(super) fn port_range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once([':', '-']).unwrap_or((text, text));
    Some(first.parse().ok()?..=last.parse().ok()?)
}
