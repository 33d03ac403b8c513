//! Binding rules: what somebody gets for what is known of them.

use crate::{Identity, method::Method, template::fill};
use filter::Filter;
use types::{
    Str,
    acl::{
        BindingRule, NodeIdentity, ServiceIdentity, TemplatedPolicy,
        builtin::{Template, is_identity_name},
    },
};

/// What stands for each value while a rule is looked at.
const SAMPLE: &str = "a";

/// What rules give. Roles and policies are names; they may lead nowhere.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Bound {
    pub(crate) services: Vec<ServiceIdentity>,
    pub(crate) nodes: Vec<NodeIdentity>,
    pub(crate) templated: Vec<TemplatedPolicy>,
    pub(crate) roles: Vec<String>,
    pub(crate) policies: Vec<String>,
}

/// Checks a rule of a method.
///
/// # Errors
/// The texts that clients know.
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
    let bad = |what: String| format!("Invalid Binding Rule: invalid BindName or BindVars: {what}");
    if !matches!(kind, "service" | "node" | "role" | "policy" | "templated-policy") {
        return Err(bad(format!("invalid Binding Rule: unknown BindType {kind:?}")));
    }
    if kind != "templated-policy" && !rule.bind_var.is_empty() {
        return Err(
            "invalid Binding Rule: BindVars cannot be set when bind type is not templated-policy.".to_owned()
        );
    }
    let mut sample = method.blank();
    sample.texts.values_mut().for_each(|value| *value = Str::new_static(SAMPLE));
    Bound::default()
        .add(rule, &sample, SAMPLE)
        .map_err(|what| bad(format!("failed to validate bindType {kind:?}: {what}")))
}

/// Whether a rule is for somebody. One that asks for what is not known of them is for nobody.
pub(crate) fn fits(selector: &str, known: &Identity) -> bool {
    selector.is_empty()
        || Filter::over_names(selector, |name| known.shape(name)).is_ok_and(|filter| filter.matches(known))
}

impl Bound {
    /// Adds what a rule gives.
    ///
    /// # Errors
    /// There can be nothing of this name.
    pub(crate) fn add(
        &mut self,
        rule: &BindingRule,
        known: &Identity,
        datacenter: &str,
    ) -> Result<(), String> {
        let invalid = |name: &str| Err(format!("invalid bind name: {name:?}"));
        if rule.bind_type == "templated-policy" {
            let Some(template) = Template::of_name(&rule.bind_name) else { return invalid(&rule.bind_name) };
            let name = if template.has_name { fill(&rule.bind_var, &known.texts)? } else { String::new() };
            template.check(&name).map_err(|_what| format!("invalid bind name: {name:?}"))?;
            let policy = TemplatedPolicy {
                template: rule.bind_name.clone(),
                name: name.into(),
                datacenters: Vec::new(),
            };
            add(&mut self.templated, policy);
            return Ok(());
        }
        let name = fill(&rule.bind_name, &known.texts)?;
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
fn is_link_name(name: &str, longest: usize, slashes: usize) -> bool {
    let is_word = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'/');
    !name.is_empty()
        && name.len() <= longest
        && name.bytes().all(is_word)
        && name.bytes().filter(|b| *b == b'/').count() <= slashes
}
