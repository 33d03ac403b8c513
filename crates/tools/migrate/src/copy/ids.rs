//! Keeps the IDs of policies, roles and binding rules equal in both clusters. The plan matches objects by name, but a client of the bridged
//! clusters reads an ID in one and writes with it to the other.

use crate::{
    Selection,
    object::{Id, Kind, Listing, Object},
};
use std::collections::{BTreeMap, BTreeSet};

/// A change of the destination's object `from`, before the plan.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Move<'a> {
    pub(super) from: &'a Id,
    /// What it has become in the source. `None` if another object has replaced it there.
    pub(super) to: Option<&'a Id>,
}

fn has_handle(id: &Id) -> bool {
    matches!(id.kind, Kind::Policy | Kind::Role | Kind::BindingRule)
}

/// The IDs that the destination's objects have.
pub(crate) struct Taken<'a>(BTreeSet<(Kind, &'a str)>);

impl<'a> Taken<'a> {
    pub(super) fn new(dest: &'a Listing) -> Self {
        let objects = dest.objects.iter().filter(|(id, _)| has_handle(id));
        Self(
            objects
                .flat_map(|(id, object)| object.handles.iter().map(|handle| (id.kind, handle.as_str())))
                .collect(),
        )
    }

    /// The ID under which to create `source`, unless another object has it.
    pub(super) fn free_handle<'s>(&self, id: &Id, source: &'s Object) -> Option<&'s str> {
        let handle = source.handles.first().filter(|_| has_handle(id))?.as_str();
        (!self.0.contains(&(id.kind, handle))).then_some(handle)
    }
}

/// Deletions come first, because they free names.
pub(super) fn moves<'a>(source: &'a Listing, dest: &'a Listing, selection: &Selection) -> Vec<Move<'a>> {
    if source.filtered {
        return Vec::new();
    }
    let with_handles = |listing: &'a Listing| listing.objects.iter().filter(|(id, _)| has_handle(id));
    let named: BTreeMap<_, _> = with_handles(source)
        .flat_map(|(id, object)| object.handles.iter().map(move |handle| (handle, id)))
        .collect();
    let is_copied =
        |id: &Id| selection.covers(id) && source.objects.get(id).is_some_and(|object| object.hold.is_none());
    let mut moves = Vec::from_iter(with_handles(dest).filter(|(id, _)| selection.covers(id)).filter_map(
        |(from, object)| match named.get(object.handles.first()?).copied() {
            Some(to) => (to != from && is_copied(to)).then_some(Move { from, to: Some(to) }),
            None => is_copied(from).then_some(Move { from, to: None }),
        },
    ));
    moves.sort_by_key(|one| one.to.is_some());
    moves
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{object::Scope, shape::object};
    use serde_json::json;

    fn policies(all: &[(&str, &str)]) -> Listing {
        let mut listing = Listing::default();
        for (name, id) in all {
            listing.add(object(Kind::Policy, &Scope::default(), json!({ "Name": name, "ID": id })).unwrap());
        }
        listing
    }

    #[test]
    fn a_renamed_object_moves_and_a_replaced_one_is_deleted_first() {
        let dest = policies(&[("a", "1"), ("b", "2"), ("same", "3"), ("gone", "4")]);
        let mut source = policies(&[("b", "1"), ("same", "3"), ("new", "5")]);
        let id = |name| Id::new(Kind::Policy, &Scope::default(), name);
        let (a, b, all) = (id("a"), id("b"), Selection::default());
        assert_eq!(
            moves(&source, &dest, &all),
            [Move { from: &b, to: None }, Move { from: &a, to: Some(&b) }]
        );
        let free = |name| Taken::new(&dest).free_handle(&id(name), &source.objects[&id(name)]);
        assert_eq!([free("new"), free("b")], [Some("5"), None]);
        source.filtered = true;
        assert_eq!(moves(&source, &dest, &all), []);
    }
}
