//! Plans writes by comparing the source, the destination and the record of earlier copies.
//!
//! A write is planned only once the objects that it refers to exist in the destination. Planning is therefore repeated after each round of
//! writes.

use super::{
    Options,
    record::{Entry, Record},
};
use crate::{
    object::{Group, Hold, Id, Kind, Listing, Object},
    shape::{GRANTS, is_agent},
};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Config entry kinds in dependency order. Unlisted kinds come last.
const ENTRY_ORDER: [&str; 12] = [
    "mesh",
    "proxy-defaults",
    "sameness-group",
    "jwt-provider",
    "service-defaults",
    "service-resolver",
    "service-splitter",
    "service-router",
    "service-intentions",
    "inline-certificate",
    "file-system-certificate",
    "api-gateway",
];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Action {
    Create,
    Update,
    Delete,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Step {
    pub(crate) action: Action,
    pub(crate) id: Id,
}

/// Why an object is left unchanged.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Level {
    Skip,
    Warning,
    Conflict,
    Error,
}

type Verdict = Result<Option<Action>, (Level, String)>;

#[derive(Default)]
pub(crate) struct Plan {
    /// The steps in write order.
    pub(crate) steps: Vec<Step>,
    pub(crate) notes: Vec<(Level, Id, String)>,
    /// Updates to the record of copied objects. They must be persisted before the first step runs.
    pub(crate) record: Vec<(Id, Option<Entry>)>,
    /// The number of selected objects in the source.
    pub(crate) objects: usize,
}

pub(crate) struct Planner<'a> {
    pub(crate) group: Group,
    pub(crate) source: &'a Listing,
    pub(crate) dest: &'a Listing,
    pub(crate) record: &'a Record,
    pub(crate) options: &'a Options,
    /// The accessor ID of the token that writes to the destination.
    pub(crate) accessor: &'a str,
    /// The objects that were written just before `dest` was read.
    pub(crate) written: &'a BTreeSet<Id>,
}

/// The relationships between objects that planning a single write depends on.
#[derive(Default)]
struct Context<'a> {
    /// Objects that differ between the clusters, or that depend on such an object.
    differing: BTreeSet<&'a Id>,
    /// For each object that others depend on, one of those dependents.
    needed_by: BTreeMap<&'a Id, &'a Id>,
    tokens_by_secret: BTreeMap<&'a str, (&'a Id, &'a Object)>,
}

impl<'a> Planner<'a> {
    pub(crate) fn plan(&self) -> Plan {
        let recorded = self.record.entries.keys().filter(|id| id.kind.group() == self.group);
        self.plan_for(self.source.objects.keys().chain(self.dest.objects.keys()).chain(recorded).collect())
    }

    /// Plans only for `ids`. The listings may be partial, but must include every object in `ids` that exists.
    pub(crate) fn plan_for(&self, ids: BTreeSet<&'a Id>) -> Plan {
        let mut context = Context::default();
        for (id, object) in &self.dest.objects {
            // Record which objects depend on which, to guard deletions. Skip namespaces, because the server itself refuses to delete one
            // that is in use.
            context
                .needed_by
                .extend(object.needs.iter().filter(|n| n.kind != Kind::Namespace).map(|n| (n, id)));
            if id.kind == Kind::Token {
                context.tokens_by_secret.insert(object.text("SecretID"), (id, object));
            }
        }
        let mut plan = Plan::default();
        for id in ids {
            // Skip nodes with agents, which register themselves in whichever cluster they join.
            let source = self.source.objects.get(id).filter(|object| !is_agent(object));
            let dest = self.dest.objects.get(id);
            let mut entry = self.entry(id, dest);
            let same = source.zip(dest).is_some_and(|(source, dest)| is_same(id, source, dest, &entry));
            let sound =
                |o: &Object| o.hold.is_none() && !o.needs.iter().any(|n| context.differing.contains(n));
            if id.kind != Kind::Kv && source.or(dest).is_some() && !(same && source.is_some_and(sound)) {
                context.differing.insert(id);
            }
            if !self.options.selection.covers(id) || (source.is_none() && self.source.filtered) {
                continue;
            }
            plan.objects += usize::from(source.is_some());
            let verdict = match (source, dest) {
                (Some(Object { hold: Some(Hold::Refuse(why)), .. }), _) => Err((Level::Error, why.clone())),
                (Some(source), Some(dest)) if same && source.hold.is_none() => {
                    entry.base = Some((source.digest.clone(), dest.digest.clone()));
                    Ok(None)
                }
                (Some(source), _) if same && !source.body.is_null() => Ok(None),
                (Some(Object { hold: Some(Hold::Skip(why)), .. }), _) => {
                    Err((Level::Skip, (*why).to_owned()))
                }
                (None, None) => {
                    entry = Entry::default();
                    Ok(None)
                }
                _ => self.decide(id, source, dest, &entry, &context),
            };
            match verdict {
                Ok(Some(action)) => {
                    entry.pending = source.filter(|_| action != Action::Delete).map(|o| o.digest.clone());
                    plan.steps.push(Step { action, id: id.clone() });
                }
                Ok(None) => {}
                Err((level, why)) => plan.notes.push((level, id.clone(), why)),
            }
            let entry = Some(entry).filter(|entry| *entry != Entry::default());
            if entry.as_ref() != self.record.entries.get(id) {
                plan.record.push((id.clone(), entry));
            }
        }
        plan.steps.sort_by_key(order);
        plan
    }

    /// Returns what the record of earlier copies says about `id`. A pending write counts as done if the destination's object matches it.
    fn entry(&self, id: &Id, dest: Option<&Object>) -> Entry {
        let mut entry = self.record.entries.get(id).cloned().unwrap_or_default();
        let pending = entry.pending.take();
        match (dest, &mut entry.base) {
            (Some(dest), _) if pending.as_ref() == Some(&dest.digest) => return Entry::written(&dest.digest),
            // Record the digest of the object as it was read back, because the servers may normalize a write. Skip KV entries: servers
            // never modify them, so a difference means that another client wrote the key.
            (Some(dest), Some(base)) if id.kind != Kind::Kv && self.written.contains(id) => {
                base.1 = dest.digest.clone();
            }
            _ => {}
        }
        entry
    }

    /// Decides the action for an object that differs between the clusters.
    fn decide(
        &self,
        id: &Id,
        source: Option<&Object>,
        dest: Option<&Object>,
        entry: &Entry,
        context: &Context<'a>,
    ) -> Verdict {
        let conflict = |why: &str| Err((Level::Conflict, why.to_owned()));
        let shared = entry.base.is_some() || self.record.opposite.get(id).is_some_and(|e| e.base.is_some());
        let Some(dest) = dest else {
            if shared && !self.options.overwrite {
                return conflict("it was deleted in the destination");
            }
            return source.map_or(Ok(None), |source| self.write(id, source, None, context));
        };
        let in_use = id.kind == Kind::Token && id.name == self.accessor;
        let pruned = self.options.prune && source.is_none() && dest.hold.is_none() && !in_use;
        if source.is_none() && !shared && !pruned {
            return Ok(None);
        }
        if let Some(hold) = &dest.hold {
            return conflict(&format!("in the destination, {}", hold.reason()));
        }
        let unchanged = entry.base.as_ref().is_some_and(|base| base.1 == dest.digest);
        if let Some(source) = source
            && unchanged
            && entry.base.as_ref().is_some_and(|base| base.0 == source.digest)
        {
            let fields = differences(&source.body, &dest.body);
            return Err((Level::Error, format!("the destination does not store it as written: {fields}")));
        }
        // Delete a revoked token even if its copy was modified in the destination.
        let revoked = id.kind == Kind::Token && source.is_none();
        if !(self.options.overwrite || pruned || (entry.ours && (unchanged || revoked))) {
            return conflict(match (source, entry.ours) {
                (Some(_), true) => "it was changed in the destination",
                (Some(_), false) => "the destination has its own, which differs",
                (None, true) => "it was deleted in the source, but changed in the destination",
                (None, false) => "it was deleted in the source, but the destination's is not a copy",
            });
        }
        match source {
            Some(source) if !needs_replacing(id.kind, source, dest) => {
                self.write(id, source, Some(dest), context)
            }
            _ => match context.needed_by.get(id) {
                Some(other) => {
                    conflict(&format!("it cannot be deleted while {other} in the destination needs it"))
                }
                None => Ok(Some(Action::Delete)),
            },
        }
    }

    fn write(&self, id: &Id, source: &Object, dest: Option<&Object>, context: &Context<'a>) -> Verdict {
        let scope = if id.scope.namespace == types::names::ANY { id.scope.top() } else { id.scope.clone() };
        if !scope.is_default() && !self.dest.scopes.contains(&scope) {
            return Err((Level::Error, "its namespace does not exist in the destination".into()));
        }
        // Refuse to add a link, such as from a token to a policy, if the linked object differs between the clusters. Existing links are
        // exempt, because they grant nothing new and must not block the removal of other links.
        let is_new = |need: &&Id| !dest.is_some_and(|dest| dest.needs.contains(need));
        let link = source.needs.iter().filter(is_new).find(|need| context.differing.contains(need));
        let bound = || context.differing.iter().copied().find(|other| binds(id, source, other));
        if let Some(other) = link.or_else(|| if id.kind == Kind::BindingRule { bound() } else { None }) {
            return Err((
                Level::Error,
                format!("it needs {other}, which is not the same in the destination"),
            ));
        }
        if dest.is_some() {
            return Ok(Some(Action::Update));
        }
        // Check whether the destination has a different token with the same secret. That happens if both clusters were started with the
        // same `initial_management` token.
        match context.tokens_by_secret.get(source.text("SecretID")).filter(|_| id.kind == Kind::Token) {
            Some((twin, object)) if GRANTS.iter().all(|key| object.body[key] == source.body[key]) => {
                Err((Level::Skip, format!("the destination's own {twin} has the same secret and links")))
            }
            Some((twin, _)) => {
                Err((Level::Conflict, format!("the destination's {twin} has the same secret")))
            }
            None => Ok(Some(Action::Create)),
        }
    }
}

/// Whether the objects are equal, ignoring default values that the destination added when the object was copied.
fn is_same(id: &Id, source: &Object, dest: &Object, entry: &Entry) -> bool {
    source.digest == dest.digest
        || (matches!(id.kind.group(), Group::Config | Group::Query | Group::Catalog)
            && entry.base.as_ref().is_some_and(|base| base.0 == source.digest && base.1 == dest.digest)
            && contains(&dest.body, &source.body))
}

fn contains(whole: &Value, part: &Value) -> bool {
    match (whole, part) {
        (Value::Object(_), Value::Object(fields)) => {
            fields.iter().all(|(key, field)| contains(&whole[key], field))
        }
        (Value::Array(a), Value::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| contains(a, b))
        }
        _ => whole == part,
    }
}

/// Returns the names of the fields that differ. Values are omitted, because they may be secret.
fn differences(a: &Value, b: &Value) -> String {
    let keys: BTreeSet<&str> =
        [a, b].into_iter().filter_map(Value::as_object).flatten().map(|f| &**f.0).collect();
    keys.into_iter().filter(|key| a[key] != b[key]).collect::<Vec<_>>().join(", ")
}

/// Whether an immutable field differs, so that the object must be recreated.
fn needs_replacing(kind: Kind, source: &Object, dest: &Object) -> bool {
    let fixed: &[&str] = match kind {
        Kind::Token => &["SecretID", "Local", "ExpirationTime"],
        Kind::AuthMethod => &["Type"],
        _ => &[],
    };
    fixed.iter().any(|key| source.body[key] != dest.body[key])
}

/// Whether the binding rule could link a login token to the ACL object `other`.
fn binds(id: &Id, rule: &Object, other: &Id) -> bool {
    let name = rule.text("BindName").to_lowercase();
    let matches = match (name.split_once("${"), name.rsplit_once('}')) {
        (Some((before, _)), Some((_, after))) => {
            other.name.starts_with(before) && other.name.ends_with(after)
        }
        _ => other.name == name,
    };
    matches!(other.kind, Kind::Policy | Kind::Role)
        && other.kind.name() == rule.text("BindType")
        && other.scope == id.scope
        && matches
}

/// Returns a step's sort key. The order is: deletions of tokens and prepared queries, writes in dependency order, then other deletions in
/// reverse order.
///
/// Prepared queries are deleted first because a renamed query may need the old one's ID.
fn order(Step { action, id }: &Step) -> (u8, i32) {
    let entry = |name: &str| ENTRY_ORDER.iter().take_while(|kind| !name.starts_with(**kind)).count();
    let rank = id.kind as i32 * 100 + if id.kind == Kind::Config { entry(&id.name) as i32 } else { 0 };
    match action {
        Action::Delete if matches!(id.kind, Kind::Token | Kind::Query) => (0, 0),
        Action::Create | Action::Update => (1, rank),
        Action::Delete => (2, -rank),
    }
}

/// Applies a planned step to the in-memory listing `dest`, as the destination cluster would.
pub(crate) fn simulate(step: &Step, source: &Listing, dest: &mut Listing) {
    dest.objects.remove(&step.id);
    if let Some(object) = source.objects.get(&step.id).filter(|_| step.action != Action::Delete) {
        dest.add((step.id.clone(), object.clone()));
    }
}

/// The journal entry to store after `step` has succeeded; `None` removes the entry.
pub(crate) fn recorded(step: &Step, source: &Listing) -> (Id, Option<Entry>) {
    let written = source.objects.get(&step.id).filter(|_| step.action != Action::Delete);
    (step.id.clone(), written.map(|object| Entry::written(&object.digest)))
}

#[cfg(test)]
mod tests;
