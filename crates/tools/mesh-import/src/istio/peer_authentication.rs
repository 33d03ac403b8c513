//! Converts PeerAuthentication, which decides where plaintext callers are accepted.

use super::{
    Converter, SECURITY,
    scope::{Scoped, Target},
    superseded,
};
use crate::{
    budget::ITEM_BYTES,
    names::Name,
    object::{Field, Object},
};
use std::collections::{BTreeMap, BTreeSet};
use types::{Str, entry::PortSettings};

#[derive(Clone)]
struct Policy<'a> {
    object: &'a Object,
    /// Whether the policy admits plaintext. `None` if it inherits its mode.
    permissive: Option<bool>,
    ports: BTreeMap<u32, bool>,
}

/// Whether a PeerAuthentication mTLS mode admits plaintext; `None` if the mode is inherited.
fn is_permissive(mtls: &Field<'_>) -> Option<bool> {
    match mtls.get("mode").word(&["UNSET", "STRICT", "PERMISSIVE", "DISABLE"]) {
        _ if !mtls.is_converted() => Some(false),
        None | Some("UNSET") => None,
        Some(mode) => Some(mode != "STRICT"),
    }
}

fn mode(permissive: bool) -> Str {
    Str::new_static(if permissive { "permissive" } else { "strict" })
}

impl<'a> Converter<'_, 'a> {
    /// Converts the PeerAuthentications, and returns the services that accept plaintext. `guarded` means that an extension or a JWT
    /// requirement restricts access somewhere in the mesh.
    pub(super) fn peer_authentications(&mut self, guarded: bool) -> BTreeSet<Name> {
        let mut policies = Scoped::<Policy<'a>>::new();
        for object in self.by_age(SECURITY, "PeerAuthentication") {
            let (spec, mut scope) = (object.spec(), self.policy_scope(object));
            let mut policy =
                Policy { object, permissive: is_permissive(&spec.get("mtls")), ports: BTreeMap::new() };
            for (port, field) in spec.get("portLevelMtls").members() {
                match port.parse() {
                    _ if !spec.get("selector").exists() => field.ignored("it needs a selector"),
                    Ok(port @ 1..=65535) => {
                        policy.ports.extend(is_permissive(&field).map(|mode| (port, mode)));
                    }
                    _ => field.lost("expected a port number"),
                }
            }
            let restricts =
                policy.permissive == Some(false) || policy.ports.values().any(|permissive| !permissive);
            if restricts && spec.get("selector").exists() {
                let further = self.further_services(&spec.get("selector"), "matchLabels", &scope);
                policies.insert(further, &Policy { object, permissive: Some(false), ports: BTreeMap::new() });
            }
            if !spec.is_converted() || scope.iter().any(|(_, whole)| !whole) {
                spec.differs("it may not apply to all pods of a service, so it admits no plaintext");
                policy.permissive = restricts.then_some(false);
                policy.ports.clear();
                scope.iter_mut().for_each(|(_, whole)| *whole = false);
            }
            scope.retain(|(target, _)| {
                object.work(policies.at(target).len(), 1)
                    && object.reserve(policy.ports.len(), 2 * ITEM_BYTES)
            });
            scope.retain(|(target, whole)| {
                let winner = policies.at(target).iter().find(|(_, other)| *other && *whole);
                winner.inspect(|(winner, _)| superseded(&spec, winner.object)).is_none()
            });
            policies.insert(scope, &policy);
        }
        let covered = self.covered(&policies);
        let plaintext = covered.into_iter().filter(|service| self.write_modes(service, &policies)).collect();
        // Use mesh-wide permissive mode only if no policy restricts access. In `proxy-defaults`, that mode lets plaintext callers bypass
        // intentions.
        let all = || policies.iter().flat_map(|(_, policies)| policies).map(|(policy, _)| policy);
        let is_open = !guarded
            && self.cx.objects(SECURITY, "AuthorizationPolicy").is_empty()
            && all().all(|policy| policy.permissive != Some(false));
        for (target, own) in policies.iter() {
            for (policy, _) in own.iter().filter(|(policy, _)| policy.permissive == Some(true)) {
                let field = policy.object.spec().get("mtls");
                match target {
                    Target::Mesh if is_open => {
                        self.cx.entries.mesh(policy.object).allow_enabling_permissive_mutual_tls = true;
                        self.cx.entries.proxy_defaults(policy.object).mutual_tls_mode = mode(true);
                        field.differs("intentions do not apply to the plaintext callers of a Service that is not in the input");
                    }
                    Target::Namespace(namespace) if self.services_in(namespace).is_empty() => {
                        field.lost("the mode is set per service; add the namespace's Services to the input");
                    }
                    Target::Mesh | Target::Namespace(_) => {
                        field.todo("a Service that is not in the input stays strict");
                    }
                    Target::Service(_) | Target::Gateway(_) => {}
                }
            }
        }
        plaintext
    }

    /// Writes the mTLS modes of a service. Returns whether it admits plaintext on any port.
    fn write_modes(&mut self, service: &Name, policies: &Scoped<Policy<'a>>) -> bool {
        let mut applying: Vec<_> = policies.of_service(service).collect();
        // If a policy requires mTLS on only some of the service's pods, fail closed by applying that policy to the whole service.
        let is_restricted = applying.iter().any(|(policy, whole)| !whole && policy.permissive == Some(false));
        applying.retain(|(_, whole)| *whole != is_restricted);
        let Some((first, _)) = applying.first() else { return false };
        let mut permissive = applying.iter().find_map(|(policy, _)| policy.permissive) == Some(true);
        let mut ports = first.ports.clone();
        let known = self.cx.cluster.services.get(service).into_iter().flat_map(|known| &known.ports);
        match &known.map(|port| port.target).collect::<Vec<_>>()[..] {
            [Some(only)] => permissive = ports.remove(only).unwrap_or(permissive),
            // Mark each port as permissive explicitly, because a service-level permissive mode covers only the default port.
            several if permissive => {
                several.iter().flatten().for_each(|port| _ = ports.entry(*port).or_insert(true));
            }
            _ => {}
        }
        let admits = permissive || ports.values().any(|permissive| *permissive);
        self.declare_protocol(service, first.object);
        // Write `strict` explicitly, so that it overrides the result of an earlier import.
        let defaults = self.cx.entries.defaults(service, first.object);
        (defaults.mutual_tls_mode, defaults.plaintext_intentions) = (mode(permissive), permissive);
        defaults.ports = ports
            .into_iter()
            .map(|(port, open)| PortSettings { port, mutual_tls_mode: mode(open), ..Default::default() })
            .collect();
        if admits {
            self.cx.entries.mesh(first.object).allow_enabling_permissive_mutual_tls = true;
        }
        admits
    }
}
