//! The tree of parsed input values. Each node records whether a converter has read it.

use std::cell::Cell;
use types::Str;

/// The estimated memory of a value or key, without its text.
pub(crate) const NODE_BYTES: usize = 48;

#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Mark {
    #[default]
    Unread,
    /// A converter has looked inside this map or list. Each child records separately whether it was read.
    Entered,
    Consumed,
    /// The value could not be converted, and the import report says so.
    Dropped,
}

/// A parsed YAML or JSON value.
#[derive(Clone)]
pub(crate) struct Node {
    pub data: Data,
    pub line: u32,
    pub(super) mark: Cell<Mark>,
}

#[derive(Clone, PartialEq)]
pub(crate) enum Data {
    Null,
    /// Any other scalar as it was written, so that the version `1.10` stays `1.10`.
    Text(Str),
    List(Box<[Node]>),
    /// A map, whose members are sorted by key and unique.
    Map(Box<[(Str, Node)]>),
}

impl Data {
    /// Builds a map. For duplicate keys, the first member wins.
    pub fn map(mut members: Vec<(Str, Node)>) -> Self {
        members.sort_by(|a, b| a.0.cmp(&b.0));
        members.dedup_by(|later, first| later.0 == first.0);
        Self::Map(members.into())
    }
}

impl PartialEq for Node {
    fn eq(&self, other: &Self) -> bool {
        self.data == other.data
    }
}

impl Node {
    pub fn new(data: Data, line: u32) -> Self {
        Self { data, line, mark: Cell::default() }
    }

    /// Returns a member without marking it as read.
    pub fn peek(&self, key: &str) -> Option<&Self> {
        let Data::Map(map) = &self.data else { return None };
        let index = map.binary_search_by(|(other, _)| other.as_str().cmp(key)).ok()?;
        Some(&map[index].1).filter(|node| !matches!(node.data, Data::Null))
    }

    /// Returns a scalar's text without marking it as read.
    pub fn text(&self) -> Option<&str> {
        let Data::Text(text) = &self.data else { return None };
        Some(text)
    }

    /// The estimated memory use.
    pub fn bytes(&self) -> usize {
        NODE_BYTES
            + match &self.data {
                Data::Null => 0,
                Data::Text(text) => text.len(),
                Data::List(items) => items.iter().map(Self::bytes).sum(),
                Data::Map(members) => {
                    members.iter().map(|(key, node)| NODE_BYTES + key.len() + node.bytes()).sum()
                }
            }
    }

    /// Marks the node as read, which excludes it from the report of unread fields.
    pub fn consume(&self) {
        self.mark.set(Mark::Consumed);
    }

    fn is_blank(&self) -> bool {
        matches!(&self.data, Data::Null) || matches!(&self.data, Data::List(items) if items.is_empty())
    }

    pub(super) fn is_converted(&self) -> bool {
        match (self.mark.get(), &self.data) {
            (Mark::Entered, Data::List(items)) => items.iter().all(Self::is_converted),
            (Mark::Entered, Data::Map(map)) => map.iter().all(|(_, node)| node.is_converted()),
            (Mark::Unread, _) => self.is_blank(),
            (mark, _) => mark != Mark::Dropped,
        }
    }
}
