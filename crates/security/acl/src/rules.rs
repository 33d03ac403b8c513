//! Parses policy rules in HCL version 1 or JSON.
//!
//! Policies that Consul accepts are accepted here too: parts without effect are ignored, with a warning to the author.

mod advice;

use crate::permission::{Level, Resource};
use syntax::{
    Data, Format, Member, Node,
    hcl::{self, OnceError},
};
use types::{Str, Tenancy, acl::RULES_BYTES_MAX};

/// Maximum number of warnings that get a spelling suggestion. Suggestions are slow to find, and would delay token resolution.
const SUGGESTIONS_MAX: usize = 20;

/// The names that a rule matches.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Label {
    /// Exactly this name.
    Exact(Str),
    /// All names with this prefix.
    Prefix(Str),
}

impl Label {
    pub(crate) fn folded(&self) -> Self {
        match self {
            Self::Exact(name) => Self::Exact(types::names::fold(name)),
            Self::Prefix(prefix) => Self::Prefix(types::names::fold(prefix)),
        }
    }

    /// Whether the label matches `name`.
    pub fn fits(&self, name: &str) -> bool {
        match self {
            Self::Exact(label) => label == name,
            Self::Prefix(label) => name.starts_with(label.as_str()),
        }
    }
    /// The name or prefix.
    pub fn text(&self) -> &Str {
        match self {
            Self::Exact(label) | Self::Prefix(label) => label,
        }
    }
}

/// The partitions and namespaces that a rule applies to.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Zone {
    /// The matching partitions.
    pub partition: Label,
    /// The matching namespaces within those partitions.
    pub namespace: Label,
}

impl Zone {
    /// Every namespace of every partition.
    pub fn everywhere() -> Self {
        let all = || Label::Prefix(Str::default());
        Self { partition: all(), namespace: all() }
    }
    /// Returns the scope of a top-level rule, which is the partition and namespace of its policy.
    pub fn of(tenancy: &Tenancy) -> Self {
        Self {
            partition: Label::Exact(Str::new(tenancy.partition())),
            namespace: Label::Exact(Str::new(tenancy.namespace())),
        }
    }
    /// Returns the scope in which a rule for `resource` applies: every namespace if `resource` is partition-scoped, otherwise `self`.
    pub(crate) fn for_resource(&self, resource: Resource) -> Self {
        if resource.is_partition_scoped() {
            Self { partition: self.partition.clone(), namespace: Label::Prefix(Str::default()) }
        } else {
            self.clone()
        }
    }
}

/// A parsed rule of an ACL policy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rule {
    /// The partitions and namespaces that the rule applies to.
    pub zone: Zone,
    /// The resource type.
    pub resource: Resource,
    /// The names that the rule matches; `None` for an unlabelled resource.
    pub label: Option<Label>,
    /// The access level.
    pub level: Level,
    /// The `intentions` level of a service rule, if set.
    pub intentions: Option<Level>,
}

/// The result of parsing a policy.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Rules {
    /// The parsed rules.
    pub rules: Vec<Rule>,
    /// Warnings about parts of the policy that are ignored or have a surprising effect.
    pub warnings: Vec<String>,
    /// Errors for rules outside the policy's partition or namespace.
    /// New policies with such rules are rejected, but stored ones may have them.
    pub outside: Vec<String>,
    /// Whether the policy has `namespace` or `partition` blocks, which Consul's community edition accepts and ignores.
    pub has_tenancy_blocks: bool,
}

/// An invalid policy. `Display` gives the message for clients.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RulesError {
    /// The policy cannot be parsed.
    #[error("Failed to parse ACL rules: {0}")]
    Syntax(String),
    /// A rule's access level is missing or invalid.
    #[error("{0}")]
    Level(String),
    /// The policy is too long.
    #[error("the rules have {0} bytes, at most {RULES_BYTES_MAX} are allowed")]
    TooLong(usize),
    /// The policy grants something that its namespace may not grant.
    #[error("{0}")]
    Namespace(String),
}

/// Parses the rules of a policy that belongs to `tenancy`.
///
/// # Errors
/// [`RulesError`].
pub fn read(text: &str, tenancy: &Tenancy) -> Result<Rules, RulesError> {
    if text.len() > RULES_BYTES_MAX {
        return Err(RulesError::TooLong(text.len()));
    }
    let syntax = |e: String| RulesError::Syntax(e);
    let root = if text.trim_start().starts_with('{') {
        syntax::read(text, Format::Hcl).map_err(|e| syntax(e.to_string()))?
    } else {
        hcl::read_once(text).map_err(|e| match e {
            OnceError::Syntax(e) => syntax(e.to_string()),
            OnceError::Repeated(e) => syntax(e.to_string()),
        })?
    };
    let mut reader = Reader { zone: Zone::of(tenancy), tenancy, block: Block::Policy, out: Rules::default() };
    reader.members(&root)?;
    Ok(reader.out)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Block {
    Policy,
    Partition,
    Namespace,
}

struct Reader<'a> {
    zone: Zone,
    tenancy: &'a Tenancy,
    block: Block,
    out: Rules,
}

impl Reader<'_> {
    fn warn(&mut self, line: u32, text: &str) {
        self.out.warnings.push(format!("line {line}: {text}"));
    }

    fn warn_ignored(&mut self, line: u32, item: &str, advice: impl FnOnce() -> String) {
        let advice = if self.out.warnings.len() < SUGGESTIONS_MAX { advice() } else { String::new() };
        self.warn(line, &format!("there is no {item}, it is ignored{advice}"));
    }

    fn members(&mut self, node: &Node) -> Result<(), RulesError> {
        let Data::Object(members) = &node.data else {
            return Err(RulesError::Syntax(format!("line {}: a block was expected", node.line)));
        };
        members.iter().try_for_each(|member| self.member(member))
    }

    fn member(&mut self, member: &Member) -> Result<(), RulesError> {
        let name = member.key.to_ascii_lowercase();
        let (word, is_prefix) = match name.strip_suffix("_prefix") {
            Some(word) => (word, true),
            None => (name.as_str(), false),
        };
        match (word, Resource::of_name(word)) {
            ("partition" | "namespace", _) => self.tenancy_blocks(member, word == "partition", is_prefix),
            ("policy", _) if self.block == Block::Namespace && !is_prefix => self.namespace_policy(member),
            ("identity", _) => Ok(()),
            (_, Some(resource)) if resource.is_labelled() && resource != Resource::Intention => {
                self.labelled(member, resource, is_prefix)
            }
            (_, Some(resource)) if !is_prefix && resource != Resource::Intention => {
                self.single(member, resource)
            }
            _ => {
                self.warn_ignored(member.line, &format!("resource {:?}", member.key), || {
                    advice::resource(&name)
                });
                Ok(())
            }
        }
    }

    /// Parses an unlabelled rule such as `operator = "read"`.
    fn single(&mut self, member: &Member, resource: Resource) -> Result<(), RulesError> {
        let Data::Text(text) = &member.value.data else {
            return Err(RulesError::Syntax(format!(
                "line {}: {key} takes only a level, as in {key} = \"read\"",
                member.line,
                key = member.key
            )));
        };
        if text.is_empty() {
            return Ok(());
        }
        let level = self.level(member.line, text).filter(|level| *level != Level::List);
        let Some(level) = level else {
            return Err(invalid_level(member, text, resource));
        };
        self.push(member.line, resource, None, level, None)
    }

    /// Parses labelled rules such as `service "web" { policy = "read" }`.
    fn labelled(&mut self, member: &Member, resource: Resource, is_prefix: bool) -> Result<(), RulesError> {
        for (label, line, value) in labels(member)? {
            let matcher = Label::of(label, is_prefix);
            let invalid = |level: &str, help: String| {
                let (kind, field) = dump_names(resource);
                RulesError::Level(format!(
                    "Invalid {} policy: &acl.{kind}{{{field}:{label:?}, Policy:{level:?}, EnterpriseRule:acl.EnterpriseRule{{}}}}; {help}",
                    resource.name()
                ))
            };
            let Some(fields) = fields(value) else {
                // In `service { policy = "read" }`, `policy` parses as the service name.
                let Data::Text(text) = &value.data else {
                    return Err(RulesError::Syntax(format!(
                        "line {line}: a block was expected after {label:?}"
                    )));
                };
                let Some(level) = self.level(line, text) else {
                    return Err(invalid(text, format!("line {line}: {}", advice::form(resource))));
                };
                self.warn(
                    line,
                    &format!(
                        "the block has no label, so this is a rule for the {} {label:?}",
                        resource.name()
                    ),
                );
                self.push(line, resource, Some(matcher), level, None)?;
                continue;
            };
            let (mut policy, mut intentions) = ("", None);
            for field in &fields {
                let text = if let Data::Text(text) = &field.value.data { text.as_str() } else { "" };
                match field.key.to_ascii_lowercase().as_str() {
                    "policy" => policy = text,
                    "intentions" if resource == Resource::Service => {
                        intentions = (!text.is_empty()).then_some((field.line, text));
                    }
                    "sentinel" => {
                        return Err(RulesError::Syntax(format!(
                            "line {}: Sentinel code is not supported, and without it the rule would allow what the code forbids; remove the block",
                            field.line
                        )));
                    }
                    _ => self.warn_ignored(field.line, &format!("field {:?} here", field.key), || {
                        advice::field(&field.key, resource)
                    }),
                }
            }
            let level = self.level(line, policy);
            let Some(level) = level.filter(|l| *l != Level::List || resource == Resource::Key) else {
                return Err(invalid(policy, advice::policy(line, &fields, policy, resource)));
            };
            let intentions = match intentions {
                None => None,
                Some((line, text)) => match self.level(line, text) {
                    Some(level) if level != Level::List => Some(level),
                    _ => {
                        return Err(RulesError::Level(format!(
                            "Invalid service intentions policy: &acl.ServiceRule{{Name:{label:?}, Policy:{policy:?}, Intentions:{text:?}, EnterpriseRule:acl.EnterpriseRule{{}}}}; line {line}: {}",
                            advice::levels("intentions", text, resource)
                        )));
                    }
                },
            };
            if let Some(warning) = advice::label(resource, label, is_prefix) {
                self.warn(line, &warning);
            }
            self.push(line, resource, Some(matcher), level, intentions)?;
        }
        Ok(())
    }

    /// Parses `partition "p" { … }` and `namespace "n" { … }` blocks.
    fn tenancy_blocks(
        &mut self,
        member: &Member,
        is_partition: bool,
        is_prefix: bool,
    ) -> Result<(), RulesError> {
        self.out.has_tenancy_blocks = true;
        if self.tenancy.namespace() != "default" {
            return Err(RulesError::Namespace(format!(
                "line {}: only policies of the namespace \"default\" can have {} blocks",
                member.line, member.key
            )));
        }
        let fits = match self.block {
            Block::Policy => true,
            Block::Partition => !is_partition,
            Block::Namespace => false,
        };
        if !fits {
            return Err(RulesError::Syntax(format!(
                "line {}: {} is not allowed here; only a namespace block can be nested, in a partition block",
                member.line, member.key
            )));
        }
        for (label, line, value) in labels(member)? {
            if fields(value).is_none() {
                return Err(RulesError::Syntax(format!("line {line}: a block was expected after {label:?}")));
            }
            let matcher = Label::of(&label.to_lowercase(), is_prefix);
            let outer = (self.zone.clone(), self.block);
            if is_partition {
                self.check_partition(line, &matcher);
                // Rules directly inside a partition block apply to its default namespace.
                self.zone = Zone { partition: matcher, namespace: Label::Exact("default".into()) };
                self.block = Block::Partition;
            } else {
                self.zone.namespace = matcher;
                self.block = Block::Namespace;
            }
            for block in blocks(value) {
                self.members(block)?;
            }
            (self.zone, self.block) = outer;
        }
        Ok(())
    }

    /// Reports a `partition` block that matches partitions other than the policy's own. The block's rules are kept, because they can still
    /// restrict access in those partitions ([`crate::Authorizer::in_partition`]).
    fn check_partition(&mut self, line: u32, label: &Label) {
        let own = self.tenancy.partition();
        if own == "default" {
            return;
        }
        let text = format!("a policy of partition {own:?} grants nothing in other partitions");
        if !label.fits(own) {
            self.out.outside.push(format!("line {line}: {text}"));
        } else if matches!(label, Label::Prefix(_)) {
            self.warn(line, &text);
        }
    }

    /// Parses `policy` in a namespace block, which controls access to the namespace itself.
    fn namespace_policy(&mut self, member: &Member) -> Result<(), RulesError> {
        let text = if let Data::Text(text) = &member.value.data { text.as_str() } else { "" };
        let level = self.level(member.line, text).filter(|level| *level != Level::List);
        let Some(level) = level else {
            return Err(invalid_level(member, text, Resource::Namespace));
        };
        let label = self.zone.namespace.clone();
        self.push(member.line, Resource::Namespace, Some(label), level, None)
    }

    fn level(&mut self, line: u32, text: &str) -> Option<Level> {
        let level = Level::of_name(&text.to_ascii_lowercase())?;
        if text != level.name() {
            self.warn(line, &format!("{text:?} is read as {:?}", level.name()));
        }
        Some(level)
    }

    fn push(
        &mut self,
        line: u32,
        resource: Resource,
        label: Option<Label>,
        mut level: Level,
        intentions: Option<Level>,
    ) -> Result<(), RulesError> {
        let inner = self.tenancy.namespace() != "default" || self.block == Block::Namespace;
        let above =
            matches!(resource, Resource::Mesh | Resource::Peering | Resource::Operator | Resource::Event)
                || matches!(resource, Resource::Keyring | Resource::Query)
                || (resource == Resource::Node && level == Level::Write);
        if inner && above && level != Level::Deny {
            return Err(RulesError::Namespace(format!(
                "line {line}: a namespace cannot grant '{}:{}', which is not scoped to a namespace",
                resource.name(),
                level.name()
            )));
        }
        if resource == Resource::Agent && level == Level::Write && self.tenancy.namespace() != "default" {
            let namespace = self.tenancy.namespace();
            let text = format!("line {line}: a policy of namespace {namespace:?} cannot grant 'agent:write'");
            self.out.outside.push(text);
            level = Level::Read;
        }
        let zone = self.zone.for_resource(resource);
        self.out.rules.push(Rule { zone, resource, label, level, intentions });
        Ok(())
    }
}

impl Label {
    fn of(text: &str, is_prefix: bool) -> Self {
        if is_prefix { Self::Prefix(Str::new(text)) } else { Self::Exact(Str::new(text)) }
    }
}

fn invalid_level(member: &Member, text: &str, resource: Resource) -> RulesError {
    let help = advice::levels(&member.key, text, resource);
    RulesError::Level(format!("Invalid {} policy: {text:?}; line {}: {help}", resource.name(), member.line))
}

/// Returns a block's labels with their line numbers and contents. Entries with the same label are adjacent.
fn labels(member: &Member) -> Result<Vec<(&str, u32, &Node)>, RulesError> {
    let wrong = || {
        RulesError::Syntax(format!(
            "line {}: {key} needs a label and a block, as in {key} \"name\" {{ policy = \"read\" }}",
            member.line,
            key = member.key
        ))
    };
    let Data::List(blocks) = &member.value.data else { return Err(wrong()) };
    let mut out = Vec::new();
    for block in blocks {
        let Data::Object(labels) = &block.data else { return Err(wrong()) };
        out.extend(labels.iter().map(|m| (m.key.as_str(), m.line, &m.value)));
    }
    Ok(out)
}

fn blocks(value: &Node) -> impl Iterator<Item = &Node> {
    if let Data::List(list) = &value.data { list.as_slice() } else { std::slice::from_ref(value) }.iter()
}

/// The combined fields of all HCL blocks in `value`; `None` if it does not hold blocks.
fn fields(value: &Node) -> Option<Vec<&Member>> {
    let mut out = Vec::new();
    for block in blocks(value) {
        let Data::Object(members) = &block.data else { return None };
        out.extend(members);
    }
    Some(out)
}

/// The names that Consul's error messages use for this resource's rule.
fn dump_names(resource: Resource) -> (&'static str, &'static str) {
    match resource {
        Resource::Key => ("KeyRule", "Prefix"),
        Resource::Query => ("PreparedQueryRule", "Prefix"),
        Resource::Agent => ("AgentRule", "Node"),
        Resource::Session => ("SessionRule", "Node"),
        Resource::Event => ("EventRule", "Event"),
        Resource::Node => ("NodeRule", "Name"),
        Resource::Acl
        | Resource::Intention
        | Resource::Keyring
        | Resource::Mesh
        | Resource::Namespace
        | Resource::Operator
        | Resource::Peering
        | Resource::Service => ("ServiceRule", "Name"),
    }
}
