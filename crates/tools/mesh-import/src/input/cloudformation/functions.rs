//! Evaluates expressions with CloudFormation's intrinsic functions.

use super::{
    references::Stack,
    value::{Known, Value, items, members},
};
use crate::object::{Data, Node};
use types::Str;

fn is_function(key: &str) -> bool {
    key == "Ref" || key.starts_with("Fn::")
}

/// Collects all results, or returns the first error. Unlike `collect`, evaluates every item, so that one run reports all missing
/// values.
fn all<T>(results: impl Iterator<Item = Known<T>>) -> Known<Vec<T>> {
    let results: Vec<_> = results.collect();
    results.into_iter().collect()
}

impl Stack<'_> {
    pub fn evaluate(self, node: &Node) -> Value {
        let value = self.deeper().and_then(|stack| match &node.data {
            Data::Null => Ok(Value::Absent),
            Data::Text(text) => stack.literal(text).map(Value::Text),
            Data::List(items) => Ok(Value::list(items.iter().map(|item| stack.evaluate(item)))),
            Data::Map(members) => match (&members[..], members.iter().find(|(key, _)| is_function(key))) {
                (_, None) => Ok(stack.map(members.iter())),
                ([_], Some((name, argument))) => stack.call(name, argument),
                (_, Some((name, _))) => Err(format!("{name} has other keys beside it").into()),
            },
        });
        value.unwrap_or_else(Value::Unknown)
    }

    pub fn text(self, node: &Node) -> Known<Str> {
        self.evaluate(node).into_text()
    }

    fn map<'n>(self, members: impl Iterator<Item = &'n (Str, Node)>) -> Value {
        let members = members.take_while(|(key, _)| self.reserve(key.len()).is_ok());
        Value::map(members.map(|(key, node)| (key.clone(), self.evaluate(node))))
    }

    /// Evaluates the resource properties that satisfy `is_wanted`.
    pub fn properties(self, resource: &Node, is_wanted: impl Fn(&str) -> bool) -> Value {
        let (node, all) = (resource.peek("Properties"), members(resource.peek("Properties")));
        match node.filter(|node| !matches!(node.data, Data::Map(_))).is_some()
            || all.iter().chain(members(Some(resource))).any(|(key, _)| is_function(key))
        {
            true => Value::Unknown("its properties are not written as a map".into()),
            false => self.map(all.iter().filter(|(key, _)| is_wanted(key))),
        }
    }

    /// Evaluates a string literal. It is unknown if it contains a dynamic reference.
    pub fn literal(self, text: &str) -> Known<Str> {
        self.reserve(text.len())?;
        match text.contains("{{resolve:") {
            true => Err("a dynamic reference is not looked up".into()),
            false => Ok(text.into()),
        }
    }

    /// Builds a list value from the parts of a string.
    pub fn parts<'t>(self, parts: impl Iterator<Item = &'t str>) -> Known<Value> {
        parts.map(|part| self.literal(part).map(Value::Text)).collect::<Known<_>>().map(Value::List)
    }

    fn call(self, name: &str, argument: &Node) -> Known<Value> {
        let malformed = || Str::from(format!("{name} has wrong arguments"));
        match (name, items(argument)) {
            ("Ref", [id]) => self.reference(&self.text(id)?),
            ("Fn::GetAtt", [both]) => {
                let both = self.text(both)?;
                let (id, attribute) = both.split_once('.').ok_or_else(malformed)?;
                self.attribute(id, attribute).map(Value::Text)
            }
            ("Fn::GetAtt", [id, attribute]) => {
                self.attribute(&self.text(id)?, &self.text(attribute)?).map(Value::Text)
            }
            ("Fn::ImportValue", [export]) => self.import(&self.text(export)?).map(Value::Text),
            ("Fn::Sub", [text, variables @ ..]) if variables.len() < 2 => {
                self.substitute(text.text().ok_or_else(malformed)?, variables.first())
            }
            ("Fn::Join", [separator, list]) => {
                let parts = all(self.evaluate(list).into_items()?.into_iter().map(Value::into_text))?;
                self.join(&parts, &self.text(separator)?)
            }
            ("Fn::Split", [separator, text]) => {
                let separator =
                    Some(self.text(separator)?).filter(|text| !text.is_empty()).ok_or_else(malformed)?;
                self.parts(self.text(text)?.split(separator.as_str()))
            }
            ("Fn::Select", [index, list]) => {
                let index = self.text(index)?.parse().ok().ok_or_else(malformed)?;
                // `AWS::NoValue` items still occupy a position in this list, so index the list before evaluating it.
                let item = match &list.data {
                    Data::List(items) => items.get(index).map(|item| self.evaluate(item)),
                    Data::Null | Data::Text(_) | Data::Map(_) => {
                        self.evaluate(list).into_items()?.into_iter().nth(index)
                    }
                };
                item.ok_or_else(malformed)
            }
            ("Fn::If", [condition, then, otherwise]) => {
                Ok(self.evaluate(if self.condition(condition.text().ok_or_else(malformed)?)? {
                    then
                } else {
                    otherwise
                }))
            }
            ("Fn::FindInMap", [map, first, second, options @ ..]) => {
                let keys = all([map, first, second].into_iter().map(|key| self.text(key)))?;
                let found = self
                    .template()
                    .body
                    .peek("Mappings")
                    .and_then(|all| keys.iter().try_fold(all, |node, key| node.peek(key)));
                let found = found.or_else(|| options.first()?.peek("DefaultValue"));
                found
                    .map(|node| self.evaluate(node))
                    .ok_or_else(|| format!("the mapping {} lacks the key", keys[0]).into())
            }
            (
                "Ref" | "Fn::GetAtt" | "Fn::ImportValue" | "Fn::Sub" | "Fn::Join" | "Fn::Split"
                | "Fn::Select" | "Fn::If" | "Fn::FindInMap",
                _,
            ) => Err(malformed()),
            _ => Err(format!("{name} is not evaluated").into()),
        }
    }

    fn join(self, parts: &[Str], separator: &str) -> Known<Value> {
        self.reserve(parts.iter().map(|part| part.len() + separator.len()).sum())?;
        let parts: Vec<&str> = parts.iter().map(Str::as_str).collect();
        self.literal(&parts.join(separator)).map(Value::Text)
    }

    fn substitute(self, text: &str, variables: Option<&Node>) -> Known<Value> {
        let variable = |name: &str| match (variables.and_then(|all| all.peek(name)), name.split_once('.')) {
            (Some(node), _) => self.text(node),
            (None, Some((id, attribute))) => self.attribute(id, attribute),
            (None, None) => self.reference(name)?.into_text(),
        };
        let (mut parts, mut rest) = (Vec::new(), text);
        while let Some((before, after)) = rest.split_once("${") {
            let (name, after) = after.split_once('}').ok_or("Fn::Sub has a variable without an end")?;
            parts.push(Ok(before.into()));
            self.reserve(before.len() + name.len())?;
            parts.push(match name.strip_prefix('!') {
                Some(escaped) => Ok(format!("${{{escaped}}}").into()),
                None => variable(name.trim()),
            });
            rest = after;
        }
        parts.push(self.literal(rest));
        self.join(&all(parts.into_iter())?, "")
    }
}
