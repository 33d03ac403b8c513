//! Input objects, and a reader that records which of their fields were used.
//!
//! Reading a value consumes it. After the conversion, every field that nothing consumed is reported as lost, so a converter cannot drop a
//! setting silently.

mod node;

pub(crate) use node::{Data, NODE_BYTES, Node};

use crate::{
    Level, Note,
    budget::{Budget, Cost, ITEM_BYTES, LOOKUP_STEPS},
    names::Name,
};
use node::Mark;
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};
use types::{Str, entry::Span};

pub(crate) const APP_MESH_GROUP: &str = "appmesh.k8s.aws";
/// The pseudo API group of AWS CLI documents and CloudFormation resources.
pub(crate) const AWS_CLI: &str = "aws appmesh";
/// The pseudo API group of CloudFormation resources that cannot be evaluated.
pub(crate) const UNRESOLVED: &str = "aws appmesh, unresolved";

/// Kubernetes labels or annotations.
pub(crate) type Labels<'a> = BTreeMap<&'a str, &'a str>;

/// A Kubernetes object, or a document of the AWS CLI.
pub(crate) struct Object {
    /// The API group: empty for Kubernetes' core group, [`AWS_CLI`] for the AWS CLI.
    pub group: String,
    pub kind: String,
    /// The object's namespace, or `default` if unset.
    pub namespace: String,
    pub name: String,
    /// The parent names of an AWS CLI object: the mesh, then the router or gateway of a route.
    pub scope: [String; 2],
    /// Where the object is defined, as `FILE:LINE`.
    pub location: String,
    pub body: Node,
    /// The object's notes, each as level, field and text.
    notes: RefCell<BTreeSet<(Level, String, String)>>,
    budget: Rc<Budget>,
    spent: Cell<Cost>,
}

impl Object {
    /// `identity` is the object's group, kind, namespace and name.
    pub fn new(identity: [&str; 4], location: String, body: Node, budget: &Rc<Budget>) -> Self {
        let text = location.len() + identity.iter().map(|part| part.len()).sum::<usize>();
        // Charge the memory budget three times the object's size, to allow for `Vec` growth and for the lookup tables that refer to it.
        budget.spend(Cost::memory(3, size_of::<Self>() + text));
        let [group, kind, namespace, name] = identity.map(str::to_owned);
        Self {
            group,
            kind,
            namespace,
            name,
            scope: Default::default(),
            location,
            body,
            notes: RefCell::default(),
            budget: Rc::clone(budget),
            spent: Cell::default(),
        }
    }

    /// Charges a cost to the budget on behalf of this object. If this returns false, the caller must skip the work.
    pub fn spend(&self, cost: Cost) -> bool {
        if !self.budget.is_exhausted() {
            self.spent.set(self.spent.get().plus(cost));
        }
        self.budget.spend(cost)
    }

    /// Charges `count * steps` work steps to the import's budget. Returns false if the budget is exhausted.
    pub fn work(&self, count: usize, steps: usize) -> bool {
        self.spend(Cost::work(count, steps))
    }

    /// Charges `count * bytes` of memory to the import's budget. Returns false if the budget is exhausted.
    pub fn reserve(&self, count: usize, bytes: usize) -> bool {
        self.spend(Cost::memory(count, bytes))
    }

    /// Like [`Self::reserve`], for memory that is soon freed.
    pub fn borrow(&self, count: usize, bytes: usize) -> bool {
        let total = count.saturating_mul(bytes);
        self.has_room(total) && self.work(1, total / 32)
    }

    /// Whether `bytes` more memory is available. If not, marks the budget as exhausted.
    pub fn has_room(&self, bytes: usize) -> bool {
        self.budget.has_room(bytes) || self.reserve(1, bytes)
    }

    pub fn spent(&self) -> Cost {
        self.spent.get()
    }

    /// Returns the root field. Notes on it have no field path.
    pub fn root(&self) -> Field<'_> {
        Field { object: self, node: Some(&self.body), path: String::new() }
    }

    pub fn spec(&self) -> Field<'_> {
        self.root().get("spec")
    }

    /// The object's namespace and name.
    pub fn id(&self) -> Name {
        Name::new(&self.namespace, &self.name)
    }

    /// The `creationTimestamp`, which sorts chronologically; empty if unset.
    pub fn created(&self) -> &str {
        self.body.peek("metadata").and_then(|m| m.peek("creationTimestamp")?.text()).unwrap_or_default()
    }

    /// The object's name in messages, as `KIND/NAME`.
    pub fn title(&self) -> String {
        format!("{}/{}", self.kind, self.name)
    }

    /// Whether any converter has read the object.
    pub fn is_read(&self) -> bool {
        self.body.mark.get() != Mark::Unread || !self.notes.borrow().is_empty()
    }

    /// Returns the object's notes, plus one for each unread field.
    pub fn finish(&self) -> Vec<Note> {
        if !self.is_read() {
            self.root().lost("this kind is not converted");
        }
        for key in ["apiVersion", "kind", "metadata", "status"] {
            self.root().get(key).skip();
        }
        self.root().report_unread();
        let note = |(level, field, text)| Note {
            level,
            object: self.title(),
            namespace: self.namespace.clone(),
            field,
            text,
        };
        self.notes.take().into_iter().map(note).collect()
    }
}

/// A field of an object, which may be absent. `null` counts as absent.
///
/// Getters return `None` or an empty value for an absent field.
/// A value of the wrong type is treated as absent, and is also reported as lost.
#[derive(Clone)]
pub(crate) struct Field<'a> {
    pub object: &'a Object,
    node: Option<&'a Node>,
    path: String,
}

impl<'a> Field<'a> {
    /// The field's path, such as `spec.http[0].timeout`.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Whether the field is present. Does not mark it as read.
    pub fn exists(&self) -> bool {
        self.node.is_some()
    }

    /// Returns the field if it is present. Does not mark it as read.
    pub fn present(self) -> Option<Self> {
        self.exists().then_some(self)
    }

    /// Whether every part of the field was read, with nothing malformed or reported as lost. Callers must drop a match or an allow rule for
    /// which this is false.
    pub fn is_converted(&self) -> bool {
        self.node.is_none_or(Node::is_converted)
    }

    fn mark(&self, mark: Mark) {
        // Only raise the node's mark, never lower it, so that reading a field a second time has no effect.
        if let Some(node) = self.node.filter(|node| (node.mark.get() as u8) < mark as u8) {
            node.mark.set(mark);
        }
    }

    fn child(&self, key: &str, node: Option<&'a Node>) -> Self {
        if !self.object.work(1, 2 + (self.path.len() + key.len()) / 32) {
            return Self { object: self.object, node: None, path: String::new() };
        }
        let path = if self.path.is_empty() { key.to_owned() } else { [&self.path, ".", key].concat() };
        Self { object: self.object, node: node.filter(|node| !matches!(node.data, Data::Null)), path }
    }

    /// Reports that the value is not of the `expected` form. The note does not quote the value.
    pub fn malformed<T>(&self, expected: &str) -> Option<T> {
        if self.node.is_none_or(|node| node.mark.get() != Mark::Dropped) {
            self.lost(format!("expected {expected}"));
        }
        None
    }

    fn map(&self) -> Option<&'a [(Str, Node)]> {
        let Data::Map(map) = &self.node?.data else { return self.malformed("a map") };
        self.mark(Mark::Entered);
        Some(map)
    }

    /// A member of a map. The member stays unread until a getter is called on it.
    pub fn get(&self, key: &str) -> Self {
        self.child(key, self.map().and_then(|_| self.node?.peek(key)))
    }

    /// Returns a nested member by its dotted path, such as `tls.mode`.
    pub fn at(&self, path: &str) -> Self {
        match path.split_once('.') {
            Some((first, rest)) => self.get(first).at(rest),
            None => self.get(path),
        }
    }

    fn has_room_for(&self, children: usize) -> bool {
        self.object.borrow(children, ITEM_BYTES + self.path.len())
    }

    /// The members of a map, by key.
    pub fn members(&self) -> Vec<(&'a str, Self)> {
        self.map()
            .filter(|map| self.has_room_for(map.len()))
            .into_iter()
            .flatten()
            .map(|(key, node)| (key.as_str(), self.child(key, Some(node))))
            .collect()
    }

    /// The items of a list.
    pub fn items(&self) -> Vec<Self> {
        let Some(node) = self.node else { return Vec::new() };
        let Data::List(items) = &node.data else { return self.malformed("a list").unwrap_or_default() };
        self.mark(Mark::Entered);
        if !self.has_room_for(items.len()) {
            return Vec::new();
        }
        let item = |(i, node): (usize, &'a Node)| Self {
            object: self.object,
            node: Some(node).filter(|node| !matches!(node.data, Data::Null)),
            path: format!("{}[{i}]", self.path),
        };
        items.iter().enumerate().map(item).collect()
    }

    /// Reads the field as a scalar with `parse`. `expected` describes a valid value in the report.
    pub fn parse<T>(&self, expected: &str, parse: impl FnOnce(&'a str) -> Option<T>) -> Option<T> {
        let text = self.node?.text().filter(|text| self.object.work(1, 1 + text.len() / 8));
        self.mark(Mark::Consumed);
        text.and_then(parse).or_else(|| self.malformed(expected))
    }

    pub fn str(&self) -> Option<&'a str> {
        self.parse("a string", Some)
    }

    /// Reads a string as a `Str`; empty if absent.
    pub fn text(&self) -> Str {
        self.str().map(Str::new).unwrap_or_default()
    }

    /// Matches the value against `words`, ignoring case, and returns the spelling in `words`.
    pub fn word(&self, words: &[&'static str]) -> Option<&'static str> {
        let text = self.str()?;
        let found = words.iter().copied().find(|word| word.eq_ignore_ascii_case(text));
        found.or_else(|| self.malformed(&format!("one of {}", words.join(", "))))
    }

    pub fn bool(&self) -> Option<bool> {
        // Accept the booleans of YAML 1.1, as kubectl does.
        self.parse("true or false", |text| match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" | "y" => Some(true),
            "false" | "no" | "off" | "n" => Some(false),
            _ => None,
        })
    }

    pub fn u32(&self) -> Option<u32> {
        self.parse("a whole number from 0 to 4294967295", |text| {
            text.strip_suffix(".0").unwrap_or(text).parse().ok()
        })
    }

    pub fn i64(&self) -> Option<i64> {
        self.parse("a whole number", |text| text.strip_suffix(".0").unwrap_or(text).parse().ok())
    }

    /// A duration such as `1.5s` or `1h30m` that is not negative.
    pub fn duration(&self) -> Option<Span> {
        self.parse("a duration such as 5s", |text| {
            api::duration::parse_ns(text).ok().filter(|ns| *ns >= 0).map(Span)
        })
    }

    /// Reads the field as a list of strings.
    pub fn strings(&self) -> Vec<&'a str> {
        self.items().iter().filter_map(Self::str).collect()
    }

    /// Reads the field as a map of strings.
    pub fn labels(&self) -> Labels<'a> {
        self.members().into_iter().map(|(key, value)| (key, value.str().unwrap_or_default())).collect()
    }

    /// Marks the whole field as read, without a note. For purely descriptive fields, such as a route's name.
    pub fn skip(&self) {
        self.mark(Mark::Consumed);
    }

    fn note(&self, level: Level, text: String) {
        let (object, bytes) = (self.object, self.path.len() + text.len());
        if object.work(1, 2 * LOOKUP_STEPS + bytes / 32)
            && object.notes.borrow_mut().insert((level, self.path.clone(), text))
        {
            object.reserve(
                1,
                4 * ITEM_BYTES + bytes + object.name.len() + object.namespace.len() + object.kind.len(),
            );
        }
    }

    /// Reports the field as not converted, and marks it as read. The note is added even if the field is absent.
    pub fn lost(&self, text: impl Into<String>) {
        self.mark(Mark::Dropped);
        self.note(Level::Lost, text.into());
    }

    /// Reports that the field has no effect, and marks it as read.
    pub fn ignored(&self, text: impl Into<String>) {
        self.skip();
        self.note(Level::Ignored, text.into());
    }

    /// Reports a difference in behaviour. Does not mark the field as read.
    pub fn differs(&self, text: impl Into<String>) {
        self.note(Level::Differs, text.into());
    }

    /// Reports a manual step for the user. Does not mark the field as read.
    pub fn todo(&self, text: impl Into<String>) {
        self.note(Level::Todo, text.into());
    }

    fn report_unread(&self) {
        let Some(node) = self.node.filter(|node| !node.is_converted()) else { return };
        match (node.mark.get(), &node.data) {
            (Mark::Unread, _) => self.lost("not converted"),
            (Mark::Entered, Data::List(_)) => self.items().iter().for_each(Self::report_unread),
            (Mark::Entered, _) => self.members().iter().for_each(|(_, member)| member.report_unread()),
            (Mark::Consumed | Mark::Dropped, _) => {}
        }
    }
}
