//! Converts an AuthorizationPolicy with the CUSTOM action to the `builtin/ext-authz` extension.

use super::rule::Policy;
use crate::{
    budget::size,
    istio::{Converter, authorizer::Provider, gateway::Protocol, scope::Target},
    names::Name,
};
use std::collections::BTreeSet;
use types::entry::{EntryBody, EntryKind};

impl<'a> Converter<'_, 'a> {
    /// Returns whether the policy was converted to an extension. If not, the caller must deny all requests that the policy covers.
    pub(super) fn convert_custom(
        &mut self,
        policy: &Policy<'a>,
        scope: &[(Target, bool)],
        plaintext: &BTreeSet<Name>,
    ) -> bool {
        let (object, spec) = (policy.object, policy.object.spec());
        let provider = match self.custom_provider(policy, scope, plaintext) {
            Ok(found) => found,
            Err(why) => {
                spec.get("provider").lost(format!("{why}; use builtin/ext-authz in EnvoyExtensions; until then, the requests that it checked are denied"));
                return false;
            }
        };
        if !object.reserve(scope.len(), size(&provider.extension)) {
            return false;
        }
        self.settle_protocol(&provider.service, if provider.is_grpc { "grpc" } else { "http" }, object);
        for (target, _) in scope {
            let (name, extension) = match target {
                Target::Service(service) => {
                    self.settle_protocol(service, "http", object);
                    (service, provider.extension.clone())
                }
                Target::Gateway(index) => (&self.gateways[*index].name, provider.for_gateway()),
                Target::Namespace(_) | Target::Mesh => return false,
            };
            let extensions = &mut self.cx.entries.defaults(name, object).envoy_extensions;
            if !extensions.contains(&extension) {
                extensions.push(extension);
            }
        }
        if !policy.clauses.iter().any(|clause| clause.terms.is_empty()) {
            spec.get("rules")
                .differs("the authorizer gets all requests, and must allow those that these rules exempt");
        }
        spec.get("provider").todo("the authorizer needs a sidecar, the provider's port as its first, and an intention from each protected service or gateway");
        true
    }

    fn custom_provider(
        &self,
        policy: &Policy<'a>,
        scope: &[(Target, bool)],
        plaintext: &BTreeSet<Name>,
    ) -> Result<Provider, &'static str> {
        let name = policy.object.spec().at("provider.name").str().unwrap_or_default();
        let provider = self
            .config
            .authorizers
            .get(name)
            .ok_or("the mesh configuration has no such provider that can be converted")?;
        let is_whole = |(target, whole): &(Target, bool)| {
            *whole && matches!(target, Target::Service(_) | Target::Gateway(_))
        };
        // Check whether a target has traffic that would bypass the external authorization extension. Envoy would let that traffic through
        // unchecked.
        let has_other_traffic = |(target, _): &(Target, bool)| match target {
            Target::Service(service) => {
                let defaults = self.cx.entries.get(EntryKind::ServiceDefaults, service);
                plaintext.contains(service)
                    || !provider.is_grpc && self.protocol(service) == Some("tcp")
                    || matches!(defaults, Some(EntryBody::ServiceDefaults(defaults)) if !defaults.ports.is_empty())
            }
            Target::Gateway(index) => self.gateways[*index]
                .listeners
                .iter()
                .any(|listener| listener.protocol != Some(Protocol::Http)),
            Target::Namespace(_) | Target::Mesh => true,
        };
        if scope.is_empty() || !scope.iter().all(is_whole) {
            Err("it does not select whole services or gateways")
        } else if policy.dry_run || policy.clauses.is_empty() {
            Err("it is not enforced")
        } else if scope.iter().any(|(target, _)| target.service() == Some(&provider.service)) {
            Err("it selects the authorizer itself")
        } else if scope.iter().any(has_other_traffic) {
            Err("a target has plaintext, TCP or further ports that the authorizer would not see")
        } else {
            Ok(provider.clone())
        }
    }
}
