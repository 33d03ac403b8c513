//! Evaluates CloudFormation conditions to true, false or unknown.

use super::{
    references::Stack,
    value::{Known, items, members},
};
use crate::object::Node;

/// Normalizes an unquoted scalar by the rules of YAML 1.1, which CloudFormation uses.
fn normalized(text: &str) -> String {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" => "true".to_owned(),
        "false" | "no" | "off" => "false".to_owned(),
        _ => text.parse::<f64>().map_or_else(|_| text.to_owned(), |number| number.to_string()),
    }
}

impl Stack<'_> {
    /// Whether the `Condition` of a resource or an output holds.
    pub fn exists(self, item: &Node) -> Known<bool> {
        item.peek("Condition")
            .map_or(Ok(true), |name| self.condition(name.text().ok_or("its condition is not a name")?))
    }

    pub fn condition(self, name: &str) -> Known<bool> {
        let evaluate = |stack: Self| {
            let node = self.template().body.peek("Conditions").and_then(|all| all.peek(name));
            let holds = stack.holds(node.ok_or_else(|| format!("the condition {name} is not defined"))?)?;
            Ok(holds.to_string().into())
        };
        Ok(self.once(format!("the condition {name}"), evaluate)? == "true")
    }

    fn holds(self, node: &Node) -> Known<bool> {
        let (stack, malformed) = (self.deeper()?, "a condition is malformed");
        let [(name, argument)] = members(Some(node)) else {
            return node.text().and_then(|text| text.parse().ok()).ok_or(malformed.into());
        };
        match (name.as_str(), items(argument)) {
            ("Condition", [name]) => stack.condition(name.text().ok_or(malformed)?),
            ("Fn::Not", [inner]) => stack.holds(inner).map(|holds| !holds),
            ("Fn::And" | "Fn::Or", operands @ [_, ..]) => {
                // A true operand decides `Fn::Or`, and a false operand decides `Fn::And`, even if other operands are unknown.
                let decisive = name == "Fn::Or";
                let results: Vec<_> = operands.iter().map(|operand| stack.holds(operand)).collect();
                match results.contains(&Ok(decisive)) {
                    true => Ok(decisive),
                    false => results.into_iter().find(Result::is_err).unwrap_or(Ok(!decisive)),
                }
            }
            ("Fn::Equals", [a, b]) => {
                let (a, b) = (stack.text(a), stack.text(b));
                let (a, b) = (a?, b?);
                match a != b && normalized(&a) == normalized(&b) {
                    true => Err("Fn::Equals compares two spellings of one boolean or number".into()),
                    false => Ok(a == b),
                }
            }
            _ => Err(malformed.into()),
        }
    }
}
