//! Conditions, and the patches that bring a `status` up to date.

use super::snapshot::{Key, fields, items};
use serde_json::{Value, json};

const MESSAGE_CHARS_MAX: usize = 1024;

/// The reason and message of a condition that is not in its good state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Problem {
    pub(super) reason: &'static str,
    pub(super) message: String,
}

impl Problem {
    pub(super) fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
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

    /// A condition that is true, with its type as the reason, unless there is a problem.
    pub(super) fn unless(kind: &'static str, problem: Option<&Problem>) -> Self {
        match problem {
            Some(problem) => Self::new(kind, false, problem.reason, &problem.message),
            None => Self::new(kind, true, kind, ""),
        }
    }

    /// The `Accepted` condition of an object that can be accepted although a part of it is invalid.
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

    /// Updates a list of conditions of `object`. Other types are kept, and so is the time of an unchanged status.
    pub(super) fn conditions(&self, object: &Value, old: &Value, new: &[Condition]) -> Value {
        let mut all = items(old).to_vec();
        for condition in new {
            let status = if condition.holds { "True" } else { "False" };
            let position = all.iter().position(|old| old["type"] == condition.kind);
            let unchanged = position.map(|i| &all[i]).filter(|old| old["status"] == status);
            let value = json!({
                "type": condition.kind,
                "status": status,
                "reason": condition.reason,
                "message": condition.message,
                "observedGeneration": object["metadata"]["generation"].as_i64().unwrap_or(0),
                "lastTransitionTime": unchanged.and_then(|old| old["lastTransitionTime"].as_str()).unwrap_or(self.now),
            });
            match position {
                Some(i) => all[i] = value,
                None => all.push(value),
            }
        }
        all.into()
    }

    /// Records a patch if a list or count in `status` differs from the object's. A missing one is empty or 0.
    pub(super) fn set(&mut self, key: &Key, object: &Value, status: Value) {
        let differ =
            |a: &Value, b: &Value| items(a) != items(b) || a.as_u64().unwrap_or(0) != b.as_u64().unwrap_or(0);
        if fields(&status).any(|(name, value)| differ(value, &object["status"][name])) {
            // The resource version keeps the patch from overwriting what another controller has just added.
            let metadata = json!({ "resourceVersion": object["metadata"]["resourceVersion"] });
            self.patches.push((key.clone(), json!({ "metadata": metadata, "status": status })));
        }
    }

    /// Sets the `Accepted` condition of an object that has no other status.
    pub(super) fn set_accepted(&mut self, key: &Key, object: &Value, problem: Option<&Problem>) {
        let accepted = [Condition::unless("Accepted", problem)];
        let conditions = self.conditions(object, &object["status"]["conditions"], &accepted);
        self.set(key, object, json!({ "conditions": conditions }));
    }
}
