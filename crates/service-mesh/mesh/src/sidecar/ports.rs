//! Maps inbound connections for named ports, and those redirected by a transparent proxy, to application ports.

use super::named_ports::server_name;
use service_config::View;
use std::collections::{BTreeMap, BTreeSet};
use types::record::ServiceProxy;

/// How the sidecar authenticates and authorizes inbound connections redirected from an application port.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Admission {
    MutualTls,
    /// Plaintext connections are accepted if intentions allow them.
    Plaintext,
    /// Plaintext connections are accepted without checking intentions.
    Open,
}

#[derive(Default, PartialEq, Eq, Debug)]
pub(super) struct Ports {
    /// The application's default port; `None` if it listens on a Unix socket.
    pub(super) default: Option<u16>,
    /// The TLS server names that select each named port.
    pub(super) named: BTreeMap<u16, Vec<String>>,
    /// The SNI pattern that matches every named port; `None` if the sidecar has no named ports.
    pub(super) any_name: Option<String>,
    /// How redirected connections are admitted, by original destination port.
    pub(super) redirected: BTreeMap<u16, Admission>,
    /// Settings that have no effect, and why.
    pub(super) problems: Vec<String>,
}

/// Inputs for the port mapping, besides the registration and the service's entries.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) server_name: &'a str,
    /// The port of the public listener.
    pub(super) listener: i64,
    /// Whether the `mesh` config entry sets `AllowEnablingPermissiveMutualTLS`.
    pub(super) allows_plaintext: bool,
    /// Whether the public listener supports per-port settings. False for a custom listener, and for the TCP-only built-in proxy of earlier
    /// releases.
    pub(super) is_generated: bool,
}

impl Ports {
    pub(super) fn plan(proxy: &ServiceProxy, own: &View<'_>, context: Context<'_>) -> Self {
        let number = |port: i64| u16::try_from(port).ok().filter(|port| *port > 0);
        let default = number(proxy.local_service_port);
        let mut out = Self { default, ..Self::default() };
        let local = &proxy.local_ports;
        out.any_name = server_name("*", context.server_name).filter(|_| !local.is_empty());
        for port in local.iter().filter(|_| context.is_generated) {
            if let (Some(number), Some(name)) =
                (number(port.port), server_name(&port.name, context.server_name))
                && port.name != "*"
            {
                out.named.entry(number).or_default().push(name);
            }
        }
        let service = &proxy.destination_service_name;
        let listed = own.defaults(service).into_iter().flat_map(|defaults| &defaults.ports);
        let listed: BTreeSet<u16> = listed.filter_map(|settings| number(settings.port.into())).collect();
        if !context.is_generated && (local.len() > 1 || !listed.is_empty()) {
            out.problems.push(
                "only the default port is served: the others need Envoy, without a custom listener".into(),
            );
        }
        if !context.is_generated {
            return out;
        }
        let plaintext =
            if context.allows_plaintext { own.plaintext_ports(service, default) } else { BTreeMap::new() };
        if proxy.mode != "transparent" {
            if plaintext.keys().any(|port| listed.contains(port)) {
                out.problems.push("permissive Ports need a transparent proxy".into());
            }
            return out;
        }
        // Accept mutual TLS on the application's other ports too,
        // because a caller that dials an instance directly keeps the original destination port.
        let secured = listed.iter().chain(out.named.keys()).filter(|port| Some(**port) != default);
        out.redirected.extend(secured.map(|port| (*port, Admission::MutualTls)));
        let admission = |guarded| if guarded { Admission::Plaintext } else { Admission::Open };
        out.redirected.extend(plaintext.into_iter().map(|(port, guarded)| (port, admission(guarded))));
        // Ignore settings for the public listener's own port, because a filter chain for that port would capture all mesh connections.
        if let Some(port) = number(context.listener)
            && out.redirected.remove(&port).is_some()
        {
            out.problems
                .push(format!("the port {port} is the public listener's, so its settings are ignored"));
        }
        out
    }

    /// The ports that accept connections without TLS.
    pub(super) fn plaintext(&self) -> impl Iterator<Item = u16> {
        self.redirected.iter().filter(|(_, how)| **how != Admission::MutualTls).map(|(port, _)| *port)
    }
}

#[cfg(test)]
mod tests {
    use super::{Admission::*, *};
    use serde_json::{Value as Json, json};
    use std::sync::Arc;
    use types::{Tenancy, service_ports::ServicePort};

    const CONTEXT: Context<'_> =
        Context { server_name: "Web.x", listener: 21000, allows_plaintext: true, is_generated: true };

    fn plan(mut defaults: Json, mode: &str, context: Context<'_>) -> Ports {
        (defaults["Kind"], defaults["Name"]) = ("service-defaults".into(), "web".into());
        let entries = vec![Arc::new(entries::read(&defaults).unwrap())];
        let mut proxy =
            ServiceProxy { destination_service_name: "web".into(), mode: mode.into(), ..Default::default() };
        let ports = [("http", 80), ("Admin", 90), ("*", 91)];
        let ports = ports.map(|(name, port)| ServicePort { name: name.into(), port, default: port == 80 });
        proxy.set_local_ports(&ports).unwrap();
        Ports::plan(&proxy, &View::new(&entries, &Tenancy::default()), context)
    }

    #[test]
    fn plaintext_reaches_only_the_default_port_and_listed_ones() {
        let strict = json!({ "Port": 80, "MutualTLSMode": "strict" });
        for (defaults, expected) in [
            (json!({}), vec![(90, MutualTls)]),
            (json!({ "MutualTLSMode": "permissive" }), vec![(80, Open), (90, MutualTls)]),
            (
                json!({ "MutualTLSMode": "permissive", "PlaintextIntentions": true }),
                vec![(80, Plaintext), (90, MutualTls)],
            ),
            (
                json!({ "MutualTLSMode": "permissive", "Ports": [strict, { "Port": 90 }] }),
                vec![(90, Plaintext)],
            ),
            (
                json!({ "Ports": [{ "Port": 7 }, { "Port": 80, "MutualTLSMode": "permissive" }] }),
                vec![(7, MutualTls), (80, Plaintext), (90, MutualTls)],
            ),
        ] {
            let ports = plan(defaults.clone(), "transparent", CONTEXT);
            assert_eq!(ports.redirected, expected.into_iter().collect(), "{defaults}");
            assert_eq!(ports.named[&90], ["admin._port.web.x"]);
            let forbidden = plan(defaults, "transparent", Context { allows_plaintext: false, ..CONTEXT });
            assert_eq!(forbidden.plaintext().count(), 0);
        }
    }

    #[test]
    fn settings_that_cannot_act_are_reported() {
        let permissive = json!({ "Ports": [{ "Port": 21000, "MutualTLSMode": "permissive" }] });
        for (mode, is_generated, problem) in [
            ("transparent", true, "is the public listener's"),
            ("direct", true, "need a transparent proxy"),
            ("transparent", false, "only the default port"),
        ] {
            let ports = plan(permissive.clone(), mode, Context { is_generated, ..CONTEXT });
            assert!(ports.problems.concat().contains(problem) && ports.plaintext().count() == 0, "{ports:?}");
            assert_eq!(ports.any_name.as_deref(), Some("*._port.web.x"));
        }
    }
}
