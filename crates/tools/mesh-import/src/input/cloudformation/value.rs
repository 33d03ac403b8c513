//! The value of an expression in a template, of which parts may be unknown.

use crate::object::{Data, Node};
use types::Str;

/// The result of evaluating a template expression, or the reason why its value is unknown.
pub(super) type Known<T> = Result<T, Str>;

#[derive(Clone)]
pub(super) enum Value {
    /// `AWS::NoValue` or `null`. It is omitted from lists and maps.
    Absent,
    /// A value that cannot be evaluated, with the reason.
    Unknown(Str),
    Text(Str),
    List(Vec<Self>),
    Map(Vec<(Str, Self)>),
}

impl Value {
    pub fn list(items: impl Iterator<Item = Self>) -> Self {
        Self::List(items.filter(|item| !matches!(item, Self::Absent)).collect())
    }

    pub fn map(members: impl IntoIterator<Item = (Str, Self)>) -> Self {
        Self::Map(members.into_iter().filter(|(_, value)| !matches!(value, Self::Absent)).collect())
    }

    /// Returns a member. Any member of an unknown value is unknown.
    pub fn get(&self, key: &str) -> &Self {
        match self {
            Self::Map(members) => {
                members.iter().find(|(other, _)| other == key).map_or(&Self::Absent, |(_, value)| value)
            }
            Self::Unknown(_) => self,
            Self::Absent | Self::Text(_) | Self::List(_) => &Self::Absent,
        }
    }

    pub fn into_text(self) -> Known<Str> {
        match self {
            Self::Text(text) => Ok(text),
            Self::Unknown(reason) => Err(reason),
            Self::Absent | Self::List(_) | Self::Map(_) => Err("a string is expected".into()),
        }
    }

    pub fn into_items(self) -> Known<Vec<Self>> {
        match self {
            Self::List(items) => Ok(items),
            Self::Unknown(reason) => Err(reason),
            Self::Absent | Self::Text(_) | Self::Map(_) => Err("a list is expected".into()),
        }
    }

    pub fn with_cli_keys(self) -> Self {
        match self {
            Self::List(items) => Self::list(items.into_iter().map(Self::with_cli_keys)),
            Self::Map(members) => {
                Self::map(members.into_iter().map(|(key, value)| (cli_key(&key), value.with_cli_keys())))
            }
            Self::Absent | Self::Unknown(_) | Self::Text(_) => self,
        }
    }

    /// Converts the value to a YAML node, omitting the parts that could not be evaluated.
    pub fn into_node(self) -> Option<Node> {
        let data = match self {
            Self::Absent | Self::Unknown(_) => return None,
            Self::Text(text) => Data::Text(text),
            Self::List(items) => Data::List(items.into_iter().filter_map(Self::into_node).collect()),
            Self::Map(members) => Data::map(
                members.into_iter().filter_map(|(key, value)| Some((key, value.into_node()?))).collect(),
            ),
        };
        Some(Node::new(data, 0))
    }
}

/// A property as the AWS CLI spells it: `TLS` is `tls`, and `AWSCloudMap` is `awsCloudMap`.
pub(super) fn cli_key(key: &str) -> Str {
    let capitals = key.bytes().take_while(u8::is_ascii_uppercase).count();
    let starts_word = capitals > 1 && key.as_bytes().get(capitals).is_some_and(u8::is_ascii_lowercase);
    let (head, rest) = key.split_at(capitals - usize::from(starts_word));
    (head.to_ascii_lowercase() + rest).into()
}

/// The members of a map; none for anything else.
pub(super) fn members(node: Option<&Node>) -> &[(Str, Node)] {
    let Some(Node { data: Data::Map(members), .. }) = node else { return &[] };
    members
}

/// Returns the items of a list. Any other node is treated as a single-item list.
pub(super) fn items(node: &Node) -> &[Node] {
    let Data::List(items) = &node.data else { return std::slice::from_ref(node) };
    items
}

/// Returns a member if it is a literal string.
pub(super) fn text_of<'n>(node: &'n Node, key: &str) -> Option<&'n str> {
    node.peek(key)?.text()
}
