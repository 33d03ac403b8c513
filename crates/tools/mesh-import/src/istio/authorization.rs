//! Converts AuthorizationPolicy to intentions.
//!
//! Istio combines all policies of a workload, but among intentions only the most specific source applies. Each source therefore gets the
//! complete list of permissions for its callers.
//!
//! A condition that cannot be evaluated or expressed fails closed: it matches in a DENY rule, and does not match in an ALLOW rule.

mod custom;
mod gateway;
mod identity;
#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod partial_input_tests;
mod permissions;
mod rule;
mod sources;
#[cfg(test)]
mod tests;
mod tokens;

use super::{
    Converter, SECURITY,
    extension::Guard,
    request_authentication::Issuer,
    scope::{Scoped, Target, target_refs},
};
use crate::{
    budget::{Cost, LOOKUP_STEPS},
    names::Name,
    object::Object,
};
use identity::Directory;
use permissions::Destination;
use rule::{Clause, Policy};
use sources::Rules;
use std::collections::BTreeSet;
use types::entry::{EntryBody, EntryKind, IntentionJwt, IntentionJwtProvider, IntentionPermission};

const ROOT_POLICY: &str =
    "it is written for the namespaces in the input; in others, default_intention_policy decides";

/// The policies of a destination, each with whether it selects all of the destination's pods.
type Applying<'p, 'a> = Vec<(&'p Policy<'a>, bool)>;

/// Returns the deny clauses and the allow clauses. The allow clauses are `None` if no ALLOW policy applies.
fn combine<'p, 'a>(
    policies: &[(&'p Policy<'a>, bool)],
) -> (Vec<&'p Clause<'a>>, Option<Vec<&'p Clause<'a>>>) {
    let (mut allows, denies): (Vec<_>, Vec<_>) =
        policies.iter().copied().partition(|(policy, _)| policy.allows);
    for (policy, _) in policies.iter().filter(|(_, all_pods)| !all_pods) {
        policy.object.spec().differs(
            "it may apply to only some pods of a service or gateway, so each gets what is allowed on all of them",
        );
    }
    let restricted = !allows.is_empty();
    // If a waypoint has an ALLOW policy (one with `targetRefs`), ignore the pod-level ALLOW policies. In ambient mode, they cannot admit a
    // request that the waypoint denies.
    let is_attached = |policy: &Policy<'_>| !target_refs(&policy.object.spec()).is_empty();
    if allows.iter().any(|(policy, all_pods)| *all_pods && is_attached(policy)) {
        for (policy, _) in allows.extract_if(.., |(policy, _)| !is_attached(policy)) {
            policy.object.spec().differs("where a policy with targetRefs allows requests, only those count");
        }
    }
    if allows.iter().any(|(_, all_pods)| *all_pods) {
        allows.retain(|(_, all_pods)| *all_pods);
    } else if allows.windows(2).any(|two| two[0].0.selector != two[1].0.selector) {
        allows.clear();
    }
    let clauses =
        |policies: Applying<'p, 'a>| policies.into_iter().flat_map(|(policy, _)| &policy.clauses).collect();
    (clauses(denies), restricted.then(|| clauses(allows)))
}

impl<'a> Converter<'_, 'a> {
    pub(super) fn authorization_policies(
        &mut self,
        guards: Vec<Guard<'a>>,
        plaintext: &BTreeSet<Name>,
        issuers: &Scoped<Issuer<'a>>,
    ) {
        let (mut policies, mut scoped) = (Vec::new(), Scoped::new());
        for object in self.cx.objects(SECURITY, "AuthorizationPolicy") {
            let scope = self.restriction_scope(&object.spec().get("selector"), "matchLabels");
            if let Some(policy) = Policy::read(object, &self.config.trust_domains)
                && !(policy.is_custom && self.convert_custom(&policy, &scope, plaintext))
            {
                scoped.insert(scope, &policies.len());
                policies.push(policy);
            }
        }
        for (object, scope) in guards {
            scoped.insert(scope, &policies.len());
            policies.push(Policy::deny_all(object));
        }
        let directory = self.directory(&policies);
        let applying = |found: Vec<&(usize, bool)>| -> Applying<'_, 'a> {
            found.into_iter().map(|(i, all_pods)| (&policies[*i], *all_pods)).collect()
        };
        // Find the services that need their own `service-intentions` entry. The entry for the destination `*` cannot have `Permissions`, so
        // it suffices only where policies test nothing but the caller's identity.
        let mut services = self.covered(issuers);
        services.extend(self.covered(&scoped).into_iter().filter(|service| {
            plaintext.contains(service)
                || !scoped.at(&Target::Service(service.clone())).is_empty()
                || scoped.of_namespace(&service.namespace).any(|(i, _)| policies[*i].has_conditions)
        }));
        let budget = self.cx.budget;
        let can_continue = || budget.spend(Cost::work(1, LOOKUP_STEPS));
        for service in services.into_iter().take_while(|_| can_continue()) {
            let issuers: Vec<_> = issuers.of_service(&service).map(|(issuer, _)| issuer).collect();
            let policies = applying(scoped.of_service(&service).collect());
            self.write_service(&service, &policies, issuers, plaintext.contains(&service), &directory);
        }
        for namespace in self.namespaces().into_iter().take_while(|_| can_continue()) {
            let policies = applying(scoped.of_namespace(&namespace).collect());
            let name = Name::new(&namespace, "*");
            self.write_intentions(&Destination::any(&name), &policies, &directory);
        }
        for (i, _) in scoped.at(&Target::Mesh) {
            policies[*i].object.spec().differs(ROOT_POLICY);
        }
        for (_, own) in
            issuers.iter().filter(|(target, _)| matches!(target, Target::Mesh | Target::Namespace(_)))
        {
            own.iter()
                .for_each(|(issuer, _)| issuer.field.todo("it applies only to the Services in the input"));
        }
        for index in (0..self.gateways.len()).take_while(|_| can_continue()) {
            let issuers: Vec<_> = issuers.of_gateway(index).map(|(issuer, _)| issuer).collect();
            let mut policies = applying(scoped.of_gateway(index).collect());
            for (policy, _) in policies.extract_if(.., |(policy, _)| policy.dry_run) {
                policy.object.spec().differs("API gateways have no dry run");
            }
            self.guard_gateway(index, &policies, &issuers);
        }
    }

    fn write_service(
        &mut self,
        service: &Name,
        policies: &[(&Policy<'a>, bool)],
        issuers: Vec<&Issuer<'a>>,
        plaintext: bool,
        directory: &Directory,
    ) {
        let origins = policies.iter().map(|(policy, _)| policy.object);
        let Some(origin) = origins.chain(issuers.iter().map(|issuer| issuer.field.object)).next() else {
            return;
        };
        match issuers.is_empty() && policies.iter().all(|(policy, _)| !policy.reads_requests) {
            true => self.declare_protocol(service, origin),
            false => _ = self.settle_protocol(service, "http", origin),
        }
        let http = self.protocol(service).is_some_and(|protocol| protocol != "tcp");
        let has_more_ports = matches!(self.cx.entries.get(EntryKind::ServiceDefaults, service),
            Some(EntryBody::ServiceDefaults(defaults)) if !defaults.ports.is_empty());
        let ports = match self.cx.cluster.services.get(service).map(|known| &known.ports[..]) {
            Some([only]) if !has_more_ports => Vec::from_iter(only.target),
            _ => Vec::new(),
        };
        let destination = Destination {
            name: service,
            http,
            plaintext,
            at_gateway: false,
            ports,
            issuers: if http { issuers } else { Vec::new() },
        };
        if http
            && self.config.trusted_hops > 0
            && policies.iter().any(|(policy, _)| policy.reads_forwarded_for)
        {
            // Add one hop, because the gateway also appends to `X-Forwarded-For`.
            self.cx.entries.defaults(service, origin).trusted_hops =
                self.config.trusted_hops.saturating_add(1);
        }
        self.write_intentions(&destination, policies, directory);
    }

    fn write_intentions(
        &mut self,
        destination: &Destination<'_, 'a>,
        policies: &[(&Policy<'a>, bool)],
        directory: &Directory,
    ) {
        let enforced: Applying<'_, 'a> =
            policies.iter().copied().filter(|(policy, _)| !policy.dry_run).collect();
        let mut sources = Vec::new();
        if !enforced.is_empty() || !destination.issuers.is_empty() {
            sources = Rules::new(destination, &enforced).sources(directory, &[]);
            destination.activate_providers(&mut sources);
        }
        let dry_run_result = (enforced.len() < policies.len())
            .then(|| Rules::new(destination, policies).sources(directory, &sources));
        let issuers = destination.issuers.iter().map(|issuer| issuer.field.object);
        let origins: Vec<&'a Object> =
            policies.iter().map(|(policy, _)| policy.object).chain(issuers).collect();
        origins.iter().for_each(|origin| _ = self.cx.entries.intentions(destination.name, origin));
        if let Some(origin) = origins.first() {
            let entry = self.cx.entries.intentions(destination.name, origin);
            (entry.sources, entry.dry_run_sources) = (sources, dry_run_result.unwrap_or_default());
        }
    }
}

impl Destination<'_, '_> {
    /// Builds a deny permission that references every JWT provider that `permissions` do not. A proxy verifies tokens only from referenced
    /// providers.
    fn unused_providers<'p>(
        &self,
        permissions: impl IntoIterator<Item = &'p IntentionPermission>,
    ) -> Option<IntentionPermission> {
        let tokens = permissions.into_iter().flat_map(service_config::permissions::jwts_of);
        let named: BTreeSet<_> =
            tokens.flat_map(|jwt| &jwt.providers).map(|provider| &provider.name).collect();
        let all: BTreeSet<_> = self.issuers.iter().filter_map(|issuer| issuer.provider.as_ref()).collect();
        let provider =
            |name: &&types::Str| IntentionJwtProvider { name: (*name).clone(), ..Default::default() };
        let providers: Vec<_> = all.difference(&named).map(provider).collect();
        (!providers.is_empty()).then(|| IntentionPermission {
            action: "deny".into(),
            jwt: Some(IntentionJwt { providers, ..Default::default() }),
            ..IntentionPermission::default()
        })
    }

    /// Makes the proxy verify tokens from JWT providers that no permission uses, by appending an unreachable permission that references
    /// them. A proxy ignores providers that the service's intentions do not reference.
    fn activate_providers(&self, sources: &mut [types::entry::IntentionSource]) {
        let unused = self.unused_providers(sources.iter().flat_map(|source| &source.permissions));
        let Some((source, unused)) = sources.last_mut().zip(unused) else { return };
        if source.permissions.is_empty() {
            source.permissions.push(self.catch_all(&std::mem::take(&mut source.action)));
        }
        source.permissions.push(unused);
    }
}
