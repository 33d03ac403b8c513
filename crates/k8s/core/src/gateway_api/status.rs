//! Conditions, and the patches that bring a `status` up to date.

use super::{
    decode::without_nulls,
    keys::Key,
    object::Object,
    spec::status::{Status, StoredCondition},
};
use serde_json::{Value, json};

const MESSAGE_CHARS_MAX: usize = 1024;

/// The reason and message of a failing condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Problem {
    pub(super) reason: &'static str,
    pub(super) message: String,
    /// Whether the cause is a malformed object. Such a problem must not trigger deletions.
    pub(super) is_malformed: bool,
}

impl Problem {
    pub(super) fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason, message: message.into(), is_malformed: false }
    }

    pub(super) fn malformed(reason: &'static str, message: impl Into<String>) -> Self {
        Self { is_malformed: true, ..Self::new(reason, message) }
    }

    /// Returns a copy of this problem with a different reason, for reporting it in another status condition.
    pub(super) fn with_reason(&self, reason: &'static str) -> Self {
        Self { reason, ..self.clone() }
    }
}

pub(super) struct Condition {
    kind: &'static str,
    holds: bool,
    reason: &'static str,
    message: String,
}

impl Condition {
    pub(super) fn new(kind: &'static str, holds: bool, reason: &'static str, message: &str) -> Self {
        Self { kind, holds, reason, message: message.chars().take(MESSAGE_CHARS_MAX).collect() }
    }

    /// Builds a condition that is false if there is a problem. Otherwise it is true, and its reason equals its type.
    pub(super) fn unless(kind: &'static str, problem: Option<&Problem>) -> Self {
        match problem {
            Some(problem) => Self::new(kind, false, problem.reason, &problem.message),
            None => Self::new(kind, true, kind, ""),
        }
    }

    /// Returns the conditions for a route that its parent has rejected.
    pub(super) fn refused(problem: &Problem) -> [Self; 3] {
        [
            Self::unless("Accepted", Some(problem)),
            Self::unless("ResolvedRefs", None),
            Self::unless("Programmed", Some(problem)),
        ]
    }

    /// Builds the `Accepted` condition, which is false if `refused` is set. `in_part` is a problem that affects only part of the object. It
    /// leaves the condition true, but sets its reason and message.
    pub(super) fn accepted(refused: Option<&Problem>, in_part: Option<&Problem>) -> Self {
        match (refused, in_part) {
            (None, Some(problem)) => Self::new("Accepted", true, problem.reason, &problem.message),
            _ => Self::unless("Accepted", refused),
        }
    }
}

pub(super) struct Statuses<'a> {
    now: &'a str,
    pub(super) patches: Vec<(Key, Value)>,
}

impl<'a> Statuses<'a> {
    pub(super) fn new(now: &'a str) -> Self {
        Self { now, patches: Vec::new() }
    }

    /// Merges new conditions into a condition list of `object`. Preserves conditions of other types, and preserves `lastTransitionTime` if
    /// a condition's status is unchanged.
    pub(super) fn conditions(
        &self,
        object: &Object,
        old: Option<&[StoredCondition]>,
        new: &[Condition],
    ) -> Vec<StoredCondition> {
        let mut all = old.unwrap_or_default().to_vec();
        for condition in new {
            let status = if condition.holds { "True" } else { "False" };
            let position = all.iter().position(|old| old.r#type == condition.kind);
            let unchanged = position.map(|i| &all[i]).filter(|old| old.status == status);
            let since = unchanged.and_then(|old| old.last_transition_time.as_deref()).unwrap_or(self.now);
            let stored = StoredCondition {
                r#type: condition.kind.to_owned(),
                status: status.to_owned(),
                reason: condition.reason.to_owned(),
                message: condition.message.clone(),
                observed_generation: Some(object.metadata.generation),
                last_transition_time: Some(since.to_owned()),
            };
            match position {
                Some(i) => all[i] = stored,
                None => all.push(stored),
            }
        }
        all
    }

    /// Builds a status for `object` that contains only its top-level conditions, updated with `new`.
    pub(super) fn with_conditions(&self, object: &Object, new: &[Condition]) -> Status {
        let conditions = self.conditions(object, object.status.conditions.as_deref(), new);
        Status { conditions: Some(conditions), ..Status::default() }
    }

    /// Records a status patch if any field set in `status` differs from the object's current status.
    pub(super) fn set(&mut self, object: &Object, status: Status) {
        let Status {
            conditions,
            supported_features,
            addresses,
            attached_listener_sets,
            listeners,
            parents,
            ancestors,
        } = &object.status;
        if differs(&status.conditions, conditions)
            || differs(&status.supported_features, supported_features)
            || differs(&status.addresses, addresses)
            || differs(&status.attached_listener_sets, attached_listener_sets)
            || differs(&status.listeners, listeners)
            || differs(&status.parents, parents)
            || differs(&status.ancestors, ancestors)
        {
            // The resource version keeps the patch from overwriting what another controller has just added.
            let metadata = json!({ "resourceVersion": object.metadata.resource_version });
            let patch = json!({ "metadata": metadata, "status": status });
            self.patches.push((object.key.clone(), without_nulls(patch)));
        }
    }

    /// Sets the `Accepted` condition of an object that has no other status.
    pub(super) fn set_accepted(&mut self, object: &Object, problem: Option<&Problem>) {
        self.set(object, self.with_conditions(object, &[Condition::unless("Accepted", problem)]));
    }

    /// Reports a Gateway or ListenerSet that cannot be decoded.
    pub(super) fn set_malformed(&mut self, object: &Object, message: &str) {
        let conditions =
            ["Accepted", "Programmed"].map(|kind| Condition::new(kind, false, "Invalid", message));
        self.set(object, self.with_conditions(object, &conditions));
    }
}

/// Whether `new` is set and differs from `old`. A missing `old` counts as the default value.
fn differs<T: Default + PartialEq>(new: &Option<T>, old: &Option<T>) -> bool {
    new.as_ref().is_some_and(|new| new != old.as_ref().unwrap_or(&T::default()))
}
