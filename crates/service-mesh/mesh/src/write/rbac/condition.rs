//! Boolean expressions over Envoy's RBAC matchers.

use serde_json::{Map, Value as Json, json};
use std::{ops::Not, rc::Rc};

/// A condition on a caller or a request. The constructors fold constants, because Envoy rejects empty sets.
#[derive(Clone, Debug)]
pub(crate) enum Condition {
    Constant(bool),
    Matcher(Rc<Json>),
    Not(Box<Self>),
    All(Vec<Self>),
    Any(Vec<Self>),
}

/// The field names of the Boolean operators, which differ between principals and permissions.
pub(super) struct Operators {
    and: &'static str,
    or: &'static str,
    not: &'static str,
    operands: &'static str,
}

pub(super) const PRINCIPALS: Operators =
    Operators { and: "and_ids", or: "or_ids", not: "not_id", operands: "ids" };
pub(super) const PERMISSIONS: Operators =
    Operators { and: "and_rules", or: "or_rules", not: "not_rule", operands: "rules" };

/// Builds a JSON object by moving its values in; `json!` would copy them.
pub(super) fn object<const N: usize>(fields: [(&str, Json); N]) -> Json {
    Json::Object(Map::from_iter(fields.map(|(key, value)| (key.to_owned(), value))))
}

impl Condition {
    pub(crate) fn matcher(matcher: Json) -> Self {
        Self::Matcher(Rc::new(matcher))
    }

    pub(crate) fn all(operands: impl IntoIterator<Item = Self>) -> Self {
        Self::join(true, operands)
    }

    pub(crate) fn any(operands: impl IntoIterator<Item = Self>) -> Self {
        Self::join(false, operands)
    }

    fn join(all: bool, operands: impl IntoIterator<Item = Self>) -> Self {
        let mut out = Vec::new();
        for operand in operands {
            match operand {
                Self::Constant(value) if value == all => {}
                Self::Constant(_) => return operand,
                Self::All(inner) if all => out.extend(inner),
                Self::Any(inner) if !all => out.extend(inner),
                other => out.push(other),
            }
        }
        match out.len() {
            0 | 1 => out.pop().unwrap_or(Self::Constant(all)),
            _ if all => Self::All(out),
            _ => Self::Any(out),
        }
    }

    /// Converts the condition to an RBAC policy's list of principals or permissions, whose elements are ORed. The list is empty if the
    /// condition is always false.
    pub(super) fn alternatives(&self, operators: &Operators) -> Vec<Json> {
        match self {
            Self::Constant(false) => Vec::new(),
            Self::Any(operands) => operands.iter().map(|c| c.to_json(operators)).collect(),
            other => vec![other.to_json(operators)],
        }
    }

    fn to_json(&self, operators: &Operators) -> Json {
        let set = |operator: &str, operands: &[Self]| {
            let operands = operands.iter().map(|c| c.to_json(operators)).collect();
            object([(operator, object([(operators.operands, operands)]))])
        };
        match self {
            Self::Constant(true) => json!({ "any": true }),
            Self::Constant(false) => object([(operators.not, json!({ "any": true }))]),
            Self::Matcher(matcher) => Json::clone(matcher),
            Self::Not(operand) => object([(operators.not, operand.to_json(operators))]),
            Self::All(operands) => set(operators.and, operands),
            Self::Any(operands) => set(operators.or, operands),
        }
    }
}

impl Not for Condition {
    type Output = Self;

    fn not(self) -> Self {
        match self {
            Self::Constant(value) => Self::Constant(!value),
            Self::Not(operand) => *operand,
            other => Self::Not(Box::new(other)),
        }
    }
}
