//! `expose.checks`: the proxy opens a port per check, so that this agent can probe an application that only the proxy can reach.

use crate::{Change, Key, ProbeKind, Registry, registry::Sync};
use std::{collections::BTreeMap, sync::Arc};
use types::{
    Str,
    definition::CheckDefinition,
    record::{ExposePath, NodeService, ServiceKind},
};

const LOOPBACK: &str = "127.0.0.1";
const GRPC_HEALTH: &str = "/grpc.health.v1.Health/Check";

/// The proxies that expose checks, and the ports in use.
#[derive(Clone, Default, Debug)]
pub(crate) struct Exposure {
    /// Proxies by destination service.
    proxies: BTreeMap<Key, Key>,
    ports: BTreeMap<i64, Key>,
}

/// A check's target port and path, and the protocol of the proxy's listener.
struct Target<'a> {
    port: i64,
    path: &'a str,
    protocol: &'static str,
}

/// Returns a check's target if a proxy can expose it. TLS checks connect to the application directly.
fn target(check: &CheckDefinition) -> Option<Target<'_>> {
    let port = |authority: &str, default: i64| match authority.rsplit_once(':') {
        Some((_, port)) if !port.ends_with(']') => port.parse().ok(),
        _ => Some(default),
    };
    match ProbeKind::of(check)? {
        ProbeKind::Http => {
            let rest = check.http.get(..7).filter(|scheme| scheme.eq_ignore_ascii_case("http://"))?;
            let rest = &check.http[rest.len()..];
            let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
            let path = rest[end..].split(['?', '#']).next().filter(|path| !path.is_empty()).unwrap_or("/");
            Some(Target { port: port(&rest[..end], 80)?, path, protocol: "http" })
        }
        ProbeKind::Grpc if !check.grpc_use_tls => {
            let authority = check.grpc.split('/').next().unwrap_or_default();
            Some(Target { port: port(authority, 0)?, path: GRPC_HEALTH, protocol: "http2" })
        }
        _ => None,
    }
}

/// The service whose checks this proxy exposes.
fn exposes(row: &NodeService) -> Option<Key> {
    let proxy = row.proxy.as_deref().filter(|_| row.kind == ServiceKind::ConnectProxy)?;
    let wanted = proxy.expose.checks && !proxy.destination_service_id.is_empty();
    wanted.then(|| Key::new(&row.tenancy, &proxy.destination_service_id))
}

impl Registry {
    /// The paths that a service's proxy exposes for its checks.
    pub fn exposed(&self, service: &Key) -> Vec<ExposePath> {
        if !self.exposure.proxies.contains_key(service) {
            return Vec::new();
        }
        let of_check = |key: &Key| {
            let entry = self.checks.get(key).filter(|c| c.row.exposed_port > 0)?;
            let target = target(entry.definition.as_deref()?)?;
            Some(ExposePath {
                listener_port: entry.row.exposed_port,
                path: Str::new(target.path),
                local_path_port: target.port,
                protocol: Str::new_static(target.protocol),
                parsed_from_check: true,
                ..Default::default()
            })
        };
        self.checks_of(service).iter().filter_map(of_check).collect()
    }

    /// The definition to probe, redirected through the proxy if the check is exposed.
    pub fn probed(&self, key: &Key) -> Option<Arc<CheckDefinition>> {
        let entry = self.checks.get(key)?;
        let definition = entry.definition.clone()?;
        let port = entry.row.exposed_port;
        if port <= 0 {
            return Some(definition);
        }
        let service = Key::new(&key.tenancy, &entry.row.service_id);
        let proxy = self.exposure.proxies.get(&service).and_then(|proxy| self.services.get(proxy));
        let address = proxy.map(|p| p.row.address.as_str()).filter(|a| !a.is_empty()).unwrap_or(LOOPBACK);
        let host_port =
            if address.contains(':') { format!("[{address}]:{port}") } else { format!("{address}:{port}") };
        let mut out = CheckDefinition::clone(&definition);
        if !out.http.is_empty() {
            let rest = &definition.http["http://".len()..];
            let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
            out.http = Str::from(format!("http://{host_port}{}", &rest[end..]));
        }
        if !out.grpc.is_empty() {
            let service = definition.grpc.find('/').map_or("", |at| &definition.grpc[at..]);
            out.grpc = Str::from(format!("{host_port}{service}"));
        }
        Some(Arc::new(out))
    }

    /// Updates check exposure after a service was replaced or removed.
    pub(crate) fn note_proxy(
        &mut self,
        key: &Key,
        before: Option<&NodeService>,
        now: Option<&NodeService>,
        change: &mut Change,
    ) {
        let address = |row: Option<&NodeService>| row.map(|row| row.address.clone());
        let moved = address(before) != address(now);
        let (before, after) = (before.and_then(exposes), now.and_then(exposes));
        if before == after {
            // If the proxy's address changed, point its exposed checks at the new address.
            for check in after.filter(|_| moved).iter().flat_map(|service| self.checks_of(service)) {
                if self.checks[&check].row.exposed_port > 0 && !change.restart.contains(&check) {
                    change.restart.push(check);
                }
            }
        } else {
            if let Some(service) = before.filter(|s| self.exposure.proxies.get(s) == Some(key)) {
                self.exposure.proxies.remove(&service);
                self.expose_checks(&service, change);
            }
            if let Some(service) = after {
                self.exposure.proxies.insert(service.clone(), key.clone());
                self.expose_checks(&service, change);
            }
        }
    }

    /// Assigns or releases the exposed port of each of a service's checks.
    pub(crate) fn expose_checks(&mut self, service: &Key, change: &mut Change) {
        let exposed = self.exposure.proxies.contains_key(service);
        for key in self.checks_of(service) {
            let version = self.next_version();
            let range = self.settings.expose_ports.clone();
            let Some(entry) = self.checks.get_mut(&key) else { continue };
            let wanted = exposed && entry.definition.as_deref().and_then(target).is_some();
            let has = entry.row.exposed_port;
            if wanted == (has > 0) {
                continue;
            }
            let mut free = range.into_iter().flatten().map(i64::from);
            let port = match wanted {
                true => free.find(|port| !self.exposure.ports.contains_key(port)),
                false => Some(0),
            };
            let Some(port) = port else {
                change.without_port.push(key);
                continue;
            };
            self.exposure.ports.remove(&has);
            if port > 0 {
                self.exposure.ports.insert(port, key.clone());
            }
            Arc::make_mut(&mut entry.row).exposed_port = port;
            entry.sync = Sync { in_sync: false, version };
            self.index.pending_checks.insert(key.clone());
            self.revision += 1;
            if !change.restart.contains(&key) {
                change.restart.push(key);
            }
        }
    }

    /// Exposes a service's checks through its sidecar proxy, if the proxy sets `expose.checks`.
    pub(crate) fn note_checks(&mut self, service: &Key, change: &mut Change) {
        if self.exposure.proxies.contains_key(service) {
            self.expose_checks(service, change);
        }
    }

    pub(crate) fn free_port(&mut self, port: i64) {
        self.exposure.ports.remove(&port);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{key, put, registry, service};
    use types::{
        definition::ServiceDefinition,
        record::{ExposeConfig, ServiceProxy},
    };

    fn with_checks() -> ServiceDefinition {
        let mut web = service("web", "web");
        web.port = 80;
        let interval = std::time::Duration::from_secs(10);
        let http = |url: &str| CheckDefinition { http: url.into(), interval, ..CheckDefinition::default() };
        let grpc = CheckDefinition { grpc: "127.0.0.1:90/db".into(), interval, ..CheckDefinition::default() };
        web.checks = vec![http("HTTP://localhost:80/health?deep"), grpc, http("https://localhost/x")];
        web
    }
    fn sidecar(checks: bool) -> ServiceDefinition {
        let mut d = service("web-proxy", "web-proxy");
        (d.kind, d.port) = ("connect-proxy".into(), 21000);
        let expose = ExposeConfig { checks, paths: Vec::new(), ..Default::default() };
        let to = "web".into();
        d.proxy = Some(Box::new(ServiceProxy {
            destination_service_id: "web".into(),
            destination_service_name: to,
            expose,
            ..Default::default()
        }));
        d
    }

    #[test]
    fn checks_go_through_a_proxy_as_long_as_it_lets_them() {
        let probed =
            |r: &Registry, id: &str| r.probed(&key(id)).map(|c| format!("{}{}", c.http, c.grpc)).unwrap();
        for proxy_first in [false, true] {
            let mut r = registry();
            if proxy_first {
                put(&mut r, &sidecar(true));
                put(&mut r, &with_checks());
            } else {
                put(&mut r, &with_checks());
                let change = put(&mut r, &sidecar(true));
                assert!(
                    change.restart.contains(&key("service:web:1"))
                        && !change.restart.contains(&key("service:web:3"))
                );
            }
            assert_eq!(probed(&r, "service:web:1"), "http://127.0.0.1:21500/health?deep");
            assert_eq!(probed(&r, "service:web:2"), "127.0.0.1:21501/db");
            assert_eq!(probed(&r, "service:web:3"), "https://localhost/x");
            let paths = r.exposed(&key("web"));
            let actual: Vec<_> = paths
                .iter()
                .map(|p| (p.listener_port, p.path.as_str(), p.local_path_port, p.protocol.as_str()))
                .collect();
            assert_eq!(actual, [(21500, "/health", 80, "http"), (21501, GRPC_HEALTH, 90, "http2")]);

            // Repeating the registration is a no-op. Turning `expose.checks` off reverts the checks and frees their ports.
            assert!(put(&mut r, &with_checks()).restart.is_empty());
            put(&mut r, &sidecar(false));
            assert_eq!(
                (probed(&r, "service:web:1").as_str(), r.exposed(&key("web")).len()),
                ("HTTP://localhost:80/health?deep", 0)
            );
            put(&mut r, &sidecar(true));
            assert_eq!(probed(&r, "service:web:1"), "http://127.0.0.1:21500/health?deep");
            r.deregister_service(&key("web-proxy")).unwrap();
            assert_eq!(probed(&r, "service:web:1"), "HTTP://localhost:80/health?deep");
        }
    }

    #[test]
    fn checks_follow_a_proxy_that_moves_and_leave_one_that_is_not_theirs() {
        let mut r = registry();
        put(&mut r, &with_checks());
        put(&mut r, &sidecar(true));
        let mut moved = sidecar(true);
        moved.address = "127.0.0.2".into();
        assert!(put(&mut r, &moved).restart.contains(&key("service:web:1")));
        assert_eq!(r.probed(&key("service:web:1")).unwrap().http, "http://127.0.0.2:21500/health?deep");

        put(&mut r, &service("other", "other"));
        let url = "http://localhost:80/";
        let interval = std::time::Duration::from_secs(10);
        let check = |of: &str| CheckDefinition {
            id: "c".into(),
            name: "c".into(),
            service_id: of.into(),
            http: url.into(),
            interval,
            ..CheckDefinition::default()
        };
        for (of, probed) in [("web", "http://127.0.0.2:21502/"), ("other", url)] {
            let change = r.register_check(&check(of), crate::Source::File, &Default::default(), 0).unwrap();
            assert!(change.restart.contains(&key("c")));
            assert_eq!(r.probed(&key("c")).unwrap().http, probed);
        }
    }

    #[test]
    fn checks_without_a_free_port_are_reported() {
        let mut r = registry();
        r.settings.expose_ports = Some(21500..=21500);
        put(&mut r, &with_checks());
        assert_eq!(put(&mut r, &sidecar(true)).without_port, [key("service:web:2")]);
    }
}
