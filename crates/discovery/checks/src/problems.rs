//! What keeps the catalog or the data directory from matching the local state.

use local::Operation;
use std::collections::{BTreeMap, BTreeSet};
use types::{NodeName, RequestError, Str, Tenancy, command::Command};

/// The current problems of the local state.
#[derive(Clone, Default, Debug)]
pub struct Problems {
    /// Why the last sync failed, if it did.
    pub error: Option<RequestError>,
    /// The live agent that is registered with this agent's node ID.
    pub twin: Option<NodeName>,
    /// The services whose registration ACLs deny. An empty name stands for the node.
    pub denied: BTreeSet<(Tenancy, Str)>,
    /// Whether the data directory refuses writes.
    pub is_unsaved: bool,
}

/// What anti-entropy records of its rounds.
#[derive(Default)]
pub(crate) struct SyncProblems {
    pub(crate) error: Option<RequestError>,
    pub(crate) twin: Option<NodeName>,
    /// Each denied registration, and whether it was denied again since the last comparison with the catalog.
    denied: BTreeMap<Subject, bool>,
}

/// The tenancy, name and ID of a service instance. For the node, all are empty.
type Subject = (Tenancy, Str, Str);

fn subject(op: &Operation) -> Option<Subject> {
    let Command::Register(register) = op.command() else { return None };
    Some(match (&register.service, register.checks.first()) {
        (Some(service), _) => (service.tenancy.clone(), service.service.0.clone(), service.id.0.clone()),
        (None, Some(check)) if !check.service_name.is_empty() => {
            (check.tenancy.clone(), check.service_name.0.clone(), check.service_id.0.clone())
        }
        (None, _) => Default::default(),
    })
}

impl SyncProblems {
    pub(crate) fn denied(&mut self, op: &Operation) {
        self.denied.extend(subject(op).map(|subject| (subject, true)));
    }

    pub(crate) fn written(&mut self, op: &Operation) {
        if let Some(subject) = subject(op).filter(|_| !self.denied.is_empty()) {
            self.denied.remove(&subject);
        }
    }

    /// Whatever still differs from the catalog will be written again.
    pub(crate) fn compared(&mut self) {
        self.denied.values_mut().for_each(|is_current| *is_current = false);
    }

    pub(crate) fn ended(&mut self, outcome: &Result<(), RequestError>) {
        self.denied.retain(|_, is_current| *is_current || outcome.is_err());
        self.error = outcome.clone().err();
    }

    pub(crate) fn shown(&self, is_unsaved: bool) -> Problems {
        Problems {
            error: self.error.clone(),
            twin: self.twin.clone(),
            denied: self.denied.keys().map(|(tenancy, name, _)| (tenancy.clone(), name.clone())).collect(),
            is_unsaved,
        }
    }
}
