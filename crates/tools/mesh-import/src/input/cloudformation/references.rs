//! Resolves names in a template: parameters, other resources, and the exports of other templates.

use super::{
    Template, kind_of, parent_of,
    value::{Known, Value, cli_key, items, members, text_of},
};
use crate::{
    budget::{Budget, Cost, ITEM_BYTES, LOOKUP_STEPS},
    object::Node,
};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
};
use types::Str;

/// The maximum nesting depth of an expression, including the references that it follows.
const EXPRESSION_DEPTH_MAX: usize = 100;

const PSEUDO_PARAMETERS: [&str; 6] =
    ["AWS::AccountId", "AWS::Partition", "AWS::Region", "AWS::StackId", "AWS::StackName", "AWS::URLSuffix"];

/// The evaluation state of one template.
#[derive(Default)]
struct Progress {
    /// The cached results of conditions, attributes and exports.
    results: BTreeMap<String, Known<Str>>,
    /// The referenced names whose values the user must supply but did not.
    missing: BTreeSet<String>,
    /// The parameters whose default was used.
    defaults: BTreeSet<String>,
}

/// All templates of the input, each taken as one stack.
pub(super) struct Stacks<'a> {
    templates: &'a [Template<'a>],
    progress: Vec<RefCell<Progress>>,
    /// The parameter values that the user supplied, each with a flag that is set once a template uses it.
    given: BTreeMap<&'a str, (&'a str, Cell<bool>)>,
    /// The template index and output of each export, by export name. `None` if the name is exported more than once.
    exports: BTreeMap<Str, Option<(usize, &'a Node)>>,
    budget: &'a Budget,
}

/// Evaluates expressions in one template.
#[derive(Clone, Copy)]
pub(super) struct Stack<'a> {
    stacks: &'a Stacks<'a>,
    index: usize,
    depth: usize,
}

impl<'a> Stacks<'a> {
    pub fn new(templates: &'a [Template<'a>], given: &'a [(String, String)], budget: &'a Budget) -> Self {
        let progress = || templates.iter().map(|_| RefCell::default()).collect();
        let given =
            given.iter().map(|(name, value)| (name.as_str(), (value.as_str(), Cell::new(false)))).collect();
        let stacks = Self { templates, progress: progress(), given, exports: BTreeMap::new(), budget };
        let mut exports = BTreeMap::new();
        for (stack, Template { body, .. }) in stacks.all().zip(templates) {
            let declared = members(body.peek("Parameters")).iter().map(|(name, _)| name.as_str());
            declared.chain(PSEUDO_PARAMETERS).for_each(|name| _ = stack.given(name));
            for (_, output) in members(body.peek("Outputs")) {
                if let Some(name) = output.peek("Export").and_then(|export| export.peek("Name"))
                    && let Ok(name) = stack.text(name)
                    && stack.exists(output) != Ok(false)
                {
                    exports.entry(name).and_modify(|one| *one = None).or_insert(Some((stack.index, output)));
                }
            }
        }
        // Discard the evaluation state, so that the user is not asked for a value that only an export's name needs.
        Self { exports, progress: progress(), ..stacks }
    }

    pub fn all(&self) -> impl Iterator<Item = Stack<'_>> {
        (0..self.templates.len()).map(|index| Stack { stacks: self, index, depth: 0 })
    }

    /// Returns the name of a user-supplied value that no template used.
    pub fn unused(&self) -> Option<&'a str> {
        self.given.iter().find(|(_, (_, is_used))| !is_used.get()).map(|(name, _)| *name)
    }
}

impl<'a> Stack<'a> {
    pub fn template(self) -> &'a Template<'a> {
        &self.stacks.templates[self.index]
    }

    fn progress(self) -> std::cell::RefMut<'a, Progress> {
        self.stacks.progress[self.index].borrow_mut()
    }

    /// The names that lacked a value, and the parameters whose default was used.
    pub fn needs(self) -> (Vec<String>, Vec<String>) {
        let progress = self.progress();
        (progress.missing.iter().cloned().collect(), progress.defaults.iter().cloned().collect())
    }

    /// Charges the budget for one value with `bytes` of text.
    pub fn reserve(self, bytes: usize) -> Known<()> {
        let cost = Cost { bytes: ITEM_BYTES.saturating_add(bytes), steps: LOOKUP_STEPS + bytes / 32 };
        if self.stacks.budget.spend(cost) { Ok(()) } else { Err(Str::default()) }
    }

    /// Returns this evaluator one nesting level deeper, or fails at the depth limit.
    pub fn deeper(self) -> Known<Self> {
        self.reserve(0)?;
        match self.depth < EXPRESSION_DEPTH_MAX {
            true => Ok(Self { depth: self.depth + 1, ..self }),
            false => Err(format!("an expression is nested deeper than {EXPRESSION_DEPTH_MAX} levels").into()),
        }
    }

    /// Memoizes `evaluate` under the key `what`.
    pub fn once(self, what: String, evaluate: impl FnOnce(Self) -> Known<Str>) -> Known<Str> {
        let stack = self.deeper()?;
        self.reserve(2 * what.len())?;
        let earlier = self.progress().results.get(&what).cloned();
        let result = earlier.unwrap_or_else(|| {
            self.progress().results.insert(what.clone(), Err(format!("{what} depends on itself").into()));
            let result = evaluate(stack);
            self.progress().results.insert(what, result.clone());
            result
        });
        self.reserve(result.as_ref().map_or_else(|reason| reason.len(), |text| text.len()))?;
        result
    }

    /// The user's value for `PATH:NAME`, else `FILE:NAME`, else `NAME`.
    fn given(self, name: &str) -> Option<&'a str> {
        let path = self.template().file;
        self.reserve(path.len()).ok()?;
        let keys = [
            format!("{path}:{name}"),
            format!("{}:{name}", path.rsplit('/').next().unwrap_or(path)),
            name.to_owned(),
        ];
        let found = keys.map(|key| self.stacks.given.get(key.as_str()));
        found.iter().flatten().for_each(|(_, is_used)| is_used.set(true));
        found.into_iter().flatten().next().map(|(value, _)| *value)
    }

    /// Returns a value that only the user can supply, or records it as missing.
    fn require_user_value(self, name: &str) -> Known<Str> {
        let Some(value) = self.given(name) else {
            self.reserve(2 * name.len())?;
            self.progress().missing.insert(name.to_owned());
            return Err(format!("{name} has no value").into());
        };
        self.literal(value)
    }

    fn resource(self, id: &str) -> Known<&'a Node> {
        let resource = self.template().body.peek("Resources").and_then(|all| all.peek(id));
        let resource = resource.ok_or_else(|| format!("{id} is not defined"))?;
        match self.exists(resource) {
            Ok(false) => Err(format!("the condition of {id} is false").into()),
            _ => Ok(resource),
        }
    }

    /// Evaluates `Ref`.
    pub fn reference(self, name: &str) -> Known<Value> {
        if let Some(declaration) = self.template().body.peek("Parameters").and_then(|all| all.peek(name)) {
            return self.parameter(name, declaration);
        }
        match name {
            "AWS::NoValue" => return Ok(Value::Absent),
            _ if PSEUDO_PARAMETERS.contains(&name) => self.require_user_value(name),
            _ if kind_of(self.resource(name)?).is_some() => self.attribute(name, "Arn"),
            _ => self.require_user_value(name),
        }
        .map(Value::Text)
    }

    fn parameter(self, name: &str, declaration: &Node) -> Known<Value> {
        let kind = text_of(declaration, "Type").unwrap_or_default();
        // The default of an SSM parameter is a Parameter Store key, not the value.
        let is_stored = kind.starts_with("AWS::SSM::Parameter::Value");
        let text = self.once(format!("the parameter {name}"), |stack| {
            let text =
                match text_of(declaration, "Default").filter(|_| !is_stored && stack.given(name).is_none()) {
                    Some(default) => {
                        stack.progress().defaults.insert(name.to_owned());
                        return stack.literal(default);
                    }
                    None => stack.require_user_value(name)?,
                };
            let allowed = declaration.peek("AllowedValues").filter(|_| !is_stored && !kind.contains("List"));
            match allowed.is_none_or(|all| items(all).iter().any(|item| item.text() == Some(text.as_str()))) {
                true => Ok(text),
                false => Err(format!("the value of {name} is not among its AllowedValues").into()),
            }
        })?;
        if kind.contains("List") { self.parts(text.split(',').map(str::trim)) } else { Ok(Value::Text(text)) }
    }

    /// Evaluates `Fn::GetAtt`.
    pub fn attribute(self, id: &str, attribute: &str) -> Known<Str> {
        let name = format!("{id}.{attribute}");
        self.once(name.clone(), |stack| {
            let resource = stack.resource(id)?;
            let kind = kind_of(resource);
            let named = attribute.strip_suffix("Name");
            let is_property = match kind {
                Some(kind) => [Some(kind), Some("Mesh"), parent_of(kind)].contains(&named) && named.is_some(),
                None => {
                    attribute == "Name" && text_of(resource, "Type") == Some("AWS::ServiceDiscovery::Service")
                }
            };
            if stack.given(&name).is_some() {
                return stack.require_user_value(&name);
            }
            if let Some(kind) = kind.filter(|_| attribute == "Arn") {
                return stack.arn(id, kind);
            }
            if !is_property {
                return stack.require_user_value(&name);
            }
            match stack.properties(resource, |key| key == attribute).get(attribute).clone() {
                // CloudFormation generates a name for an unnamed resource.
                Value::Absent if kind == named => Ok(format!("{id}-{}", stack.index + 1).into()),
                Value::Absent => stack.require_user_value(&name),
                value @ (Value::Unknown(_) | Value::Text(_) | Value::List(_) | Value::Map(_)) => {
                    Some(value.into_text()?)
                        .filter(|text| !text.is_empty())
                        .ok_or_else(|| format!("{name} is empty").into())
                }
            }
        })
    }

    fn arn(self, id: &str, kind: &str) -> Known<Str> {
        let [partition, region, account] =
            ["AWS::Partition", "AWS::Region", "AWS::AccountId"].map(|name| self.require_user_value(name));
        let mut arn = format!(
            "arn:{}:appmesh:{}:{}:mesh/{}",
            partition?,
            region?,
            account?,
            self.attribute(id, "MeshName")?
        );
        for kind in parent_of(kind).into_iter().chain([kind]).filter(|kind| *kind != "Mesh") {
            arn = format!("{arn}/{}/{}", cli_key(kind), self.attribute(id, &format!("{kind}Name"))?);
        }
        Ok(arn.into())
    }

    /// Evaluates `Fn::ImportValue`.
    pub fn import(self, name: &str) -> Known<Str> {
        let export = self.stacks.exports.get(name).copied().flatten().filter(|_| self.given(name).is_none());
        let Some((index, output)) = export else { return self.require_user_value(name) };
        Self { index, ..self }.once(format!("the export {name}"), |stack| {
            stack.exists(output)?;
            stack.text(output.peek("Value").ok_or_else(|| format!("the export {name} has no value"))?)
        })
    }
}
