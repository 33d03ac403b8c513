//! A CUSTOM policy as `builtin/ext-authz`.

use super::rule::Policy;
use crate::{
    budget::size,
    istio::{Converter, authorizer::Provider, extension::whole_services, scope::Target},
    names::Name,
};
use std::collections::BTreeSet;
use types::entry::{EntryBody, EntryKind};

impl<'a> Converter<'_, 'a> {
    /// Returns whether the policy became an extension. Otherwise it is to deny what it would have checked.
    pub(super) fn convert_custom(
        &mut self,
        policy: &Policy<'a>,
        scope: &[(Target, bool)],
        plaintext: &BTreeSet<Name>,
    ) -> bool {
        let (object, spec) = (policy.object, policy.object.spec());
        let (provider, services) = match self.custom_targets(policy, scope, plaintext) {
            Ok(found) => found,
            Err(why) => {
                spec.get("provider").lost(format!("{why}; use builtin/ext-authz in EnvoyExtensions; until then, the requests that it checked are denied"));
                return false;
            }
        };
        if !object.reserve(services.len(), size(&provider.extension)) {
            return false;
        }
        self.settle_protocol(&provider.service, if provider.is_grpc { "grpc" } else { "http" }, object);
        for service in services {
            self.settle_protocol(service, "http", object);
            let extensions = &mut self.cx.entries.defaults(service, object).envoy_extensions;
            if !extensions.contains(&provider.extension) {
                extensions.push(provider.extension.clone());
            }
        }
        if !policy.clauses.iter().any(|clause| clause.terms.is_empty()) {
            spec.get("rules")
                .differs("the authorizer gets all requests, and must allow those that these rules exempt");
        }
        spec.get("provider").todo("the authorizer needs a sidecar, the provider's port as its first, and an intention from each protected service");
        true
    }

    fn custom_targets<'s>(
        &self,
        policy: &Policy<'a>,
        scope: &'s [(Target, bool)],
        plaintext: &BTreeSet<Name>,
    ) -> Result<(Provider, Vec<&'s Name>), &'static str> {
        let name = policy.object.spec().at("provider.name").str().unwrap_or_default();
        let provider = self
            .config
            .authorizers
            .get(name)
            .ok_or("the mesh configuration has no such provider that can be converted")?;
        let services = whole_services(scope).ok_or("it does not select whole services")?;
        // Envoy would let that traffic pass unchecked.
        let has_other_traffic = |service: &&Name| {
            let defaults = self.cx.entries.get(EntryKind::ServiceDefaults, service);
            plaintext.contains(service)
                || !provider.is_grpc && self.protocol(service) == Some("tcp")
                || matches!(defaults, Some(EntryBody::ServiceDefaults(defaults)) if !defaults.ports.is_empty())
        };
        if policy.dry_run || policy.clauses.is_empty() {
            Err("it is not enforced")
        } else if services.contains(&&provider.service) {
            Err("it selects the authorizer itself")
        } else if services.iter().any(has_other_traffic) {
            Err("a service has plaintext, TCP or further ports that the authorizer would not see")
        } else {
            Ok((provider.clone(), services))
        }
    }
}
