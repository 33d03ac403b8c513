//! Parses the `connect-service-upstreams` annotation.

use crate::annotations::{Annotations, Invalid};
use std::{collections::BTreeSet, net::IpAddr};

/// The annotation's key.
pub const ANNOTATION: &str = "connect-service-upstreams";

/// One explicit upstream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Upstream {
    /// The upstream as written in the annotation, up to the first colon. Environment variable names derive from it.
    pub written: String,
    /// The name of the service or prepared query.
    pub name: String,
    /// Whether the upstream is a prepared query.
    pub prepared_query: bool,
    /// The namespace. `None` means the pod's namespace.
    pub namespace: Option<String>,
    /// The partition. `None` means the pod's partition.
    pub partition: Option<String>,
    /// The peer that exports the service.
    pub peer: Option<String>,
    /// The datacenter. `None` means the local datacenter.
    pub datacenter: Option<String>,
    /// The port of the local listener.
    pub port: u16,
    /// The address of the local listener. `None` means `127.0.0.1`.
    pub bind_address: Option<IpAddr>,
    /// The mesh gateway mode: `none`, `local` or `remote`.
    pub mesh_gateway_mode: Option<String>,
    /// The named port of the service. `None` means the default port.
    pub destination_port: Option<String>,
}

/// The upstreams of a pod. `named_port` looks up a container port by name.
///
/// # Errors
/// An item is malformed, or two items use the same listener. The message quotes the item.
pub fn parse(
    annotations: Annotations<'_>,
    named_port: impl Fn(&str) -> Option<u16>,
) -> Result<Vec<Upstream>, Invalid> {
    let mut listeners = BTreeSet::new();
    let checked = |item: String| {
        let upstream = parse_item(&item, &named_port).and_then(|upstream| {
            if listeners.insert((upstream.bind_address, upstream.port)) {
                Ok(upstream)
            } else {
                Err(format!("another upstream already uses port {}", upstream.port))
            }
        });
        upstream.map_err(|reason| Invalid::new(ANNOTATION, format_args!("{item:?}: {reason}")))
    };
    annotations.list(ANNOTATION).into_iter().map(checked).collect()
}

fn parse_item(item: &str, named_port: impl Fn(&str) -> Option<u16>) -> Result<Upstream, String> {
    let (target, options) = match item.split_once('?') {
        Some((target, options)) => (target.trim_end_matches(':'), options),
        None => item
            .splitn(3, ':')
            .nth(2)
            .filter(|last| last.contains('='))
            .map_or((item, ""), |options| (&item[..item.len() - options.len() - 1], options)),
    };
    let parts: Vec<&str> = target.split(':').map(str::trim).collect();
    let (mut upstream, port) = match parts[..] {
        ["prepared_query", name, port] if !name.is_empty() => {
            (Upstream { name: name.to_owned(), prepared_query: true, ..Upstream::default() }, port)
        }
        [name, port] => (destination(name)?, port),
        [name, port, datacenter] if !datacenter.is_empty() => {
            let upstream = destination(name)?;
            if upstream.datacenter.is_some() || upstream.peer.is_some() {
                return Err("the name already selects a datacenter or peer".to_owned());
            }
            (Upstream { datacenter: Some(datacenter.to_owned()), ..upstream }, port)
        }
        _ => return Err("expected SERVICE:PORT or SERVICE:PORT:DATACENTER".to_owned()),
    };
    upstream.written = parts[0].to_owned();
    upstream.port =
        port.parse().ok().or_else(|| named_port(port)).filter(|port| *port != 0).ok_or_else(|| {
            format!("{port:?} is neither a port from 1 to 65535 nor the name of a container port")
        })?;
    for option in options.split('&').filter(|option| !option.is_empty()) {
        match option.split_once('=') {
            Some(("local_bind_address", ip)) => {
                upstream.bind_address = Some(ip.parse().map_err(|e| format!("local_bind_address: {e}"))?);
            }
            Some(("mesh_gateway_mode", mode @ ("none" | "local" | "remote"))) => {
                upstream.mesh_gateway_mode = Some(mode.to_owned());
            }
            Some(("destination_port", name)) => {
                if name.is_empty() || !name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b)) {
                    return Err("destination_port: use letters, digits, '-' and '_'".to_owned());
                }
                if upstream.prepared_query || upstream.peer.is_some() {
                    return Err("destination_port cannot be used with a peer or a prepared query".to_owned());
                }
                upstream.destination_port = Some(name.to_owned());
            }
            _ => {
                return Err(format!(
                    "unsupported option {option:?}; use destination_port=NAME, local_bind_address=IP or mesh_gateway_mode=none|local|remote"
                ));
            }
        }
    }
    Ok(upstream)
}

/// Reads `name[.namespace[.partition]]` or the labelled form `name.svc[.VALUE.ns|ap|peer|dc]...`.
fn destination(text: &str) -> Result<Upstream, String> {
    let parts: Vec<&str> = text.split('.').collect();
    if parts.iter().any(|part| part.is_empty() || part.contains(char::is_whitespace)) {
        return Err("a part of the name is empty or contains whitespace".to_owned());
    }
    let mut upstream = Upstream { name: parts[0].to_owned(), ..Upstream::default() };
    if parts.get(1) != Some(&"svc") {
        if parts.len() > 3 {
            return Err("expected SERVICE, SERVICE.NAMESPACE or SERVICE.NAMESPACE.PARTITION".to_owned());
        }
        upstream.namespace = parts.get(1).map(|part| (*part).to_owned());
        upstream.partition = parts.get(2).map(|part| (*part).to_owned());
        return Ok(upstream);
    }
    for pair in parts[2..].chunks(2) {
        let located =
            upstream.partition.is_some() || upstream.peer.is_some() || upstream.datacenter.is_some();
        let field = match pair {
            [_, "ns"] if !located && upstream.namespace.is_none() => &mut upstream.namespace,
            [_, "ap"] if !located => &mut upstream.partition,
            [_, "peer"] if !located => &mut upstream.peer,
            [_, "dc"] if !located => &mut upstream.datacenter,
            _ => {
                return Err("expected SERVICE.svc, then NAME.ns, then one of NAME.ap, NAME.peer and NAME.dc"
                    .to_owned());
            }
        };
        *field = Some(pair[0].to_owned());
    }
    Ok(upstream)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Vec<Upstream>, Invalid> {
        let map = [(crate::annotations::key(ANNOTATION), text.to_owned())].into();
        parse(Annotations(Some(&map)), |name| (name == "web").then_some(8080))
    }

    #[test]
    fn every_form_is_read() {
        for (item, expected) in [
            ("api:1234", "api - - - - 1234"),
            ("api:web:dc2", "api - - - dc2 8080"),
            ("api.team:1", "api team - - - 1"),
            ("api.team.part:1:dc2", "api team part - dc2 1"),
            ("api.svc:1", "api - - - - 1"),
            ("api.svc.svc.ns.part.ap:1", "api svc part - - 1"),
            ("api.svc.p1.peer:1", "api - - p1 - 1"),
            ("api.svc.team.ns.dc2.dc:1", "api team - - dc2 1"),
            ("prepared_query:near:1", "near - - - - 1"),
        ] {
            let u = read(item).unwrap().remove(0);
            let scope =
                [&u.namespace, &u.partition, &u.peer, &u.datacenter].map(|s| s.as_deref().unwrap_or("-"));
            assert_eq!(format!("{} {} {}", u.name, scope.join(" "), u.port), expected, "{item}");
            assert_eq!(u.prepared_query, item.starts_with("prepared_query"));
        }
    }

    #[test]
    fn options_follow_a_question_mark_or_stand_alone() {
        let all = read("a:1:dc2?mesh_gateway_mode=local,\r\n b:2:local_bind_address=::1").unwrap();
        assert_eq!(
            (all[0].datacenter.as_deref(), all[0].mesh_gateway_mode.as_deref()),
            (Some("dc2"), Some("local"))
        );
        assert_eq!(all[1].bind_address, "::1".parse().ok());
    }

    #[test]
    fn a_bad_item_is_named() {
        for item in [
            "api",
            "api:",
            "api:0",
            "api:99999",
            ":1",
            "a..b:1",
            "a.b.c.d:1",
            "a.svc.x:1",
            "a.svc.p.peer:1:dc2",
            "a:1?x=y",
            "a:1?destination_port=",
            "a.svc.p.peer:1?destination_port=grpc",
            "b:7",
        ] {
            let error = read(&format!("ok:7, {item}")).unwrap_err().to_string();
            assert!(error.starts_with(&format!("consul.hashicorp.com/{ANNOTATION}: {item:?}: ")), "{error}");
        }
    }
}
