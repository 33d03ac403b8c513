//! Records whose fields are known only at run time, such as the identity attributes of a login.

use crate::{
    Filter, FilterError,
    compile::Step,
    schema::{Record, Type, View},
};
use pattern::{Budget, Dialect};
use std::collections::BTreeMap;
use types::{Str, record::Map};

/// A record of named string and list fields. A name may contain dots, in which case expressions refer to it like a selector path.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Named {
    /// The single-valued fields that a filter can select, by name.
    pub texts: Map,
    /// The list-valued fields that a filter can select, by name.
    pub lists: BTreeMap<Str, Vec<Str>>,
}

/// The type of a named field.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Shape {
    /// A single value.
    Text,
    /// A list.
    List,
}

impl Named {
    /// Returns the type of the field `name`, or `None` if it does not exist.
    pub fn shape(&self, name: &str) -> Option<Shape> {
        if self.texts.contains_key(name) {
            Some(Shape::Text)
        } else {
            self.lists.contains_key(name).then_some(Shape::List)
        }
    }
}

impl Record for Named {
    fn field(&self, index: usize) -> View<'_> {
        if index == 0 { View::Map(Some(&self.texts)) } else { View::Lists(&self.lists) }
    }
}

impl Filter<Named> {
    /// Compiles `expression`, using `shape` to look up the type of each selector.
    ///
    /// # Errors
    /// As [`Filter::compile`]; a name without a shape is an unknown selector.
    pub fn over_names(expression: &str, shape: impl Fn(&str) -> Option<Shape>) -> Result<Self, FilterError> {
        Self::resolved(expression, Dialect::Stored, &mut Budget::default(), &|path| {
            let name = path.join(".");
            let (index, field) = match shape(&name) {
                Some(Shape::Text) => (0, Type::Text),
                Some(Shape::List) => (1, Type::List),
                None => return Err(FilterError::Selector(name)),
            };
            Ok((vec![Step::Field(index), Step::Key(Str::from(name))], field))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_looked_up_as_they_are_spelled() {
        let bob = Named {
            texts: [("value.name".into(), "bob".into()), ("value.team".into(), "".into())].into(),
            lists: [("list.groups".into(), vec!["ops".into(), "dev".into()])].into(),
        };
        let holds = |text: &str| Ok(Filter::over_names(text, |name| bob.shape(name))?.matches(&bob));
        for (text, wanted) in [
            ("value.name == bob", Ok(true)),
            ("value.name != bob or value.team != \"\"", Ok(false)),
            ("value.name matches `^b.b$`", Ok(true)),
            ("ops in list.groups and list.groups is not empty", Ok(true)),
            ("list.groups contains web", Ok(false)),
            ("value[\"name\"] == bob", Ok(true)),
            ("value.nope != x", Err(FilterError::Selector("value.nope".into()))),
            ("name == bob", Err(FilterError::Selector("name".into()))),
        ] {
            assert_eq!(holds(text), wanted, "{text}");
        }
        let wrong = holds("list.groups == ops").unwrap_err().to_string();
        assert_eq!(wrong, "Invalid match operator \"==\" for selector \"list.groups\"");
    }
}
