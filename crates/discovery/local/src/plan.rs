//! What must be written so that the catalog has what this agent has.

use crate::{
    Key, Registry,
    registry::{CheckEntry, NodeIdentity},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use types::{
    SecretToken, ServiceId,
    command::{CheckStatus, Command, Deregister, Register},
    query::NodeState,
    record::{HealthCheck, Map, status::PASSING},
};

/// Precedes the output of a check whose service the agent can no longer write.
const TOKEN_DENIED: &str = "This registration may be out of date, because ACLs deny its token. Register it again with a valid one.\n";

/// What an operation brings in line, with the version of each row that it carries.
#[derive(Clone, PartialEq, Debug)]
enum Covers {
    Node(u64),
    Service {
        service: Option<(Key, u64)>,
        checks: Vec<(Key, u64)>,
    },
    /// A service, and the checks that the catalog removes with it.
    GoneService(Key, Vec<Key>),
    GoneCheck(Key),
}

/// One idempotent write.
#[derive(Clone, PartialEq, Debug)]
pub struct Operation {
    covers: Covers,
    token: SecretToken,
    command: Command,
}

impl Operation {
    /// Token that it is written with; empty = the agent's own.
    pub fn token(&self) -> &SecretToken {
        &self.token
    }
    /// The write.
    pub fn command(&self) -> &Command {
        &self.command
    }
}

/// A registration of the node without anything on it.
pub fn register_node(node: &NodeIdentity) -> Register {
    let map = |m: &Map| (!m.is_empty()).then(|| m.clone());
    Register {
        datacenter: node.datacenter.clone(),
        id: node.id.clone(),
        node: node.name.clone(),
        address: node.address.clone(),
        tagged_addresses: map(&node.tagged_addresses),
        node_meta: map(&node.meta),
        locality: node.locality.clone(),
        tenancy: node.tenancy.clone(),
        ..Register::default()
    }
}

/// Compares a copy of `local` with the catalog and plans: the node first, then removed services, checks that do not pass, services with
/// their checks, removed checks, and the other checks.
pub fn plan(local: &Registry, remote: &NodeState) -> Vec<Operation> {
    let mut copy = local.clone();
    copy.compare(remote);
    copy.plan()
}

impl Registry {
    /// Whether [`Self::plan`] has nothing to do.
    pub fn is_in_sync(&self) -> bool {
        self.node_sync.in_sync
            && self.gone_services.is_empty()
            && self.gone_checks.is_empty()
            && self.services.values().all(|s| s.sync.in_sync)
            && self.checks.values().all(|c| c.sync.in_sync)
    }

    /// Whether the catalog may list an instance that has failed or is gone.
    pub fn has_unsent_failure(&self) -> bool {
        let mut pending = self.index.pending_checks.iter().filter_map(|key| self.checks.get(key));
        !self.gone_services.is_empty() || pending.any(|check| check.row.status != PASSING)
    }

    /// The writes for every row that is not known to be in line, in order. Each is idempotent.
    pub fn plan(&self) -> Vec<Operation> {
        let mut out = Vec::new();
        let node = &self.settings.node;
        if !self.node_sync.in_sync {
            out.push(Operation {
                covers: Covers::Node(self.node_sync.version),
                token: SecretToken::default(),
                command: Command::Register(Box::new(register_node(node))),
            });
        }
        let mut removed_with = BTreeMap::<&Key, Vec<Key>>::new();
        for (check, gone) in &self.gone_checks {
            if let Some(service) = &gone.with_service {
                removed_with.entry(service).or_default().push(check.clone());
            }
        }
        for (key, token) in &self.gone_services {
            let checks = removed_with.remove(key).unwrap_or_default();
            out.push(self.removal(Covers::GoneService(key.clone(), checks), key, token, true));
        }
        let mut covered = BTreeSet::new();
        let pending_checks =
            || self.index.pending_checks.iter().filter_map(|key| self.checks.get_key_value(key));
        // Bad news must not wait for a registration, which the servers may refuse.
        for (key, c) in pending_checks().filter(|(_, c)| c.row.status != PASSING) {
            let service = self.services.get(&Key::new(&key.tenancy, &c.row.service_id));
            if service.is_none_or(|service| service.sync.in_sync || service.is_listed) {
                covered.insert(key.clone());
                out.push(self.check_update(key, c));
            }
        }
        for (key, s) in self.index.pending_services.iter().filter_map(|key| self.services.get_key_value(key))
        {
            let checks = self.checks_of(key).into_iter().filter_map(|key| self.checks.get_key_value(&key));
            let checks: Vec<_> = checks
                .filter(|(key, c)| !c.sync.in_sync && c.token == s.token && !covered.contains(*key))
                .collect();
            let mut register = register_node(node);
            register.skip_node_update = true;
            register.service = Some(Box::new(s.row.as_ref().clone()));
            register.checks = checks.iter().map(|(_, c)| c.row.as_ref().clone()).collect();
            covered.extend(checks.iter().map(|(k, _)| (*k).clone()));
            out.push(Operation {
                covers: Covers::Service {
                    service: Some((key.clone(), s.sync.version)),
                    checks: checks.iter().map(|(k, c)| ((*k).clone(), c.sync.version)).collect(),
                },
                token: s.token.clone(),
                command: Command::Register(Box::new(register)),
            });
        }
        for (key, gone) in &self.gone_checks {
            if gone.with_service.as_ref().is_some_and(|s| self.gone_services.contains_key(s)) {
                continue;
            }
            out.push(self.removal(Covers::GoneCheck(key.clone()), key, &gone.token, false));
        }
        out.extend(
            pending_checks()
                .filter(|(key, _)| !covered.contains(*key))
                .map(|(key, c)| self.check_update(key, c)),
        );
        out
    }

    /// What the agent's own token can still write if the token of `op` is denied: the status of the checks that it concerns, with a note.
    pub fn statuses_without_token(&self, op: &Operation) -> Vec<Command> {
        let Covers::Service { service, checks } = &op.covers else { return Vec::new() };
        let of_service = service.iter().flat_map(|(service, _)| self.checks_of(service));
        let keys = BTreeSet::from_iter(checks.iter().map(|(key, _)| key.clone()).chain(of_service));
        let rows = keys.iter().filter_map(|key| self.checks.get(key)).map(|check| &check.row);
        let update = |row: &Arc<HealthCheck>| CheckStatus {
            tenancy: row.tenancy.clone(),
            node: self.settings.node.name.clone(),
            check_id: row.check_id.clone(),
            status: row.status.clone(),
            // After a restart, a check has the catalog's output until it first runs.
            output: format!("{TOKEN_DENIED}{}", row.output.trim_start_matches(TOKEN_DENIED)).into(),
        };
        rows.filter(|row| !row.service_id.is_empty())
            .map(|row| Command::CheckStatus(Box::new(update(row))))
            .collect()
    }

    fn check_update(&self, key: &Key, c: &CheckEntry) -> Operation {
        let mut register = register_node(&self.settings.node);
        register.skip_node_update = true;
        register.checks = vec![c.row.as_ref().clone()];
        Operation {
            covers: Covers::Service { service: None, checks: vec![(key.clone(), c.sync.version)] },
            token: c.token.clone(),
            command: Command::Register(Box::new(register)),
        }
    }

    fn removal(&self, covers: Covers, key: &Key, token: &SecretToken, service: bool) -> Operation {
        let mut d = Deregister {
            node: self.settings.node.name.clone(),
            tenancy: key.tenancy.clone(),
            ..Deregister::default()
        };
        if service {
            d.service_id = ServiceId(key.id.clone());
        } else {
            d.check_id = types::CheckId(key.id.clone());
        }
        Operation { covers, token: token.clone(), command: Command::Deregister(d) }
    }

    /// The write took effect (or never will: the token may not do it). Rows that changed meanwhile stay to be written.
    pub fn acknowledge(&mut self, op: &Operation) {
        match &op.covers {
            Covers::Node(version) => {
                if self.node_sync.version == *version {
                    self.node_sync.in_sync = true;
                }
            }
            Covers::Service { service, checks } => {
                if let Some((key, version)) = service
                    && let Some(s) = self.services.get_mut(key)
                    && s.sync.version == *version
                {
                    s.sync.in_sync = true;
                    self.index.pending_services.remove(key);
                }
                for (key, version) in checks {
                    let Some(c) = self.checks.get_mut(key) else { continue };
                    if c.sync.version == *version {
                        c.sync.in_sync = true;
                        self.index.pending_checks.remove(key);
                        if let Some(due) = c.deferred_until_ms.take() {
                            self.deferred.remove(&(due, key.clone()));
                        }
                    }
                }
            }
            Covers::GoneService(key, checks) => {
                self.gone_services.remove(key);
                for check in checks {
                    if self.gone_checks.get(check).is_some_and(|gone| gone.with_service.as_ref() == Some(key))
                    {
                        self.gone_checks.remove(check);
                    }
                }
            }
            Covers::GoneCheck(key) => {
                self.gone_checks.remove(key);
            }
        }
    }
}
