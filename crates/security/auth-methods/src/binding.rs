//! Binding rules, which map an identity's attributes to ACL grants.

use crate::{Identity, method::Method, template::fill};
use filter::Filter;
use types::{
    Str,
    acl::{
        BindingRule, NodeIdentity, ServiceIdentity, TemplatedPolicy,
        builtin::{Template, is_identity_name},
    },
};

/// Placeholder for every attribute value when a rule is validated.
const SAMPLE: &str = "a";

/// The grants from matching binding rules. Roles and policies are referenced by name and may not exist.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Bindings {
    pub(crate) services: Vec<ServiceIdentity>,
    pub(crate) nodes: Vec<NodeIdentity>,
    pub(crate) templated: Vec<TemplatedPolicy>,
    pub(crate) roles: Vec<String>,
    pub(crate) policies: Vec<String>,
}

/// Validates a binding rule against its auth method.
///
/// # Errors
/// The rule is invalid. The messages match Consul's.
pub(crate) fn check(rule: &BindingRule, method: &Method) -> Result<(), String> {
    if !rule.selector.is_empty() {
        Filter::over_names(&rule.selector, |name| method.shape(name))
            .map_err(|e| format!("invalid Binding Rule: Selector is invalid: {e}"))?;
    }
    let kind = rule.bind_type.as_str();
    if kind.is_empty() {
        return Err("Invalid Binding Rule: no BindType is set".to_owned());
    }
    if rule.bind_name.is_empty() {
        return Err("Invalid Binding Rule: no BindName is set".to_owned());
    }
    let bad = |reason: String| format!("Invalid Binding Rule: invalid BindName or BindVars: {reason}");
    if !matches!(kind, "service" | "node" | "role" | "policy" | "templated-policy") {
        return Err(bad(format!("invalid Binding Rule: unknown BindType {kind:?}")));
    }
    if kind != "templated-policy" && !rule.bind_var.is_empty() {
        return Err(
            "invalid Binding Rule: BindVars cannot be set when bind type is not templated-policy.".to_owned()
        );
    }
    let mut sample = method.empty_identity();
    sample.texts.values_mut().for_each(|value| *value = Str::new_static(SAMPLE));
    Bindings::default()
        .add(rule, &sample, SAMPLE)
        .map_err(|reason| bad(format!("failed to validate bindType {kind:?}: {reason}")))
}

/// Whether a selector matches an identity. A selector that references an unknown attribute never matches.
pub(crate) fn selector_matches(selector: &str, identity: &Identity) -> bool {
    selector.is_empty()
        || Filter::over_names(selector, |name| identity.shape(name))
            .is_ok_and(|filter| filter.matches(identity))
}

impl Bindings {
    /// Adds the role, policy or identity that a binding rule grants.
    ///
    /// # Errors
    /// The interpolated name is invalid for the bind type.
    pub(crate) fn add(
        &mut self,
        rule: &BindingRule,
        identity: &Identity,
        datacenter: &str,
    ) -> Result<(), String> {
        let invalid = |name: &str| Err(format!("invalid bind name: {name:?}"));
        if rule.bind_type == "templated-policy" {
            let Some(template) = Template::of_name(&rule.bind_name) else { return invalid(&rule.bind_name) };
            let name = if template.has_name { fill(&rule.bind_var, &identity.texts)? } else { String::new() };
            template.check(&name).map_err(|_reason| format!("invalid bind name: {name:?}"))?;
            let policy = TemplatedPolicy {
                template: rule.bind_name.clone(),
                name: name.into(),
                datacenters: Vec::new(),
            };
            add(&mut self.templated, policy);
            return Ok(());
        }
        let name = fill(&rule.bind_name, &identity.texts)?;
        match rule.bind_type.as_str() {
            "service" if is_identity_name(&name) => {
                add(&mut self.services, ServiceIdentity { service: name.into(), datacenters: Vec::new() });
            }
            "node" if is_identity_name(&name) => {
                add(&mut self.nodes, NodeIdentity { node: name.into(), datacenter: Str::new(datacenter) });
            }
            "role" if is_link_name(&name, 256, 0) => add(&mut self.roles, name),
            "policy" if is_link_name(&name, 128, 1) => add(&mut self.policies, name),
            _ => return invalid(&name),
        }
        Ok(())
    }
}

fn add<T: PartialEq>(list: &mut Vec<T>, one: T) {
    if !list.contains(&one) {
        list.push(one);
    }
}

/// Whether a role or policy can have this name.
fn is_link_name(name: &str, len_max: usize, slashes: usize) -> bool {
    let is_word = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'/');
    !name.is_empty()
        && name.len() <= len_max
        && name.bytes().all(is_word)
        && name.bytes().filter(|b| *b == b'/').count() <= slashes
}
